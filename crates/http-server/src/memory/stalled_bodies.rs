//! Reclaims memory from stalled request bodies. If another request needs memory, the body that has
//! waited longest is aborted. Otherwise a few uploads that stall near their end could block all
//! large requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::memory::budget::Charge;

/// Time after which a body that has not delivered its next
/// [`PART`](crate::memory::partial_body::PART) counts as stalled and can be aborted. A body that
/// arrives at 1 MiB per second or faster never stalls.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// The memory reservations of all request bodies that are waiting for data. Other requests may
/// reclaim this memory. Shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Loans {
    table: Arc<Mutex<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    /// The memory reservation of each body that waits for data, with the waker of the task that
    /// reads the body. The body that has waited longest comes first.
    charges: BTreeMap<Key, (Charge, Waker)>,
    last_sequence: u64,
}

/// Sort key of a waiting body: the time since which the body has waited for data, and a sequence
/// number that breaks ties.
type Key = (Instant, u64);

impl Loans {
    /// Lets other requests reclaim the memory of a body that has been waiting for data since
    /// `since`.
    pub(crate) fn lend(&self, charge: Charge, since: Instant, reader: &Waker) -> Loan {
        let mut table = self.table.lock();
        table.last_sequence += 1;
        let key = (since, table.last_sequence);
        table.charges.insert(key, (charge, reader.clone()));
        Loan { loans: self.clone(), key }
    }

    /// Aborts stalled request bodies to free `bytes` bytes of memory. If all stalled bodies
    /// together hold less than that, aborts nothing and returns `false`.
    pub(crate) fn reclaim(&self, bytes: usize) -> bool {
        let now = Instant::now();
        let mut table = self.table.lock();
        let stalled =
            table.charges.iter().take_while(|((since, _), _)| now - *since >= STALL_TIMEOUT);

        let mut freed_bytes = 0;
        let mut keys = Vec::new();
        for (key, (charge, _)) in stalled {
            if freed_bytes >= bytes {
                break;
            }
            freed_bytes += charge.reserved_bytes();
            keys.push(*key);
        }
        if freed_bytes < bytes {
            return false;
        }

        let removed = keys.iter().filter_map(|key| table.charges.remove(key));
        let readers = Vec::from_iter(removed.map(|(_, reader)| reader));
        // Unlock the table before waking the readers. Waking can drop a reader, and dropping its
        // `Loan` locks the table.
        drop(table);

        if freed_bytes > 0 {
            let bodies = readers.len();
            tracing::warn!(
                bodies,
                bytes = freed_bytes,
                "aborted requests whose bodies had stalled, to free memory for other requests"
            );
        }
        for reader in readers {
            reader.wake();
        }
        true
    }
}

/// A handle to the memory reservation of a body that is waiting for data. Other requests can
/// reclaim that memory.
#[derive(Debug)]
pub(crate) struct Loan {
    loans: Loans,
    key: Key,
}

impl Loan {
    /// Resolves when another request has reclaimed the body's memory.
    pub(crate) fn poll_taken(&self, context: &Context<'_>) -> Poll<()> {
        match self.loans.table.lock().charges.get_mut(&self.key) {
            Some((_, reader)) => {
                reader.clone_from(context.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        }
    }

    /// Takes the memory reservation back, or returns `None` if another request has reclaimed the
    /// memory.
    pub(crate) fn recover(&self) -> Option<Charge> {
        self.loans.table.lock().charges.remove(&self.key).map(|(charge, _)| charge)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.recover();
    }
}
