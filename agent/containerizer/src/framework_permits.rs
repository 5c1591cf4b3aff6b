//! Concurrency limits per framework and per principal, for example for checks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use mezzo_types::FrameworkId;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// Number of frameworks of one principal that can use all their permits at the same time.
const FRAMEWORKS_PER_PRINCIPAL: usize = 2;

/// Limits concurrent operations, such as launches or checks, per framework and per principal. Each operation needs a
/// permit from the semaphores of both. So a busy framework cannot take the permits of other frameworks, and a principal
/// cannot get unlimited permits by registering many frameworks.
#[derive(Debug)]
pub(crate) struct FrameworkPermits {
    frameworks: Semaphores,
    principals: Semaphores,
}

impl FrameworkPermits {
    pub(crate) fn new(per_framework: usize) -> Self {
        FrameworkPermits {
            frameworks: Semaphores::new(per_framework),
            principals: Semaphores::new(FRAMEWORKS_PER_PRINCIPAL * per_framework),
        }
    }

    /// Waits for a permit of the framework, and then for a permit of its principal. All frameworks without a principal
    /// count as the empty principal. Cancel-safe.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
        principal: &str,
    ) -> Result<[OwnedSemaphorePermit; 2], AcquireError> {
        let framework_permit = self.frameworks.get(framework.as_str()).acquire_owned().await?;
        let principal_permit = self.principals.get(principal).acquire_owned().await?;
        Ok([framework_permit, principal_permit])
    }
}

/// One semaphore per name, each with the same number of permits.
#[derive(Debug)]
struct Semaphores {
    permits: usize,
    by_name: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Semaphores {
    fn new(permits: usize) -> Self {
        Semaphores { permits, by_name: Mutex::default() }
    }

    fn get(&self, name: &str) -> Arc<Semaphore> {
        let mut by_name = self.by_name.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop the semaphores that are neither held nor awaited.
        by_name.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        let semaphore = by_name.entry(name.to_owned());
        Arc::clone(semaphore.or_insert_with(|| Arc::new(Semaphore::new(self.permits))))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A framework whose checks never end must not use up the permits of other frameworks.
    #[tokio::test]
    async fn framework_with_endless_checks_delays_only_itself() {
        let permits = FrameworkPermits::new(2);
        let (slow, other) = (FrameworkId::from("slow"), FrameworkId::from("other"));
        let try_acquire = async |framework| {
            tokio::time::timeout(Duration::from_millis(20), permits.acquire(framework, "")).await
        };
        let held = [permits.acquire(&slow, "").await, permits.acquire(&slow, "").await];
        try_acquire(&slow).await.expect_err("no permit should be free");
        let other_permit =
            try_acquire(&other).await.expect("another framework should get a permit").unwrap();
        drop(held);
        let slow_permit =
            try_acquire(&slow).await.expect("the permits should be released").unwrap();
        drop((other_permit, slow_permit));
        let _last = permits.acquire(&other, "").await;
        assert_eq!(permits.frameworks.by_name.lock().unwrap().len(), 1);
    }

    #[tokio::test]
    async fn principal_with_many_frameworks_delays_only_itself() {
        let permits = FrameworkPermits::new(1);
        let [a, b, c, d] = ["a", "b", "c", "d"].map(FrameworkId::from);
        let _held = [permits.acquire(&a, "many").await, permits.acquire(&b, "many").await];
        let timeout = Duration::from_millis(20);
        let third = tokio::time::timeout(timeout, permits.acquire(&c, "many")).await;
        assert!(third.is_err(), "the principal has no permit left");
        let other = tokio::time::timeout(timeout, permits.acquire(&d, "other")).await;
        assert!(other.is_ok(), "another principal has its own permits");
    }
}
