//! Quota limits and guarantees of roles.

mod hierarchy;
mod reservations;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_allocator::Quota;
use mezzo_proto::storage::v1::PutQuotas;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::quota::{QuotaConfig, QuotaRequest};
use mezzo_types::{
    AgentId, Now, OfferId, Quantities, ResourceName, Scalar, is_same_or_subrole, is_strict_subrole,
    top_level_role,
};
use prost::Message;

use self::hierarchy::NestedSums;
use crate::effect::ViewChange;
use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, conflict, invalid, too_large};
use crate::registry::is_no_quota;
use crate::validation;

/// Maximum number of roles with a quota. The limit exists because each update copies all quotas.
const QUOTAS_MAX: usize = 10_000;

/// Maximum encoded size of all quotas.
const QUOTAS_BYTES_MAX: usize = 4 << 20;

/// Maximum number of different resource names in the guarantees of all quotas. The allocator sums
/// the guarantees by name in a sorted list, which gets slow with many names.
const GUARANTEED_NAMES_MAX: usize = 1000;

/// Maximum number of resources, tasks, executors, frameworks and offers that one UPDATE_QUOTA
/// scans. The master repeats the whole scan for each role in the call. The limit allows about 300
/// roles in a cluster with 1000 agents and 10,000 tasks.
///
/// A call with a single role is always allowed.
const WORK_MAX: usize = 5_000_000;

/// Quotas by role. Roles without a quota have no entry.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    by_role: BTreeMap<String, QuotaConfig>,
}

impl Quotas {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_role.is_empty()
    }

    /// Returns all quotas as they would be after an update. `changed` must list each role at most
    /// once.
    fn after_update<'a>(&'a self, changed: &'a [QuotaConfig]) -> Vec<&'a QuotaConfig> {
        let roles = BTreeSet::from_iter(changed.iter().map(|quota| quota.role.as_str()));
        let kept = self.by_role.values().filter(|quota| !roles.contains(quota.role.as_str()));
        kept.chain(changed.iter().filter(|quota| !is_no_quota(quota))).collect()
    }

    /// Checks that all quotas together stay within their size limits after an update. A size that
    /// already exceeds its limit is accepted as long as it does not grow.
    fn check_size_limits(&self, changed: &[QuotaConfig]) -> Result<(), Refusal> {
        let before = sizes(&self.after_update(&[]));
        let after = sizes(&self.after_update(changed));
        let limits = [
            ("roles", QUOTAS_MAX),
            ("bytes", QUOTAS_BYTES_MAX),
            ("different guaranteed resources", GUARANTEED_NAMES_MAX),
        ];
        for (((unit, limit), before), after) in limits.into_iter().zip(before).zip(after) {
            if after > limit.max(before) {
                return Err(invalid!(
                    "after this update all quotas together would have {after} {unit}, but the \
                     limit is {limit}: remove unused quotas"
                ));
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn by_role(&self) -> &BTreeMap<String, QuotaConfig> {
        &self.by_role
    }
}

impl Master {
    /// Handles UPDATE_QUOTA by the rules of Mesos 1.11 (`src/master/quota_handler.cpp`).
    pub(crate) fn update_quotas(
        &mut self,
        now: Now,
        mut quotas: Vec<QuotaConfig>,
        force: bool,
    ) -> Outcome {
        for quota in &mut quotas {
            validation::quota_config(quota)?;
            // Store no default value, so that equal quotas have equal records.
            quota.preemptible.take_if(|preemptible| !*preemptible);
        }

        // If the call lists a role several times, keep only its last quota. Applying the earlier
        // quotas would be wasted work, and each costs a scan of all tasks and offers.
        let mut seen = BTreeSet::new();
        quotas.reverse();
        quotas.retain(|quota| seen.insert(quota.role.clone()));
        quotas.reverse();

        self.check_quota_work(quotas.len())?;
        self.quotas.check_size_limits(&quotas)?;
        self.check_quota_hierarchy(&quotas)?;
        if !force {
            for quota in &quotas {
                self.check_consumption(quota)?;
            }
            // As in Mesos, insufficient capacity is HTTP 409 for SET_QUOTA, but 400 for
            // UPDATE_QUOTA.
            self.check_capacity(&quotas).map_err(|error| invalid!("quota_configs: {error}"))?;
        }

        Ok(self.put_quotas(now, quotas))
    }

    /// Handles SET_QUOTA. The role must not have a quota yet.
    pub(crate) fn set_quota(&mut self, now: Now, request: QuotaRequest) -> Outcome {
        let quota = validation::quota_request(&request)?;
        if self.quotas.by_role.contains_key(&quota.role) {
            return Err(invalid!(
                "role '{}' has a quota already: change it with UPDATE_QUOTA, or remove it first",
                quota.role
            ));
        }

        self.quotas.check_size_limits(std::slice::from_ref(&quota))?;
        self.check_quota_hierarchy(std::slice::from_ref(&quota))?;
        if !request.force.unwrap_or(false) {
            self.check_capacity(std::slice::from_ref(&quota))?;
        }

        Ok(self.put_quotas(now, vec![quota]))
    }

    /// Handles REMOVE_QUOTA.
    pub(crate) fn remove_quota(&mut self, now: Now, role: &str) -> Outcome {
        mezzo_types::validate_role(role)
            .map_err(|error| invalid!("remove_quota.role '{role}' is invalid: {error}"))?;
        if !self.quotas.by_role.contains_key(role) {
            return Err(invalid!(
                "role '{role}' has no quota to remove: GET_QUOTA lists the roles with a quota"
            ));
        }
        let empty = QuotaConfig { role: role.to_owned(), ..QuotaConfig::default() };
        Ok(self.put_quotas(now, vec![empty]))
    }

    /// Checks the `changed` quotas against those of their ancestors and sub-roles. `force` does not
    /// skip this check.
    fn check_quota_hierarchy(&self, changed: &[QuotaConfig]) -> Result<(), Refusal> {
        hierarchy::check(&self.quotas.after_update(changed)).map_err(Refusal::invalid)
    }

    /// Checks that changing the quotas of `roles` roles in one call would not block the master for
    /// too long: each role costs a scan of the whole cluster. A single role is always allowed.
    fn check_quota_work(&self, roles: usize) -> Result<(), Refusal> {
        let on_agents: usize = self
            .agents
            .iter()
            .map(|agent| {
                agent.total().iter().count() + agent.tasks().len() + agent.executors().len()
            })
            .sum();
        let scanned = on_agents + self.frameworks.iter().count() + self.offers.iter().count();

        let limit = (WORK_MAX / scanned.max(1)).max(1);
        if roles <= limit {
            return Ok(());
        }

        Err(too_large!(
            "quota_configs names {roles} roles: in a cluster of this size, one call may name at most \
             {limit}; use several calls"
        ))
    }

    /// Rejects a limit below the role's consumption. Enforcing it would require killing tasks,
    /// which quotas never do.
    fn check_consumption(&self, quota: &QuotaConfig) -> Result<(), Refusal> {
        if quota.limits.is_empty() {
            return Ok(());
        }

        let consumed = self.quota_consumption(&quota.role);
        for (name, limit) in &allocator_quota(quota).limits {
            let consumed = consumed.get(name);
            if consumed > *limit {
                return Err(invalid!(
                    "quota_configs: role '{}' consumes {name}:{consumed} already, more than its limit \
                     {name}:{limit}: use 'force' to set the quota anyway",
                    quota.role
                ));
            }
        }
        Ok(())
    }

    /// Returns the reservations of the role's subtree, used or not, plus the unreserved resources
    /// that its tasks and executors use. Offers do not count. Scans all tasks and agents, which is
    /// acceptable for rare operator calls.
    fn quota_consumption(&self, role: &str) -> Quantities {
        let mut consumed = Quantities::new();
        let is_reachable = |agent: &&crate::agents::Agent| !agent.is_unreachable();
        for agent in self.agents.iter().filter(is_reachable) {
            let reserved = agent.total().filter(|resource| {
                let holder = resource.reservation_role();
                !resource.revocable && holder.is_some_and(|holder| is_same_or_subrole(holder, role))
            });
            consumed.add_all(&reserved.quantities());
            let executors = agent.executors().values();
            for executor in executors.filter(|executor| is_same_or_subrole(&executor.role, role)) {
                consumed.add_all(&executor.resources.unreserved().non_revocable().quantities());
            }
        }

        for framework in self.frameworks.iter() {
            let holding = framework.tasks().iter().filter(|task| task.holds_resources);
            for task in holding.filter(|task| is_same_or_subrole(&task.role, role)) {
                consumed.add_all(&task.resources.unreserved().non_revocable().quantities());
            }
        }
        consumed
    }

    /// Checks that the sum of all guarantees, with the `changed` quotas applied, fits into the
    /// cluster's capacity.
    fn check_capacity(&self, changed: &[QuotaConfig]) -> Result<(), Refusal> {
        let guaranteed = NestedSums::of_guarantees(&self.quotas.after_update(changed)).total();
        let mut capacity = Quantities::new();
        // Disconnected agents count towards the cluster's capacity; unreachable agents do not.
        for agent in self.agents.iter().filter(|a| !a.is_unreachable()) {
            capacity.add_all(&agent.total().non_revocable().quantities());
        }

        for (name, amount) in guaranteed.iter() {
            if amount > capacity.get(name) {
                return Err(conflict!(
                    "the quota guarantees of all roles add up to {name}:{amount}, but the cluster \
                     has only {name}:{}: use 'force' to set the quota anyway",
                    capacity.get(name)
                ));
            }
        }
        Ok(())
    }

    fn put_quotas(&mut self, now: Now, quotas: Vec<QuotaConfig>) -> mezzo_types::Position {
        let put = PutQuotas { quotas: quotas.clone() };
        let position = self.output.persist(CommandKind::PutQuotas(put));
        self.adopt_quotas(now, quotas.clone());
        for quota in &quotas {
            self.rescind_for_quota(now, quota);
        }
        position
    }

    /// Stores validated quotas and passes them to the allocator. Followers call this too, so that a
    /// follower already knows each role's quota consumption when it becomes the leader.
    pub(crate) fn adopt_quotas(&mut self, now: Now, quotas: Vec<QuotaConfig>) {
        if self.quotas.by_role.is_empty() {
            for id in self.agents.recovered().clone() {
                self.charge_recovered_agent(&id);
            }
        }

        for quota in quotas {
            self.allocator.set_quota(now, &quota.role, allocator_quota(&quota));
            if is_no_quota(&quota) {
                self.quotas.by_role.remove(&quota.role);
            } else {
                self.quotas.by_role.insert(quota.role.clone(), quota);
            }
        }

        self.output.view(ViewChange::Quotas(self.quotas.by_role.clone()));
    }

    /// After a quota change, rescinds the role's offers that exceed its new limit, and other roles'
    /// offers whose resources are needed for its new guarantee. As in Mesos, this may rescind more
    /// offers than necessary. That is harmless, because the resources are offered again
    /// immediately.
    fn rescind_for_quota(&mut self, now: Now, quota: &QuotaConfig) {
        let Quota { guarantees, limits, .. } = allocator_quota(quota);
        let within = |role: &str| role == quota.role || is_strict_subrole(role, &quota.role);
        let mut offered_to_role = Quantities::new();
        let mut role_offers: Vec<OfferId> = Vec::new();
        let mut others: Vec<(OfferId, Quantities)> = Vec::new();
        for (id, offer) in self.offers.iter() {
            let unreserved = offer.resources.unreserved().non_revocable().quantities();
            if within(&offer.role) {
                offered_to_role.add_all(&unreserved);
                role_offers.push(id.clone());
            } else {
                others.push((id.clone(), unreserved));
            }
        }

        let mut allocated = self.quota_consumption(&quota.role);
        allocated.add_all(&offered_to_role);
        if limits.iter().any(|(name, limit)| allocated.get(name) > *limit) {
            for offer in role_offers {
                self.rescind_offer(now, &offer);
            }
        }

        // Offers to related roles go first, because they also take up the room below the ancestors'
        // limits.
        let is_related = |offer: &crate::offers::Offer| {
            top_level_role(&offer.role) == top_level_role(&quota.role)
        };
        others.sort_by_cached_key(|(id, _)| !self.offers.get(id).is_some_and(is_related));
        for (offer, unreserved) in others {
            if allocated.contains(&guarantees) {
                break;
            }
            allocated.add_all(&unreserved);
            self.rescind_offer(now, &offer);
        }
    }

    /// Counts the reservations and tasks that the registry lists for an agent towards quotas, until
    /// the agent reregisters after a failover.
    pub(crate) fn charge_recovered_agent(&mut self, id: &AgentId) {
        let Some(agent) = self.agents.get(id) else { return };
        self.allocator.await_agent(id, agent.total().clone());
        for (framework, task) in agent.tasks() {
            let task = self.frameworks.task(framework, task);
            let Some(task) = task.filter(|task| task.holds_resources) else { continue };
            self.allocator.charge_awaited(id, &task.role, &task.resources);
        }
    }
}

/// Returns the number of quotas, their encoded size, and the number of different resources that
/// they guarantee.
fn sizes(quotas: &[&QuotaConfig]) -> [usize; 3] {
    let bytes = quotas.iter().map(|quota| quota.encoded_len()).sum();
    let names = BTreeSet::from_iter(quotas.iter().flat_map(|quota| quota.guarantees.keys()));
    [quotas.len(), bytes, names.len()]
}

/// Converts a quota for the allocator. Validation has already rejected invalid amounts.
fn allocator_quota(quota: &QuotaConfig) -> Quota {
    let amount = |(name, scalar): (&String, &mezzo_proto::v1::value::Scalar)| {
        let amount = Scalar::from_f64(scalar.value).unwrap_or(Scalar::MAX);
        (ResourceName::from(name.as_str()), amount)
    };
    Quota {
        guarantees: quota.guarantees.iter().map(amount).collect(),
        limits: quota.limits.iter().map(amount).collect(),
        preemptible: quota.preemptible(),
    }
}
