//! TCP connections that do not depend on a free ephemeral port.
//!
//! Tasks share the machine's ephemeral ports, so a task that uses them up could cut the agent off
//! from its master. The agent then connects from a reserved port, which only privileged processes
//! can bind.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use http::Uri;
use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// Source ports that privileged programs use by convention (`rresvport(3)`). Servers listen on
/// lower ports.
const RESERVED_PORTS: RangeInclusive<u16> = 512..=1023;

/// Connects to the host and port of `master`.
pub(crate) async fn dial(master: Uri, timeout: Duration) -> io::Result<TcpStream> {
    dial_address(master.authority().map_or("", |authority| authority.as_str()), timeout).await
}

/// Connects to `address`, which has the form `HOST:PORT`.
pub(crate) async fn dial_address(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let result = tokio::time::timeout(timeout, mezzo_access::dial(address)).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            let result = tokio::time::timeout(timeout, dial_from_reserved_port(address)).await;
            result.unwrap_or_else(|elapsed| Err(elapsed.into()))
        }
        result => result,
    }
}

async fn dial_from_reserved_port(server: &str) -> io::Result<TcpStream> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in lookup_host(server).await? {
        for port in RESERVED_PORTS.rev() {
            match dial_from(port, address).await {
                Ok(stream) => {
                    stream.set_nodelay(true)?;
                    tracing::warn!(
                        server,
                        port,
                        "all ephemeral ports are in use, so the agent connected from a privileged \
                         source port (512-1023)"
                    );
                    return Ok(stream);
                }
                Err(error) => last_error = error,
            }

            if !matches!(
                last_error.kind(),
                io::ErrorKind::AddrInUse | io::ErrorKind::AddrNotAvailable
            ) {
                break;
            }
        }
    }
    Err(last_error)
}

async fn dial_from(port: u16, address: SocketAddr) -> io::Result<TcpStream> {
    let (socket, wildcard) = match address {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, Ipv6Addr::UNSPECIFIED.into()),
    };
    // Allow reuse of a port in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(wildcard, port))?;
    socket.connect(address).await
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;
    use std::net::TcpListener;
    use std::process::Command;
    use std::thread;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    /// Runs `test` in a new network namespace in which all ephemeral ports are in use.
    pub(crate) fn without_ephemeral_ports(test: impl Future<Output = ()> + Send + 'static) {
        let in_namespace = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            assert!(
                Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success()
            );

            fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40003").unwrap();
            let _taken =
                (40000..=40003).map(|port| TcpListener::bind(("127.0.0.9", port)).unwrap());
            let _taken = Vec::from_iter(_taken);

            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(test);
        };
        thread::spawn(in_namespace).join().unwrap();
    }

    #[test]
    fn reaches_the_master_when_a_task_has_taken_all_ports() {
        without_ephemeral_ports(async {
            let _master = TcpListener::bind("127.0.0.1:5050").unwrap();
            let error = TcpStream::connect("127.0.0.1:5050").await.expect_err("no port is left");
            assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable);
            let uri = Uri::from_static("http://127.0.0.1:5050");
            let stream = dial(uri, Duration::from_secs(5)).await.expect("connects");
            assert!(RESERVED_PORTS.contains(&stream.local_addr().unwrap().port()));
        });
    }
}
