//! The limits on the number of client connections, for all listeners together.
//!
//! A connection belongs to no app, because each of its requests may name another host. It is safe
//! from eviction only while a request has a [`Permit`](crate::capacity::Permit), so the shares of
//! requests also limit the connections that an app can keep.
//!
//! A connection is *idle* while it has no request in progress. That includes the TLS handshake,
//! incomplete headers, the router's own pages and closing. The idle time starts again after the
//! handshake. At the limit, the oldest idle connection is closed; otherwise new clients wait.
//!
//! A client is an IPv4 address or an IPv6 /56 network. Beyond its share, it loses an idle
//! connection of its own, or else the new connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use mezzo_limits::{Budget, fits_share, share_of};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::eviction::{EvictionQueue, Group, Ticket};
use crate::limits::{CLIENT_CONNECTIONS_MIN, EVICTIONS_MAX};
use crate::network::Network;
use crate::overload::{Overload, Overloads};
use crate::router::Shared;

#[derive(Debug)]
pub(crate) struct Admission {
    limit: usize,
    /// Includes the evicted connections that their workers have not closed yet.
    open: AtomicUsize,
    by_client: Mutex<Budget<Network>>,
    idle: EvictionQueue,
    /// Signals that a connection has closed or become idle.
    room: Notify,
}

/// Counts as one open connection until it is dropped.
pub(crate) struct Slot {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: IpAddr,
    /// True for a trusted proxy, to which no limit per address applies.
    pub(crate) is_trusted: bool,
    /// Index of the worker that serves the connection.
    pub(crate) worker: usize,
    _task: TaskTrackerToken,
}

impl Admission {
    pub(crate) fn new(limit: usize) -> Self {
        Admission {
            limit,
            open: AtomicUsize::new(0),
            by_client: Mutex::default(),
            idle: EvictionQueue::default(),
            room: Notify::new(),
        }
    }

    /// Returns whether the limit is reached, and no connection can be evicted.
    pub(crate) fn is_full(&self) -> bool {
        self.free() == 0 && self.idle.count(&Group::All) == 0
    }

    /// Waits until a slot is free or can be freed. All listeners run on one thread, so the slot
    /// remains until the caller yields.
    pub(crate) async fn wait_for_room(&self, overloads: &Overloads) {
        loop {
            let room = self.room.notified();
            if self.is_full() {
                overloads.record(Overload::Full);
            } else if self.open.load(SeqCst).saturating_sub(self.limit) < EVICTIONS_MAX {
                return;
            }
            room.await;
        }
    }

    fn free(&self) -> usize {
        self.limit.saturating_sub(self.open.load(SeqCst))
    }

    /// Counts a new connection, and evicts another if necessary. Returns false for a refusal.
    fn admit(&self, client: Network, is_trusted: bool, overloads: &Overloads) -> bool {
        if !is_trusted && !self.is_within_share(client) {
            if !self.idle.evict(&Group::Client(client)) {
                overloads.record(Overload::ClientConnections);
                return false;
            }
            overloads.record(Overload::IdleConnections);
        } else if self.free() == 0 && self.idle.evict(&Group::All) {
            overloads.record(Overload::IdleConnections);
        }

        self.by_client.lock().take(&client, 1);
        self.open.fetch_add(1, SeqCst);
        true
    }

    /// Returns whether a client may have another connection. The idle connections of other clients
    /// count as free.
    fn is_within_share(&self, client: Network) -> bool {
        let held = self.by_client.lock().usage(&client);
        if held < CLIENT_CONNECTIONS_MIN.min(share_of(self.limit)).max(1) {
            return true;
        }

        let own_idle = self.idle.count(&Group::Client(client));
        let other_idle = self.idle.count(&Group::All).saturating_sub(own_idle);
        fits_share(held, 1, self.free().saturating_add(other_idle))
    }

    fn release(&self, client: Network) {
        self.by_client.lock().release(&client, 1);
        if self.open.fetch_sub(1, SeqCst) >= self.limit {
            self.room.notify_waiters();
        }
    }
}

impl Slot {
    /// Assigns a client to the worker with the fewest connections. Returns `None` if the client has
    /// used up its share.
    pub(crate) fn take(shared: &Arc<Shared>, address: IpAddr) -> Option<Slot> {
        let workers = &shared.workers;
        let worker =
            (0..workers.len()).min_by_key(|index| workers[*index].connections.load(Relaxed))?;
        let is_trusted = shared.config.trusts(address);
        if !shared.admission.admit(Network::of(address), is_trusted, &shared.overloads) {
            return None;
        }

        workers[worker].connections.fetch_add(1, Relaxed);
        Some(Slot {
            shared: Arc::clone(shared),
            address,
            is_trusted,
            worker,
            _task: shared.tasks.token(),
        })
    }

    /// Lets a new connection take this slot.
    pub(crate) fn offer(&self) -> Ticket {
        let admission = &self.shared.admission;
        let client = Group::Client(Network::of(self.address));
        let ticket = admission.idle.join(vec![Group::All, client]);
        admission.room.notify_waiters();
        ticket
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.workers[self.worker].connections.fetch_sub(1, Relaxed);
        self.shared.admission.release(Network::of(self.address));
    }
}
