//! Limits on the concurrent work of each tenant, so that one tenant cannot delay all other tenants.

mod nested;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use nested::{NestedPermit, NestedPermits};

/// One semaphore per holder, such as a principal or a framework, each with the same number of
/// permits.
#[derive(Debug)]
pub struct Permits<K> {
    per_holder: usize,
    by_holder: Mutex<BTreeMap<K, Arc<Semaphore>>>,
}

impl<K: Ord> Permits<K> {
    /// Creates a table that gives each holder `per_holder` permits.
    pub fn new(per_holder: usize) -> Self {
        Self { per_holder, by_holder: Mutex::default() }
    }

    /// Waits for `count` of the holder's permits, in the order of the calls. Takes all permits if
    /// `count` is larger. Cancel-safe.
    pub async fn acquire(&self, holder: K, count: usize) -> OwnedSemaphorePermit {
        let count = count.min(self.per_holder).try_into().unwrap_or(u32::MAX);
        let permit = self.semaphore(holder).acquire_many_owned(count).await;
        permit.unwrap_or_else(|_| unreachable!("the semaphores are never closed"))
    }

    fn semaphore(&self, holder: K) -> Arc<Semaphore> {
        let mut by_holder = self.by_holder.lock();
        if !by_holder.contains_key(&holder) {
            // Limit the table's size: drop the semaphores that are neither held nor awaited.
            by_holder.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        }
        let semaphore = by_holder.entry(holder);
        Arc::clone(semaphore.or_insert_with(|| Arc::new(Semaphore::new(self.per_holder))))
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn forgets_only_idle_holders() {
        let permits = super::Permits::new(1);
        let _held = permits.acquire("busy", 1).await;
        drop(permits.acquire("idle", 2).await);
        drop(permits.acquire("new", 1).await);
        assert!(permits.by_holder.lock().keys().eq(&["busy", "new"]));
    }
}
