//! Tests the tunnel to every peer.
//!
//! The peer's rules answer a datagram for its gateway with "port unreachable". The test thus needs
//! neither a running agent nor a master.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use super::state::{self, SETTINGS};
use crate::bridge::probe::ECHO_PORT;
use crate::bridge::subnets::Subnets;
use crate::bridge::{Kind, problem_file};
use crate::error::failed_to;
use crate::{ClusterSettings, NetworkError, Peer};

/// The attempts together last longer than a second, after which the kernel's rate limit allows
/// another answer.
const ATTEMPTS: usize = 4;
const TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum number of peers that are tested at once. Each needs a file descriptor.
const SOCKETS_MAX: usize = 256;

const IP_AND_UDP_HEADER_BYTES: usize = 28;

/// The results of test packets through the tunnel.
#[derive(Debug)]
pub struct TunnelTrial {
    /// UDP port of the tunnel.
    pub port: u16,
    /// Size of the largest packet inside the tunnel.
    pub mtu: u32,
    /// Number of agents on other machines.
    pub peer_count: usize,
    /// The peers that answer no packet.
    pub unreachable: Vec<Peer>,
    /// The peers that answer small packets, but no packet of the size `mtu`.
    pub losing_large_packets: Vec<Peer>,
    /// The problem that the agent itself has found, with its remedy.
    pub problem: Option<String>,
}

impl TunnelTrial {
    /// Tests the tunnel of the agent that has `namespace_dir`. Returns `None` if that agent has no
    /// tunnel. Blocks.
    ///
    /// # Errors
    /// The agent's settings are unreadable, or no socket can be opened.
    pub fn run(namespace_dir: &Path) -> Result<Option<Self>, NetworkError> {
        let Some(ClusterSettings { tunnel: Some(tunnel), .. }) =
            state::read(namespace_dir, SETTINGS)?
        else {
            return Ok(None);
        };

        let peers = Vec::from_iter(tunnel.remote_peers().cloned());
        let mut failed = silent_peers(&peers, tunnel.mtu() as usize - IP_AND_UDP_HEADER_BYTES)?;
        let unreachable = silent_peers(&failed, 1)?;
        failed.retain(|peer| !unreachable.contains(peer));

        Ok(Some(Self {
            port: tunnel.port,
            mtu: tunnel.mtu(),
            peer_count: peers.len(),
            unreachable,
            losing_large_packets: failed,
            problem: std::fs::read_to_string(problem_file(Kind::Cluster, namespace_dir)).ok(),
        }))
    }
}

fn silent_peers(peers: &[Peer], payload_bytes: usize) -> Result<Vec<Peer>, NetworkError> {
    let payload = vec![0; payload_bytes];
    let mut silent = Vec::new();
    for part in peers.chunks(SOCKETS_MAX) {
        let mut waiting = Vec::new();
        for peer in part {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0));
            waiting.push((peer, socket.map_err(failed_to("open a socket to test the tunnel"))?));
        }

        for _ in 0..ATTEMPTS {
            // A late answer appears as the result of the next `send`.
            waiting.retain(|(peer, socket)| !is_answer(send(socket, peer, &payload)));
            let deadline = Instant::now() + TIMEOUT;
            waiting.retain(|(_, socket)| !is_answer(receive(socket, deadline)));
        }

        silent.extend(waiting.into_iter().map(|(peer, _)| peer.clone()));
    }
    Ok(silent)
}

fn send(socket: &UdpSocket, peer: &Peer, payload: &[u8]) -> io::Result<usize> {
    socket.connect((Subnets { v4: peer.subnet, v6: None }.gateway_v4(), ECHO_PORT))?;
    socket.send(payload)
}

fn receive(socket: &UdpSocket, deadline: Instant) -> io::Result<usize> {
    // A timeout of zero is invalid.
    let remaining =
        deadline.saturating_duration_since(Instant::now()).max(Duration::from_micros(1));
    socket.set_read_timeout(Some(remaining))?;
    socket.recv(&mut [0])
}

fn is_answer(result: io::Result<usize>) -> bool {
    result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
