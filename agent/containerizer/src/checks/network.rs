//! Connections to a task over the loopback interface of its network namespace.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use mezzo_agent_container::CheckOutcome;
use mezzo_agent_sys::{PidFd, tcp_socket_in_namespace};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{Target, process};
use crate::blocking;

/// Failure to connect to a task.
#[derive(Debug)]
pub(super) enum ConnectFailure {
    /// The task did not accept the connection.
    Refused(io::Error),
    /// The port is published, but the task accepts connections only on loopback.
    OnlyLoopback,
    /// The agent could not attempt the connection.
    Unavailable(String),
}

pub(super) fn address(ipv6: bool, port: u16) -> SocketAddr {
    if ipv6 { (Ipv6Addr::LOCALHOST, port).into() } else { (Ipv4Addr::LOCALHOST, port).into() }
}

pub(super) fn only_loopback(port: u16) -> CheckOutcome {
    CheckOutcome::Failed(format!(
        "the published port {port} is open only on the task's loopback; listen on 0.0.0.0"
    ))
}

/// Connects to a published port at the address that its clients use, and to any other port on
/// loopback.
pub(super) async fn connect(
    target: &Target,
    ipv6: bool,
    port: u16,
) -> Result<TcpStream, ConnectFailure> {
    let is_checked = |address: &&SocketAddr| address.port() == port && address.is_ipv6() == ipv6;
    let Some(published) = target.published.iter().find(is_checked) else {
        return connect_to_loopback(target, ipv6, port).await;
    };

    let socket =
        socket(target, ipv6).await.map_err(|e| ConnectFailure::Unavailable(e.to_string()))?;
    // Checks in Mesos come from loopback, and some servers allow their health page only for that
    // source.
    socket.bind(address(ipv6, 0)).map_err(ConnectFailure::Refused)?;
    if let Ok(stream) = socket.connect(*published).await {
        return Ok(stream);
    }

    connect_to_loopback(target, ipv6, port).await.and(Err(ConnectFailure::OnlyLoopback))
}

async fn connect_to_loopback(
    target: &Target,
    ipv6: bool,
    port: u16,
) -> Result<TcpStream, ConnectFailure> {
    let socket =
        socket(target, ipv6).await.map_err(|e| ConnectFailure::Unavailable(e.to_string()))?;
    socket.connect(address(ipv6, port)).await.map_err(|error| {
        if is_out_of_shared_ports(&error, target, ipv6) {
            ConnectFailure::Unavailable(format!(
                "the machine's ephemeral ports were used up: {error}"
            ))
        } else {
            ConnectFailure::Refused(error)
        }
    })
}

/// Returns whether the task uses the agent's network namespace, and that namespace has no free
/// ephemeral port.
pub(super) async fn lacks_ports(target: &Target) -> bool {
    // Test for a free port by connecting to port 0, on which no program can listen. The kernel
    // picks the local port at once, so there is no need to await a reply.
    let attempt = timeout(Duration::ZERO, TcpStream::connect(address(false, 0))).await;
    matches!(attempt, Ok(Err(error)) if is_out_of_shared_ports(&error, target, false))
}

/// Returns whether `connect` failed for lack of an ephemeral port in a namespace that the task
/// shares with the agent.
fn is_out_of_shared_ports(error: &io::Error, target: &Target, ipv6: bool) -> bool {
    let is_unavailable = |error: &io::Error| error.kind() == io::ErrorKind::AddrNotAvailable;
    is_unavailable(error)
        && process::open(target.process)
            .and_then(|pidfd| shares_network(target, &pidfd))
            .unwrap_or(false)
        // `connect` also fails with EADDRNOTAVAIL if the loopback address is missing, for example
        // with IPv6 disabled. Rule that out by binding a socket to the address.
        && !UdpSocket::bind(address(ipv6, 0)).is_err_and(|error| is_unavailable(&error))
}

/// Returns whether the task is in the agent's network namespace.
fn shares_network(target: &Target, pidfd: &PidFd) -> io::Result<bool> {
    let (pid, _) = target.process;
    let netns_inode =
        |process_name: &str| fs::metadata(format!("/proc/{process_name}/ns/net")).map(|n| n.ino());
    Ok(process::read_if_alive(pidfd, || netns_inode(&pid.to_string()))?
        == netns_inode("thread-self")?)
}

async fn socket(target: &Target, ipv6: bool) -> io::Result<TcpSocket> {
    let pidfd = process::open(target.process)?;
    if shares_network(target, &pidfd)? {
        return if ipv6 { TcpSocket::new_v6() } else { TcpSocket::new_v4() };
    }
    let socket_task = blocking::spawn(move || tcp_socket_in_namespace(pidfd.as_fd(), ipv6));
    let socket = socket_task.await.map_err(io::Error::other)??;
    Ok(TcpSocket::from_std_stream(socket.into()))
}
