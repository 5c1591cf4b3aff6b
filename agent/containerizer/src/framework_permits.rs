//! Per-framework concurrency limits, for example for checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use mezzo_types::FrameworkId;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// One semaphore per framework, each with the same number of permits. A framework that uses up its permits does not
/// delay other frameworks.
#[derive(Debug)]
pub(crate) struct FrameworkPermits {
    per_framework: usize,
    frameworks: Mutex<BTreeMap<FrameworkId, Arc<Semaphore>>>,
}

impl FrameworkPermits {
    pub(crate) fn new(per_framework: usize) -> Self {
        FrameworkPermits { per_framework, frameworks: Mutex::default() }
    }

    /// Waits for a permit of the framework's semaphore. Cancel-safe.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
    ) -> Result<OwnedSemaphorePermit, AcquireError> {
        let places = {
            let mut frameworks = self.frameworks.lock().unwrap_or_else(PoisonError::into_inner);
            // Drop the semaphores that are neither held nor awaited.
            frameworks.retain(|_, places| Arc::strong_count(places) > 1);
            let places = frameworks.entry(framework.clone());
            Arc::clone(places.or_insert_with(|| Arc::new(Semaphore::new(self.per_framework))))
        };
        places.acquire_owned().await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Guards against a framework that takes all slots with checks that never end.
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
