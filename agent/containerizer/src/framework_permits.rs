//! Concurrency limits per framework and per principal, for example for checks.

use mezzo_permits::Permits;
use mezzo_types::{FrameworkId, Principal};
use tokio::sync::OwnedSemaphorePermit;

/// Number of frameworks of one principal that can use all their permits at the same time.
const FRAMEWORKS_PER_PRINCIPAL: usize = 2;

/// Limits concurrent operations, such as launches or checks, per framework and per principal. Each operation needs a
/// permit from the semaphores of both. So a busy framework cannot take the permits of other frameworks, and a principal
/// cannot get unlimited permits by registering many frameworks.
#[derive(Debug)]
pub(crate) struct FrameworkPermits {
    frameworks: Permits<FrameworkId>,
    principals: Permits<Option<Principal>>,
}

impl FrameworkPermits {
    pub(crate) fn new(per_framework: usize) -> Self {
        FrameworkPermits {
            frameworks: Permits::new(per_framework),
            principals: Permits::new(FRAMEWORKS_PER_PRINCIPAL * per_framework),
        }
    }

    /// Waits for a permit of the framework, and then for a permit of its principal. All frameworks without a principal
    /// count as the empty principal. Cancel-safe.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
        principal: &str,
    ) -> [OwnedSemaphorePermit; 2] {
        let framework_permit = self.frameworks.acquire(framework.clone(), 1).await;
        [framework_permit, self.principals.acquire(Principal::non_empty(principal), 1).await]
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
        let _other = try_acquire(&other).await.expect("another framework should get a permit");
        drop(held);
        let _slow = try_acquire(&slow).await.expect("the permits should be released");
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
