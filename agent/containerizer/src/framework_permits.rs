//! Concurrency limits per role of a framework and per principal, for example for checks.

use mezzo_agent_container::Tenant;
use mezzo_permits::{NestedPermit, NestedPermits};
use mezzo_types::FrameworkId;

/// Number of roles of one principal that can use all their permits at the same time.
const ROLES_PER_PRINCIPAL: usize = 2;

/// Limits concurrent operations, such as launches or checks, per top-level role of a framework and
/// per principal. So a busy team cannot take the permits of the other teams that use its framework,
/// and a principal cannot get unlimited permits by using many frameworks or roles.
#[derive(Debug)]
pub(crate) struct FrameworkPermits(NestedPermits<String, (FrameworkId, String)>);

impl FrameworkPermits {
    pub(crate) fn new(per_role: usize) -> Self {
        FrameworkPermits(NestedPermits::new(ROLES_PER_PRINCIPAL * per_role, per_role))
    }

    /// Waits for a permit of the framework's role, and then for a permit of its principal.
    /// Cancel-safe.
    pub(crate) async fn acquire(&self, framework: &FrameworkId, tenant: &Tenant) -> NestedPermit {
        let Tenant { principal, role } = tenant.top_level();
        self.0.acquire(principal, (framework.clone(), role)).await
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn try_acquire(
        permits: &FrameworkPermits,
        [principal, framework, role]: [&str; 3],
    ) -> Option<NestedPermit> {
        let tenant = Tenant { principal: principal.to_owned(), role: role.to_owned() };
        permits.acquire(&framework.into(), &tenant).now_or_never()
    }

    #[test]
    fn framework_with_endless_checks_delays_only_itself() {
        let permits = FrameworkPermits::new(1);
        let held = try_acquire(&permits, ["", "slow", "*"]).unwrap();
        assert!(try_acquire(&permits, ["", "slow", "*"]).is_none());
        assert!(try_acquire(&permits, ["", "other", "*"]).is_some());
        drop(held);
        assert!(try_acquire(&permits, ["", "slow", "*"]).is_some());
    }

    #[test]
    fn role_with_endless_checks_delays_only_itself_and_its_sub_roles() {
        let permits = FrameworkPermits::new(1);
        let _held = try_acquire(&permits, ["marathon", "apps", "shop"]).unwrap();
        assert!(try_acquire(&permits, ["marathon", "apps", "shop/more"]).is_none());
        assert!(try_acquire(&permits, ["marathon", "apps", "bank"]).is_some());
    }

    #[test]
    fn principal_with_many_frameworks_or_roles_delays_only_itself() {
        let permits = FrameworkPermits::new(1);
        let _first = try_acquire(&permits, ["many", "a", "x"]).unwrap();
        let _second = try_acquire(&permits, ["many", "a", "y"]).unwrap();
        assert!(try_acquire(&permits, ["many", "a", "z"]).is_none());
        assert!(try_acquire(&permits, ["many", "b", "x"]).is_none());
        assert!(try_acquire(&permits, ["other", "c", "x"]).is_some());
    }
}
