//! Checks that the leader reaches the address of a new agent.

use std::io::ErrorKind;
use std::net::IpAddr;

use futures::StreamExt;
use futures::stream::select_all;
use mezzo_enrollment::Machine;
use mezzo_net::probe_connects;
use tokio::net::TcpStream;

use crate::Evidence;
use crate::error::{AuthorityError, Result};

/// The default ports of an agent and of its first task, which firewalls must open to the masters.
const PORTS: [u16; 2] = [5051, 31_000];

/// Refuses an agent behind NAT, unless a private network also leads to its address `ip`.
///
/// Call this only after the hosts of `machine` are verified. No other address is probed, so a
/// caller cannot make the leader scan a network.
pub(crate) async fn check(
    machine: &Machine,
    ip: Option<IpAddr>,
    evidence: &Evidence,
) -> Result<()> {
    let Some(ip) = ip else { return Ok(()) };
    if evidence.proves(ip) || !machine.hosts.contains(&ip.to_string()) || answers(ip).await {
        return Ok(());
    }
    Err(AuthorityError::Unreachable { ip, peer: evidence.source() })
}

async fn answers(ip: IpAddr) -> bool {
    let probes = PORTS.map(|port| probe_connects(move || TcpStream::connect((ip, port))));
    let mut connects = select_all(probes);

    while let Some(connect) = connects.next().await {
        // The agent does not listen yet, so a refusal is the usual answer.
        if connect.result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused) {
            return true;
        }
    }
    false
}
