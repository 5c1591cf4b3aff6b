//! Tests the tunnel to every peer.
//!
//! The test sends the probes of `echo` from the host, so it needs neither a running agent nor a
//! master.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use super::echo::EchoClient;
use super::state::{self, SETTINGS};
use crate::bridge::{Kind, problem_file};
use crate::error::failed_to;
use crate::peers::Size;
use crate::{ClusterSettings, NetworkError, Peer};

/// The attempts together last longer than a second, after which the kernel's rate limit allows
/// another answer.
const ATTEMPTS: usize = 4;
const TIMEOUT: Duration = Duration::from_millis(400);

/// Maximum number of peers that are tested at once. Each needs a file descriptor.
const SOCKETS_MAX: usize = 256;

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
        let mut failed = silent_peers(&peers, Size::Full, tunnel.mtu())?;
        let unreachable = silent_peers(&failed, Size::Small, tunnel.mtu())?;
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

fn silent_peers(peers: &[Peer], size: Size, mtu: u32) -> Result<Vec<Peer>, NetworkError> {
    let mut silent = Vec::new();
    for part in peers.chunks(SOCKETS_MAX) {
        let mut waiting = Vec::new();
        for peer in part {
            match EchoClient::open(peer.subnet) {
                Ok(client) => waiting.push((peer, client)),
                Err(error) if error.kind() == ErrorKind::NetworkUnreachable => {
                    silent.push(peer.clone())
                }
                Err(error) => return Err(failed_to("open a socket to test the tunnel")(error)),
            }
        }

        for _ in 0..ATTEMPTS {
            waiting.retain(|(_, client)| client.send(size, mtu).is_none());
            let start = Instant::now();
            waiting.retain(|(_, client)| {
                client.wait(TIMEOUT.saturating_sub(start.elapsed())).is_none()
            });
        }

        silent.extend(waiting.into_iter().map(|(peer, _)| peer.clone()));
    }
    Ok(silent)
}
