//! Listening sockets that outlive the process.
//!
//! The service manager keeps a copy of each socket, and passes it to the next process. While no
//! process accepts, the kernel queues new connections instead of refusing them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mezzo_telemetry::ServiceManager;
use socket2::{Domain, Socket, Type};

/// Number of connections that can wait for a restart. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

/// Time for the service manager to close a released socket, which it does not confirm, and the
/// interval of the checks.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RELEASE_INTERVAL: Duration = Duration::from_millis(10);

/// The source of listening sockets. The default has no service manager, so its sockets end with the
/// process.
#[derive(Debug, Default)]
pub struct Sockets {
    /// The sockets of the previous process that are not in use yet.
    inherited: BTreeMap<SocketAddr, TcpListener>,
    is_restart: bool,
    manager: ServiceManager,
    moved_ports: BTreeMap<u16, IpAddr>,
}

impl Sockets {
    pub(crate) fn new(inherited: Vec<TcpListener>, manager: ServiceManager) -> Self {
        let is_restart = !inherited.is_empty();
        let with_address = |socket: TcpListener| Some((socket.local_addr().ok()?, socket));
        let inherited = inherited.into_iter().filter_map(with_address).collect();
        Self { inherited, is_restart, manager, ..Self::default() }
    }

    /// Like the default, but binds each of these ports on its own address, instead of the router's
    /// address.
    pub fn with_moved_ports(moved_ports: BTreeMap<u16, IpAddr>) -> Self {
        Self { moved_ports, ..Self::default() }
    }

    /// Returns whether this process directly succeeds another router.
    pub(crate) fn is_restart(&self) -> bool {
        self.is_restart
    }

    /// Returns a non-blocking socket that listens on `address`.
    pub(crate) fn listen(&mut self, mut address: SocketAddr) -> io::Result<TcpListener> {
        if let Some(ip) = self.moved_ports.get(&address.port()) {
            address.set_ip(*ip);
        }
        let socket = match self.inherited.remove(&address) {
            Some(socket) => socket,
            None => self.bind(address)?,
        };
        socket.set_nonblocking(true)?;
        Ok(socket)
    }

    /// Like [`listen`](Self::listen), but blocks while a socket that was just released may still
    /// occupy the port.
    pub(crate) fn listen_at_start(&mut self, address: SocketAddr) -> io::Result<TcpListener> {
        let started = Instant::now();
        loop {
            let may_wait = self.is_restart && started.elapsed() < RELEASE_TIMEOUT;
            match self.listen(address) {
                Err(error) if may_wait && error.kind() == io::ErrorKind::AddrInUse => {
                    sleep(RELEASE_INTERVAL);
                }
                outcome => return outcome,
            }
        }
    }

    fn bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;

        let socket = TcpListener::from(socket);
        let name = descriptor_name(socket.local_addr()?);
        if let Err(error) = self.manager.store_descriptor(&name, socket.as_fd()) {
            tracing::warn!(%address, %error, "could not store a socket; a restart will close its port");
        }
        Ok(socket)
    }

    /// Makes the service manager close its copy of a socket.
    pub(crate) fn release(&self, address: SocketAddr) {
        if let Err(error) = self.manager.remove_descriptor(&descriptor_name(address)) {
            tracing::warn!(%address, %error, "could not release a socket; its port stays in use");
        }
    }

    /// Closes the unused sockets of the previous process, unless `keep` accepts their address.
    pub(crate) fn retain_inherited(&mut self, keep: impl Fn(SocketAddr) -> bool) {
        for (address, socket) in std::mem::take(&mut self.inherited) {
            if keep(address) {
                self.inherited.insert(address, socket);
            } else {
                self.release(address);
            }
        }
    }
}

/// systemd allows no colon in a name.
fn descriptor_name(address: SocketAddr) -> String {
    address.to_string().replace(':', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_for_a_slow_service_manager_to_close_a_released_socket() {
        let stored = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = stored.local_addr().unwrap();
        let mut sockets =
            Sockets::new(vec![stored.try_clone().unwrap()], ServiceManager::default());
        sockets.retain_inherited(|_| false);
        std::thread::spawn(move || {
            sleep(5 * RELEASE_INTERVAL);
            drop(stored);
        });
        sockets.listen_at_start(address).unwrap();
    }
}
