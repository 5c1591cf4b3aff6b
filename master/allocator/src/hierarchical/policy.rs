//! Applies a plugin's [`Policy`]. Only the roles and frameworks whose values have changed move in
//! the tree.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_types::{Now, Resources};

use super::HierarchicalAllocator;
use super::agents::Agent;
use super::quotas::QuotaPriority;
use super::roles::NodeId;
use crate::policy::FrameworkUsage;
use crate::{ClusterUsage, Policy, PolicyPeriod};

impl HierarchicalAllocator {
    pub(super) fn begin_policy(&mut self, now: Now, policy: Policy) {
        let until_ns = now.plus(policy.valid_for);
        self.policy_period = Some(PolicyPeriod { since_ns: now.mono_ns, until_ns });
        self.replace_policy(now, policy);
    }

    pub(super) fn expire_policy(&mut self, now: Now) {
        if self.policy_period.take_if(|period| now.reached(period.until_ns)).is_some() {
            self.replace_policy(now, Policy::default());
        }
    }

    fn replace_policy(&mut self, now: Now, policy: Policy) {
        let new = Arc::new(policy);
        let old = std::mem::replace(&mut self.tree.policy, Arc::clone(&new));

        for role in changed_keys(&old.role_weights, &new.role_weights) {
            self.tree.reweigh_role(role);
        }
        for framework in changed_keys(&old.framework_weights, &new.framework_weights) {
            self.tree.reweigh_framework(&framework.into());
        }

        for role in changed_keys(&old.role_constraints, &new.role_constraints) {
            let clients = self.tree.clients_in(role);
            let infos = clients.iter().filter_map(|client| self.tree.client_of(*client));
            for framework in Vec::from_iter(infos.map(|client| client.framework.clone())) {
                self.sync_client(&framework, role);
            }
            self.schedule_clients(now, clients);
        }
    }

    /// Returns whether the policy's constraints keep `resources` on `agent` from the client (a
    /// framework in a role). Constraints never keep a role from its reservations or its guarantee.
    pub(super) fn policy_excludes(
        &self,
        client: NodeId,
        agent: &Agent,
        resources: &Resources,
    ) -> bool {
        let Some(client) = self.tree.client_of(client) else { return false };
        let constraints = self.tree.policy.role_constraints.get(&*client.role);
        let is_owed = |role| self.quotas.quota_priority(role) == QuotaPriority::GuaranteeUnmet;
        constraints.is_some_and(|constraints| !constraints.allows(&agent.options))
            && resources.iter().all(|resource| resource.reservation_role().is_none())
            && !self.quotas.applying_to(client.quota_role).any(|(role, ..)| is_owed(role))
    }

    pub(super) fn cluster_usage(&self) -> ClusterUsage {
        let frameworks = self.tree.clients().filter_map(|node| {
            let client = self.tree.client_of(node)?;
            let state = self.frameworks.get(&client.framework);
            Some(FrameworkUsage {
                id: client.framework.clone(),
                principal: state.and_then(|state| state.options.principal.clone()),
                role: client.role.clone(),
                allocated: self.tree.held(node).into(),
                suppressed: client.preferences.is_none(),
            })
        });
        ClusterUsage { total: self.tree.cluster.total().into(), frameworks: frameworks.collect() }
    }
}

/// Returns the keys that were added, changed or removed.
fn changed_keys<'a, V: PartialEq>(
    old: &'a BTreeMap<String, V>,
    new: &'a BTreeMap<String, V>,
) -> impl Iterator<Item = &'a str> {
    let set = new.iter().filter(|(key, value)| old.get(*key) != Some(value));
    let removed = old.iter().filter(|(key, _)| !new.contains_key(*key));
    set.chain(removed).map(|(key, _)| key.as_str())
}
