//! Accepts connections, checks their user and limits their number.
//!
//! The socket has mode 0600, and each peer is also checked with `SO_PEERCRED`. Any process of the
//! launcher's user can make the same requests as the agent.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::geteuid;

use super::{LISTENER_TOKEN, Server, Source};
use crate::connection::Connection;

/// Maximum open connections: enough for an agent, its replacement and diagnostics.
const MAX_CONNECTIONS: usize = 16;

/// Maximum connections accepted per loop iteration.
const ACCEPTS_PER_TURN: usize = 16;

/// Maximum number of pending requests that are read from an existing connection before a new
/// connection is accepted. A socket's buffer holds fewer requests than this limit, so all pending
/// requests are read.
const PENDING_REQUESTS_MAX: usize = 4096;

/// Maximum time for which the launcher stops accepting connections after running out of
/// descriptors. A timeout is needed because the kernel does not report when a descriptor becomes
/// free.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

impl Server {
    pub(super) fn accept(&mut self) {
        self.drain_requests();
        for _ in 0..ACCEPTS_PER_TURN {
            let socket = match self.endpoint.listener.accept() {
                Ok((stream, _)) => OwnedFd::from(stream),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // Without a free descriptor, accept(2) fails even if no client is waiting. There is
                // nothing to do in that case.
                Err(_) if !self.has_backlog() => return,
                Err(error) if self.evict_idle() => {
                    self.log_limited(format_args!(
                        "closed a connection that sent no request: {error}"
                    ));
                    continue;
                }
                Err(error) => {
                    self.log_limited(format_args!(
                        "cannot accept a connection, will retry shortly: {error}"
                    ));
                    self.pause_accepting();
                    return;
                }
            };

            mezzo_fault_points::hit!("launcher.accept");
            self.admit(socket);
        }
    }

    fn admit(&mut self, socket: OwnedFd) {
        let peer = getsockopt(&socket, PeerCredentials).map(|peer| peer.uid());
        if peer != Ok(geteuid().as_raw()) {
            let refused = format_args!(
                "refused a connection of user {peer:?}: only the launcher's own user may connect"
            );
            self.log_limited(refused);
            return;
        }

        let is_connection = |source: &&Source| matches!(source, Source::Connection(_));
        let connections = self.sources.values().filter(is_connection).count();
        if connections >= MAX_CONNECTIONS {
            if !self.evict_idle() {
                let refused = format_args!(
                    "refused a connection: the limit of {MAX_CONNECTIONS} connections is reached"
                );
                self.log_limited(refused);
                return;
            }
            self.log_limited(format_args!(
                "closed a connection that sent no request: too many connections"
            ));
        }

        let token = self.next_token();
        match self.poller.epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, token)) {
            Ok(()) => {
                self.sources.insert(token, Source::Connection(Connection::new(socket)));
            }
            Err(errno) => {
                self.log_limited(format_args!("cannot add a new connection to epoll: {errno}"));
            }
        }
    }

    fn has_backlog(&self) -> bool {
        let mut listener = [PollFd::new(self.endpoint.listener.as_fd(), PollFlags::POLLIN)];
        poll(&mut listener, PollTimeout::ZERO) != Ok(0)
    }

    /// Closes the oldest connection that has sent no request. It is unlikely to belong to an agent,
    /// because agents send a request right after connecting. Returns whether a connection was
    /// closed.
    fn evict_idle(&mut self) -> bool {
        let mut idle = self.sources.iter().filter(|(_, source)| {
            matches!(source, Source::Connection(connection) if !connection.has_sent_request())
        });
        let oldest = idle.next().map(|(token, _)| *token);
        if let Some(token) = oldest {
            self.close(token);
        }
        oldest.is_some()
    }

    /// Handles the pending requests of existing connections. A new client may be a restarted agent,
    /// which must see the effects of its predecessor's last requests.
    fn drain_requests(&mut self) {
        let connection_token = |(token, source): (&u64, &Source)| {
            matches!(source, Source::Connection(_)).then_some(*token)
        };
        let tokens: Vec<u64> = self.sources.iter().filter_map(connection_token).collect();
        for token in tokens {
            self.read_requests(token, PENDING_REQUESTS_MAX);
        }
    }

    /// Stops polling the listening socket while accepting is impossible. Otherwise epoll would
    /// report it as ready all the time.
    fn pause_accepting(&mut self) {
        self.accept_paused = self.listen_for(EpollFlags::empty()).is_ok();
    }

    /// Returns the length of the pause, if accepting is paused.
    pub(super) fn accept_pause(&self) -> Option<Duration> {
        self.accept_paused.then_some(ACCEPT_PAUSE)
    }

    /// Resumes polling the listener after an event or the end of the pause.
    pub(super) fn resume_accepting(&mut self) {
        if self.accept_paused && self.listen_for(EpollFlags::EPOLLIN).is_ok() {
            self.accept_paused = false;
        }
    }

    fn listen_for(&self, events: EpollFlags) -> Result<(), Errno> {
        self.poller
            .epoll
            .modify(&self.endpoint.listener, &mut EpollEvent::new(events, LISTENER_TOKEN))
    }
}
