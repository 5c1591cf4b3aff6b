//! How much of one kind a framework may do at a time, such as checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use mezzo_types::FrameworkId;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// Gives each framework the same number of places, so that no framework waits for others.
#[derive(Debug)]
pub(crate) struct FrameworkPermits {
    of_each: usize,
    frameworks: Mutex<BTreeMap<FrameworkId, Arc<Semaphore>>>,
}

impl FrameworkPermits {
    pub(crate) fn new(of_each: usize) -> Self {
        FrameworkPermits { of_each, frameworks: Mutex::default() }
    }

    /// Waits until one of the framework's places is free. Cancel-safe.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
    ) -> Result<OwnedSemaphorePermit, AcquireError> {
        let places = {
            let mut frameworks = self.frameworks.lock().unwrap_or_else(PoisonError::into_inner);
            // Others have a place or wait for one.
            frameworks.retain(|_, places| Arc::strong_count(places) > 1);
            let places = frameworks.entry(framework.clone());
            Arc::clone(places.or_insert_with(|| Arc::new(Semaphore::new(self.of_each))))
        };
        places.acquire_owned().await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The attack: a framework takes all places with checks that never end.
    #[tokio::test]
    async fn framework_with_endless_checks_delays_only_itself() {
        let places = FrameworkPermits::new(2);
        let (slow, other) = (FrameworkId::from("slow"), FrameworkId::from("other"));
        let soon = async |framework| {
            tokio::time::timeout(Duration::from_millis(20), places.acquire(framework)).await
        };
        let held = [places.acquire(&slow).await, places.acquire(&slow).await];
        soon(&slow).await.expect_err("all places are taken");
        let own = soon(&other).await.expect("a place of its own").unwrap();
        drop(held);
        let again = soon(&slow).await.expect("places were given back").unwrap();
        drop((own, again));
        let _last = places.acquire(&other).await;
        assert_eq!(places.frameworks.lock().unwrap().len(), 1);
    }
}
