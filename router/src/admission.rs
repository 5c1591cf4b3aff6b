//! The limits on the number of client connections, for all listeners together.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::router::Shared;
use crate::shares::{Shares, holder_of};

#[derive(Debug)]
pub(crate) struct Admission {
    permits: Arc<Semaphore>,
    shares: Mutex<Shares>,
}

/// Counts as one open connection until it is dropped.
pub(crate) struct Slot {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: IpAddr,
    /// True for a trusted proxy, to which no limit per address applies.
    pub(crate) is_trusted: bool,
    /// Index of the worker that serves the connection.
    pub(crate) worker: usize,
    _permit: OwnedSemaphorePermit,
    _task: TaskTrackerToken,
}

impl Admission {
    pub(crate) fn new(connections: usize) -> Self {
        let shares = Shares::new(connections, connections.div_ceil(2));
        Admission { permits: Arc::new(Semaphore::new(connections)), shares: Mutex::new(shares) }
    }

    /// Waits until the total allows another connection.
    pub(crate) async fn permit(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        Arc::clone(&self.permits).acquire_owned().await
    }
}

impl Slot {
    /// Assigns a client to the worker with the fewest connections. Returns `None` if the client has
    /// used up its share.
    pub(crate) fn take(
        shared: &Arc<Shared>,
        permit: OwnedSemaphorePermit,
        address: IpAddr,
    ) -> Option<Slot> {
        let workers = &shared.workers;
        let worker =
            (0..workers.len()).min_by_key(|index| workers[*index].connections.load(Relaxed))?;
        let is_trusted = shared.config.trusts(address);
        if !is_trusted && !shared.admission.shares.lock().try_take(&holder_of(address)) {
            return None;
        }

        workers[worker].connections.fetch_add(1, Relaxed);
        Some(Slot {
            shared: Arc::clone(shared),
            address,
            is_trusted,
            worker,
            _permit: permit,
            _task: shared.tasks.token(),
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if !self.is_trusted {
            self.shared.admission.shares.lock().release(&holder_of(self.address));
        }
        self.shared.workers[self.worker].connections.fetch_sub(1, Relaxed);
    }
}
