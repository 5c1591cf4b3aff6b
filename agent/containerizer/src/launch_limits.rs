//! Limits on concurrent launches.

mod fetch_slots;

use mezzo_agent_container::Tenant;
use mezzo_types::FrameworkId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::framework_permits::FrameworkPermits;

pub(crate) use fetch_slots::FetchSlots;

/// Maximum number of launches that create directories and cgroups at the same time. More would not
/// be faster, because the kernel does most of that work under one lock. Launches with volumes have
/// this limit per role of a framework instead, and twice the limit per principal. Further tasks
/// wait in `TASK_STAGING`, and roles take turns.
const LAUNCHES_AT_ONCE: usize = 8;

/// Limits on concurrent launches.
#[derive(Debug)]
pub(crate) struct LaunchLimits {
    total: Semaphore,
    /// Limits how many launches of each role and principal may hold or wait for a permit of the
    /// `total` semaphore. Otherwise a thousand launches of one team would delay all other teams.
    per_framework: FrameworkPermits,
    pub(crate) fetches: FetchSlots,
}

impl Default for LaunchLimits {
    fn default() -> Self {
        LaunchLimits {
            total: Semaphore::new(LAUNCHES_AT_ONCE),
            per_framework: FrameworkPermits::new(LAUNCHES_AT_ONCE),
            fetches: FetchSlots::default(),
        }
    }
}

impl LaunchLimits {
    /// Waits for the permits that a launch needs for a blocking step.
    ///
    /// A launch with volumes takes no permit of the `total` semaphore. Such a launch looks up paths
    /// and changes owners in directories that running tasks can keep locked for hours, which must
    /// not delay other principals.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
        tenant: &Tenant,
        has_volumes: bool,
    ) -> ([OwnedSemaphorePermit; 2], Option<SemaphorePermit<'_>>) {
        // Acquiring cannot fail, because the semaphores are never closed.
        let framework_permits = self.per_framework.acquire(framework, tenant).await;
        (framework_permits, if has_volumes { None } else { self.total.acquire().await.ok() })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn launches_with_volumes_delay_only_their_framework() {
        let limits = LaunchLimits::default();
        let blocked = FrameworkId::from("blocked");
        let other = FrameworkId::from("other");
        let tenant = Tenant::default();
        let acquire = || limits.acquire(&blocked, &tenant, true).now_or_never();
        let held = Vec::from_iter((0..=LAUNCHES_AT_ONCE).map_while(|_| acquire()));
        assert_eq!(held.len(), LAUNCHES_AT_ONCE);
        assert!(limits.acquire(&other, &tenant, false).now_or_never().is_some());
    }
}
