//! Tracks shared memory that outlives the container that allocated it.
//!
//! A task can pass a memfd to another task and exit. The pages stay charged to its removed cgroup,
//! so they count towards no limit, and the OOM killer does not attribute them to the task that
//! holds them. The holder cannot be found reliably: the descriptor may be waiting in a socket. So
//! all containers of the same tenant count as possible holders. A tenant is a principal with a
//! top-level role here, so that one team cannot get the apps of another team killed first.

use std::collections::{HashMap, HashSet};
use std::mem::take;

use mezzo_agent_container::Tenant;
use mezzo_types::ContainerId;

/// Bytes of shared memory that a tenant's ended containers may leave allocated before its running
/// containers become the first victims of the OOM killer. The limit is not zero, because ordinary
/// tasks leave small files in a tmpfs.
const LEFTOVER_BYTES_MAX: u64 = 64 << 20;

/// The containers of each tenant, and the memory that its ended containers have left. `C` is the
/// handle of a container.
#[derive(Debug)]
pub(super) struct LeftoverMemory<C> {
    by_tenant: HashMap<Tenant, Account<C>>,
}

#[derive(Debug)]
struct Account<C> {
    containers: HashSet<ContainerId>,
    /// The tenant's containers that are not yet marked as first victims of the OOM killer.
    /// [`LeftoverMemory::take_suspects`] returns and removes them.
    unmarked: HashMap<ContainerId, C>,
    /// Bytes of shared memory that the tenant's ended containers have left behind. This is an upper
    /// bound, because the kernel does not report when the memory is freed.
    bytes: u64,
}

impl<C> Default for LeftoverMemory<C> {
    fn default() -> Self {
        LeftoverMemory { by_tenant: HashMap::new() }
    }
}

impl<C> LeftoverMemory<C> {
    pub(super) fn add(&mut self, tenant: &Tenant, id: &ContainerId, handle: C) {
        let empty_account =
            || Account { containers: HashSet::new(), unmarked: HashMap::new(), bytes: 0 };
        let account = self.by_tenant.entry(tenant.top_level()).or_insert_with(empty_account);
        account.containers.insert(id.clone());
        account.unmarked.insert(id.clone(), handle);
    }

    /// Removes an ended container that left `bytes` of shared memory behind, and charges them to
    /// its tenant. A repeated call changes nothing.
    pub(super) fn remove(&mut self, tenant: &Tenant, id: &ContainerId, bytes: u64) {
        let Some(account) = self.by_tenant.get_mut(&tenant.top_level()) else { return };
        if account.containers.remove(id) {
            account.unmarked.remove(id);
            account.bytes = account.bytes.saturating_add(bytes);
        }
        // Forget the tenant when its last container is gone, because no process of the tenant is
        // left that could keep the shared memory alive.
        if account.containers.is_empty() {
            self.by_tenant.remove(&tenant.top_level());
        }
    }

    /// Lowers the tenant's leftover memory to `bytes`, after a measurement has shown that the rest
    /// was freed.
    pub(super) fn cap(&mut self, tenant: &Tenant, bytes: u64) {
        if let Some(account) = self.by_tenant.get_mut(&tenant.top_level()) {
            account.bytes = account.bytes.min(bytes);
        }
    }

    pub(super) fn is_over_limit(&self, tenant: &Tenant) -> bool {
        self.by_tenant
            .get(&tenant.top_level())
            .is_some_and(|account| account.bytes > LEFTOVER_BYTES_MAX)
    }

    /// Returns the tenant's containers, any of which may be keeping the shared memory of ended
    /// containers alive. Returns each container only once, so that the caller raises its OOM score
    /// only once.
    pub(super) fn take_suspects(&mut self, tenant: &Tenant) -> Vec<C> {
        let account = self.by_tenant.get_mut(&tenant.top_level());
        account
            .map(|account| take(&mut account.unmarked).into_values().collect())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(role: &str) -> Tenant {
        Tenant { principal: "marathon".to_owned(), role: role.to_owned() }
    }

    fn with_holder() -> LeftoverMemory<&'static str> {
        let mut leftovers = LeftoverMemory::default();
        leftovers.add(&tenant("shop"), &"holder".into(), "holder");
        leftovers.add(&tenant("bank"), &"bystander".into(), "bystander");
        leftovers
    }

    fn end_donor(leftovers: &mut LeftoverMemory<&'static str>, bytes: u64) {
        leftovers.add(&tenant("shop/x"), &"donor".into(), "donor");
        leftovers.remove(&tenant("shop/x"), &"donor".into(), bytes);
    }

    #[test]
    fn small_leftovers_add_up_for_their_tenant() {
        let mut leftovers = with_holder();
        for _ in 0..64 {
            end_donor(&mut leftovers, 1 << 20);
        }
        leftovers.remove(&tenant("shop/x"), &"donor".into(), 1 << 20);
        assert!(!leftovers.is_over_limit(&tenant("shop")), "a repeated removal must not count");

        end_donor(&mut leftovers, 1);
        assert!(
            leftovers.is_over_limit(&tenant("shop")) && !leftovers.is_over_limit(&tenant("bank"))
        );
        assert_eq!(leftovers.take_suspects(&tenant("shop")), ["holder"]);
        assert_eq!(leftovers.take_suspects(&tenant("shop")), [""; 0]);
    }

    #[test]
    fn forgets_leftovers_that_were_freed_or_have_no_holder() {
        let mut leftovers = with_holder();
        end_donor(&mut leftovers, 1 << 30);
        leftovers.cap(&tenant("shop"), 1 << 20);
        assert!(!leftovers.is_over_limit(&tenant("shop")));

        end_donor(&mut leftovers, 1 << 30);
        leftovers.remove(&tenant("shop"), &"holder".into(), 0);
        assert!(!leftovers.is_over_limit(&tenant("shop")));
        assert_eq!(leftovers.by_tenant.len(), 1);
    }
}
