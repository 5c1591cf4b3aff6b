//! Tests whether the host forwards the packets of a new container.
//!
//! A packet must pass the tables of all programs, so the bridge network's rules cannot overrule Docker or a firewall.
//! The probe is a datagram that those rules return to its sender. It detects any kind of firewall.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::NetworkError;
use crate::blocking::lock;

/// The gateway's port that returns datagrams, as in RFC 862.
pub(super) const ECHO_PORT: u16 = 7;

/// The datagram normally returns before `send` does, but older kernels take a moment to activate a new link.
const ATTEMPTS: u32 = 25;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(10);

/// Pause after a failed probe, which delays a launch and logs a warning.
const PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Probe {
    failed_at: Mutex<Option<Instant>>,
}

impl Probe {
    /// Sends the probe from `socket`, which is inside a container's namespace.
    pub(super) fn warn_if_forwarding_fails(&self, socket: &UdpSocket, gateway: Ipv4Addr) {
        let is_recent = |time: Instant| time.elapsed() < PAUSE;
        let is_paused = lock(&self.failed_at).is_some_and(is_recent);
        if is_paused || is_forwarded(socket, gateway) {
            return;
        }
        if !lock(&self.failed_at).replace(Instant::now()).is_some_and(is_recent) {
            tracing::warn!("{}", NetworkError::ForwardingBlocked);
        }
    }
}

pub(super) fn is_forwarded(socket: &UdpSocket, gateway: Ipv4Addr) -> bool {
    (0..ATTEMPTS).any(|_| echo(socket, gateway).is_ok())
}

fn echo(socket: &UdpSocket, gateway: Ipv4Addr) -> io::Result<()> {
    socket.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
    socket.send_to(&[0], (gateway, ECHO_PORT))?;
    socket.recv(&mut [0]).map(drop)
}
