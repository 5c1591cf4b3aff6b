//! The launcher's copies of the agent's DNS sockets, in which queries wait while the agent
//! restarts.
//!
//! An upgrade of the launcher closes the copies. The agent that requested the upgrade has the
//! sockets, and sends them again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use mezzo_agent_sys::send_packet;

use crate::channel::inline_packet;
use crate::wire::SocketName;

/// Time without an agent after which the sockets close. Resolvers then turn to their next server at
/// once, instead of waiting for a timeout in each query.
const HOLD_TIME: Duration = Duration::from_secs(15);

/// A UDP socket and a TCP listener.
pub type SocketPair = [OwnedFd; 2];

#[derive(Debug, Default)]
pub(crate) struct HeldSockets {
    by_name: BTreeMap<String, SocketPair>,
    /// Epoll token of the connection that has sent the sockets.
    owner: Option<u64>,
    /// Set once that connection has closed.
    expires_at: Option<Instant>,
}

impl HeldSockets {
    /// Replaces or closes the sockets of a name.
    pub fn set(&mut self, connection: u64, name: String, sockets: Option<SocketPair>) {
        if self.owner != Some(connection) {
            *self = HeldSockets { owner: Some(connection), ..HeldSockets::default() };
        }
        match sockets {
            Some(sockets) => self.by_name.insert(name, sockets),
            None => self.by_name.remove(&name),
        };
    }

    /// Sends the first name after `previous` with its sockets, if there is such a name. Never
    /// blocks.
    pub fn send_next(&self, previous: String, receiver: BorrowedFd<'_>) -> io::Result<()> {
        let mut later = self.by_name.range((Bound::Excluded(previous), Bound::Unbounded));
        let Some((name, sockets)) = later.next() else { return Ok(()) };
        let packet = inline_packet(&SocketName { name: name.clone() });
        send_packet(receiver, &packet, &sockets.each_ref().map(AsFd::as_fd), false)
    }

    /// Returns the connection that has sent the sockets. It may have closed.
    pub fn owner(&self) -> Option<u64> {
        self.owner
    }

    pub fn open_files(&self) -> usize {
        2 * self.by_name.len()
    }

    pub fn connection_closed(&mut self, connection: u64, now: Instant) {
        if self.owner == Some(connection) {
            self.expires_at = Some(now + HOLD_TIME);
        }
    }

    /// Closes the sockets if they have expired. Otherwise returns the time that they have left, if
    /// it is limited.
    pub fn expire(&mut self, now: Instant) -> Option<Duration> {
        let remaining = self.expires_at?.saturating_duration_since(now);
        if remaining.is_zero() {
            *self = HeldSockets::default();
            return None;
        }
        Some(remaining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sockets() -> Option<SocketPair> {
        Some(nix::unistd::pipe().expect("pipe").into())
    }

    #[test]
    fn sockets_expire_only_while_their_owner_is_away() {
        let mut held = HeldSockets::default();
        let now = Instant::now();
        held.set(1, "old".to_owned(), sockets());
        held.connection_closed(1, now);
        assert_eq!(held.expire(now), Some(HOLD_TIME));

        held.set(2, "new".to_owned(), sockets());
        held.connection_closed(3, now);
        assert_eq!((held.expire(now + HOLD_TIME), held.open_files()), (None, 2));

        held.connection_closed(2, now);
        assert_eq!((held.expire(now + HOLD_TIME), held.open_files()), (None, 0));
    }
}
