//! The packets with which the agent and `mezzo doctor` test the tunnel.
//!
//! Each agent returns datagrams from the namespace of its [`Probe`](crate::bridge::probe::Probe).
//! They thus take the same way through firewalls as the packets of tasks, and no task can take the
//! port while the agent is down.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

use ipnet::Ipv4Net;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::bridge::ETHERNET_MTU;
use crate::peers::{Answer, Size};

/// UDP port of the echo, at the lowest address of each agent's subnet.
pub(super) const PEER_PORT: u16 = 8;

const IP_AND_UDP_HEADER_BYTES: usize = 28;
const SMALL_PAYLOAD_BYTES: usize = 1;
pub(super) const PAYLOAD_BYTES_MAX: usize = ETHERNET_MTU as usize - IP_AND_UDP_HEADER_BYTES;

/// A socket for the probes of one peer. The kernel passes it no datagram of another sender.
pub(super) struct EchoClient(UdpSocket);

impl EchoClient {
    /// Opens the socket in the network namespace of the calling thread.
    pub fn open(peer: Ipv4Net) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((peer.network(), PEER_PORT))?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    /// Sends a probe through a tunnel with this `mtu`. A probe that cannot be sent counts as lost.
    ///
    /// Returns the refusal of an earlier probe, which the kernel reports only once, to whichever
    /// call comes next.
    #[must_use]
    pub fn send(&self, size: Size, mtu: u32) -> Option<Answer> {
        let bytes = match size {
            Size::Small => SMALL_PAYLOAD_BYTES,
            Size::Full => mtu as usize - IP_AND_UDP_HEADER_BYTES,
        };
        refusal(&self.0.send(&vec![0; bytes]).err()?)
    }

    /// Returns the next answer that has arrived.
    pub fn receive(&self) -> Option<Answer> {
        match self.0.recv(&mut [0; SMALL_PAYLOAD_BYTES + 1]) {
            Ok(SMALL_PAYLOAD_BYTES) => Some(Answer::Echo(Size::Small)),
            Ok(_) => Some(Answer::Echo(Size::Full)),
            Err(error) => refusal(&error),
        }
    }

    /// Like [`receive`](Self::receive), but blocks for up to `timeout`.
    pub fn wait(&self, timeout: Duration) -> Option<Answer> {
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], timeout).ok();
        self.receive()
    }
}

fn refusal(error: &io::Error) -> Option<Answer> {
    (error.kind() == ErrorKind::ConnectionRefused).then_some(Answer::Refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_that_arrives_between_two_probes_is_not_lost() {
        let client = EchoClient::open(Ipv4Addr::LOCALHOST.into()).unwrap();
        assert_eq!(client.send(Size::Small, ETHERNET_MTU), None);

        let socket = PollFd::new(client.0.as_fd(), PollFlags::POLLIN);
        poll(&mut [socket], PollTimeout::NONE).unwrap();
        assert_eq!(client.send(Size::Full, ETHERNET_MTU), Some(Answer::Refusal));
    }
}
