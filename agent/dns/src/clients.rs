//! Limits that keep one task from using up the server, or from flooding the master through it.
//!
//! A client is a task with its own network, or all processes on the host's network together. Once a
//! pool is full, only a client below an equal share gets more. Other queries are dropped.

use std::net::IpAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Instant;

use mezzo_limits::{Budget, Rate, TokenBucket};
use moka::sync::Cache;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of open queries and connections in each [`Pool`], in total and of one client.
/// Each holds a few sockets.
const OPEN_MAX: usize = 1024;
pub(crate) const OPEN_PER_CLIENT_MAX: usize = 256;
/// Rate at which one client may cause lookups at the master. Answers from the cache do not count.
/// Beyond the rate, the client gets the previous answer, or `SERVFAIL`.
const LOOKUP_RATE: Rate = Rate { per_second: NonZeroU64::new(200).unwrap(), burst: 2000 };
/// Maximum number of clients whose rates are remembered; more than an agent has tasks.
const CLIENTS_MAX: u64 = 16_384;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// Queries that may wait for seconds have their own limits, so that they cannot crowd out the
/// queries for known names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pool {
    Prompt,
    /// The query waits for the master.
    Uncached,
    /// The query waits for an outside resolver.
    Forwarded,
}

/// The sender of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Client {
    /// Identifies the server's sockets, because addresses repeat across network namespaces.
    pub(crate) listener: u64,
    /// `None` for all loopback addresses, among which a process can choose freely.
    pub(crate) address: Option<IpAddr>,
    /// The server's address on the bridge; `None` for a server on loopback.
    pub(crate) gateway: Option<IpAddr>,
    /// Counted apart, so that idle connections cannot block UDP.
    pub(crate) transport: Transport,
}

#[derive(Debug)]
pub(crate) struct Clients {
    /// Indexed by [`Pool`].
    open: [Mutex<Budget<Client>>; 3],
    lookups: Cache<Client, Arc<Mutex<TokenBucket>>>,
    started: Instant,
}

/// An open query or connection.
pub(crate) struct Slot {
    clients: Arc<Clients>,
    pub(crate) client: Client,
    pool: Pool,
}

impl Clients {
    pub(crate) fn new() -> Arc<Self> {
        let open =
            std::array::from_fn(|_| Mutex::new(Budget::shared(OPEN_MAX, OPEN_PER_CLIENT_MAX)));
        Arc::new(Self { open, lookups: Cache::new(CLIENTS_MAX), started: Instant::now() })
    }

    pub(crate) fn admit(self: &Arc<Self>, client: Client, pool: Pool) -> Option<Slot> {
        let fits = self.budget(pool).try_take(&client, 1);
        fits.then(|| Slot { clients: Arc::clone(self), client, pool })
    }

    fn budget(&self, pool: Pool) -> MutexGuard<'_, Budget<Client>> {
        self.open[pool as usize].lock()
    }
}

impl Slot {
    /// Returns `None` if the client has no room in the pool.
    pub(crate) fn move_to(&mut self, pool: Pool) -> Option<()> {
        if self.pool != pool {
            *self = self.clients.admit(self.client, pool)?;
        }
        Some(())
    }

    /// Counts a lookup at the master, and returns whether it is within the client's rate.
    pub(crate) fn may_look_up(&self) -> bool {
        let now_ns = self.clients.started.elapsed().as_nanos().try_into().unwrap_or(u64::MAX);
        let bucket = self.clients.lookups.get_with(self.client, Arc::default);
        bucket.lock().try_take(now_ns, LOOKUP_RATE, 1)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.clients.budget(self.pool).release(&self.client, 1);
    }
}
