//! Detects that the agent's port is overloaded or that ephemeral ports are scarce. Both can keep
//! executors from subscribing.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use mezzo_agent_sys::listen_queue;
use mezzo_http_server::ConnectionLimiter;
use tokio::net::TcpListener;

use super::ephemeral_ports;

/// Length of the listen queue that counts as an overload. The queue is almost empty while the agent
/// keeps up, and a long queue delays new connections even if it never overflows.
const LONG_QUEUE: u32 = 64;

/// Observes the listen queue and the connection limiter of the agent's port, and the ports that its
/// clients need.
#[derive(Debug)]
pub(crate) struct PortLoad {
    listener: OwnedFd,
    limiter: ConnectionLimiter,
    ephemeral_ports: Vec<u16>,
    /// Total of dropped packets and of refused and evicted connections at the previous check.
    losses: u64,
}

impl PortLoad {
    pub(crate) fn new(
        listener: &TcpListener,
        limiter: ConnectionLimiter,
        ephemeral_ports: Vec<u16>,
    ) -> io::Result<Self> {
        let listener = listener.as_fd().try_clone_to_owned()?;
        Ok(PortLoad { listener, limiter, ephemeral_ports, losses: 0 })
    }

    /// Returns whether the port has turned away a connection since the previous call, or has a long
    /// queue now.
    pub(super) fn check_overload(&mut self) -> bool {
        // `listen_queue` fails only for a descriptor that is not a TCP socket.
        let queue = listen_queue(self.listener.as_fd()).unwrap_or_default();
        let losses = u64::from(queue.dropped) + self.limiter.refused() + self.limiter.evicted();
        std::mem::replace(&mut self.losses, losses) != losses || queue.waiting >= LONG_QUEUE
    }

    /// Returns whether nearly all ephemeral ports are in use.
    pub(super) fn lacks_ephemeral_ports(&self) -> bool {
        ephemeral_ports::are_scarce(&self.ephemeral_ports)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;
    use std::{fs, thread};

    use nix::sched::{CloneFlags, unshare};
    use tokio::net::TcpSocket;

    use super::*;
    use crate::start::ephemeral_range::EphemeralRange;

    /// Opens a port that never accepts connections, and connects to it until it is overloaded, at
    /// most `attempts` times.
    fn flood(backlog: u32, attempts: u32) -> PortLoad {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("binds");
        let listener = socket.listen(backlog).expect("listens");
        let address = listener.local_addr().expect("an address");
        let limiter = ConnectionLimiter::new(1, false);
        let mut load = PortLoad::new(&listener, limiter, Vec::new()).expect("a copy");
        assert!(!load.check_overload());

        let overloaded = (0..attempts).any(|_| {
            // A connection stays in the accept queue even if it is closed. Once the queue is full,
            // connecting times out.
            drop(TcpStream::connect_timeout(&address, Duration::from_millis(100)));
            load.check_overload()
        });
        assert!(overloaded);
        load
    }

    #[tokio::test]
    async fn reports_overflow_of_listen_queue_once() {
        assert!(!flood(1, 8).check_overload());
    }

    #[tokio::test]
    async fn reports_long_listen_queue_while_it_lasts() {
        assert!(flood(4 * LONG_QUEUE, 2 * LONG_QUEUE).check_overload());
    }

    /// Runs in a network namespace with 64 ephemeral ports. The reserved ports stay free, but
    /// clients cannot use them.
    #[test]
    fn reports_that_a_task_holds_nearly_all_ephemeral_ports() {
        let attack = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40127").unwrap();
            fs::write("/proc/sys/net/ipv4/ip_local_reserved_ports", "40064-40127").unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.unwrap();
            let listener = runtime.block_on(TcpListener::bind("0.0.0.0:5051")).unwrap();
            let ports = EphemeralRange::read().unwrap().ports();
            let load = PortLoad::new(&listener, ConnectionLimiter::new(1, false), ports).unwrap();
            let bind = |port: u16| std::net::TcpListener::bind(("0.0.0.0", port)).unwrap();

            let _first_half = Vec::from_iter((40000..40032).map(bind));
            assert!(!load.lacks_ephemeral_ports());
            // Port 40063 stays free for the agent's probe.
            let _rest = Vec::from_iter((40032..40063).map(bind));
            assert!(load.lacks_ephemeral_ports());
        };
        thread::spawn(attack).join().unwrap();
    }
}
