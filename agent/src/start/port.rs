//! The agent's port, which stays reserved while the agent is down.
//!
//! Executors send their tokens to this port and trust its responses, so no other user may listen on
//! it while the agent restarts. `mezzo-launcher`, which outlives the agent, therefore holds a
//! second socket that is bound to the port. That socket does not listen, so connections are refused
//! while the agent is down. It has `SO_REUSEPORT` but not `SO_REUSEADDR`, so only the same user,
//! root, can bind the port again (socket(7)).

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpSocket};

use crate::link::dial::dial_address;

/// Maximum number of connections waiting to be accepted. The kernel caps the value at
/// `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// Timeout for probing whether a process listens on the port. Without a listener the kernel refuses
/// at once, so a timeout means a listener whose queue is full.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Listens on `address`. Returns the listener and the socket that reserves its port.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<(TcpListener, OwnedFd)> {
    let socket = match bind(address, false) {
        // The port is in use, possibly only by the launcher's reservation. Share it with
        // `SO_REUSEPORT` only if no process listens on it. Otherwise two agents would each get half
        // of the connections.
        Err(error)
            if error.kind() == ErrorKind::AddrInUse && refuses_connections(address).await =>
        {
            bind(address, true)
        }
        bound => bound,
    };
    let listener = socket?.listen(BACKLOG)?;

    setsockopt(&listener, sockopt::ReusePort, &true)?;
    let reservation = bind(listener.local_addr()?, true)?;
    reservation.set_reuseaddr(false)?;
    Ok((listener, reservation.as_fd().try_clone_to_owned()?))
}

fn bind(address: SocketAddr, reuse_port: bool) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Connections of the previous agent may still be in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    Ok(socket)
}

async fn refuses_connections(address: SocketAddr) -> bool {
    // A plain `connect` would fail while a task holds all ephemeral ports, and the agent could then
    // not start.
    let probe = dial_address(&address.to_string(), PROBE_TIMEOUT).await;
    probe.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::dial::tests::without_ephemeral_ports;

    #[tokio::test]
    async fn second_agent_cannot_share_the_port() {
        let (listener, _reservation) = listen(([127, 0, 0, 1], 0).into()).await.expect("listens");
        let address = listener.local_addr().expect("an address");
        assert_eq!(listen(address).await.expect_err("in use").kind(), ErrorKind::AddrInUse);
    }

    /// The attack: a task takes all ephemeral ports, so that a restarted agent cannot probe its own
    /// port.
    #[test]
    fn agent_restarts_while_a_task_holds_all_ephemeral_ports() {
        without_ephemeral_ports(async {
            let address = ([127, 0, 0, 1], 5051).into();
            let (listener, _reservation) = listen(address).await.expect("listens");
            assert_eq!(listen(address).await.expect_err("in use").kind(), ErrorKind::AddrInUse);
            drop(listener);
            listen(address).await.expect("listens again");
        });
    }
}
