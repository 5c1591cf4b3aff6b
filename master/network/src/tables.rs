//! The indexes of an enabled network, and the order of their updates: claims, then tasks, then
//! stable addresses.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use mezzo_master_core::ViewChange;
use mezzo_master_state::{Records, Zones, delete, keys};
use mezzo_proto::storage::v1::StateRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::TaskStatus;
use mezzo_proto::v1::master::ClusterNameStatus;
use mezzo_types::AgentId;

use crate::claims::{Claim, Claims, is_stable};
use crate::cluster::TaskKey;
use crate::endpoints::Endpoints;
use crate::stable::StableAddresses;
use crate::subnets::Subnets;
use crate::{Cluster, NetworkChange, Settings};

#[derive(Debug)]
pub(crate) struct Tables {
    pub(crate) settings: Settings,
    pub(crate) subnets: Subnets,
    pub(crate) claims: Claims,
    pub(crate) endpoints: Endpoints,
    pub(crate) stable: StableAddresses,
    /// The keys of the published names to read again.
    stale_records: BTreeSet<String>,
    stale_names: BTreeSet<String>,
    /// The names whose addresses a leader must assign or release.
    unsettled_names: BTreeSet<String>,
    /// The keys of the records that the settings no longer allow, until a leader deletes them.
    obsolete: BTreeSet<String>,
    have_frameworks_changed: bool,
}

impl Tables {
    pub(crate) fn load(
        records: &Records,
        settings: Settings,
        changes: &mut Vec<NetworkChange>,
    ) -> Self {
        let mut obsolete = BTreeSet::new();
        let subnets = Subnets::load(records, settings.range(), &mut obsolete, changes);
        let stable = StableAddresses::load(records, &settings, &mut obsolete, changes);

        Self {
            stale_records: records.scan(keys::NAMES, "").map(|record| record.key.clone()).collect(),
            stale_names: stable.names().cloned().collect(),
            unsettled_names: BTreeSet::new(),
            claims: Claims::default(),
            endpoints: Endpoints::load(records, changes),
            settings,
            subnets,
            stable,
            obsolete,
            have_frameworks_changed: false,
        }
    }

    /// Indexes a record of the leader, which replaces `old`. Returns the agents that this affects.
    pub(crate) fn follow(
        &mut self,
        old: Option<Value>,
        record: &StateRecord,
        changes: &mut Vec<NetworkChange>,
    ) -> Vec<AgentId> {
        let was_obsolete = self.obsolete.remove(&record.key);
        match &old {
            _ if was_obsolete => {}
            Some(Value::Subnet(old)) => self.subnets.unindex(old),
            Some(Value::StableAddress(old)) => self.stable.unindex(old, changes),
            Some(Value::TaskAddress(old)) => self.endpoints.remove_record(old, changes),
            _ => {}
        }
        match &record.value {
            Some(Value::Subnet(new)) => self.subnets.index(new, changes),
            Some(Value::StableAddress(new)) => self.stable.index(new.clone()),
            Some(Value::TaskAddress(new)) => self.endpoints.add_record(new, changes),
            _ => {}
        }

        let mut agents = Vec::new();
        for value in old.iter().chain(&record.value) {
            match value {
                Value::Subnet(subnet) => agents.push(subnet.agent_id.as_str().into()),
                Value::StableAddress(address) => {
                    self.stale_names.insert(address.name.clone());
                }
                Value::Name(_) => {
                    self.stale_records.insert(record.key.clone());
                }
                Value::Zone(_) => self.have_frameworks_changed = true,
                _ => {}
            }
        }
        agents
    }

    /// Begins to write records, and marks the unsettled entries as stale. Returns the unsettled
    /// agents.
    pub(crate) fn lead(&mut self, records: &mut Records) -> BTreeSet<AgentId> {
        for key in take(&mut self.obsolete) {
            records.maintain(delete(key));
        }

        self.stale_names.append(&mut self.unsettled_names);
        self.stale_names.extend(self.stable.waiting().cloned());
        self.endpoints.mark_unsettled();
        self.subnets.lead(records)
    }

    /// Notes a change of a framework or a task.
    pub(crate) fn observe(&mut self, change: &ViewChange) {
        match change {
            ViewChange::Framework { .. } => self.have_frameworks_changed = true,
            ViewChange::FrameworkCompleted { id, .. } => {
                self.have_frameworks_changed = true;
                self.endpoints.mark_framework(id);
            }
            ViewChange::Task(task) => {
                let key = ((&task.framework_id).into(), (&task.task_id).into());
                self.observe_task(key, task.statuses.last());
            }
            ViewChange::TaskDelta(delta) => {
                let key = (delta.framework.clone(), delta.task.clone());
                self.observe_task(key, delta.status.as_deref());
            }
            ViewChange::TaskCompleted(framework, task) => {
                self.observe_task((framework.clone(), task.clone()), None);
            }
            _ => {}
        }
    }

    pub(crate) fn observe_task(&mut self, task: TaskKey, status: Option<&TaskStatus>) {
        if self.endpoints.concerns(&task, status) || self.claims.listing(&task).next().is_some() {
            self.endpoints.mark(task);
        }
    }

    /// Updates everything but the subnets. `stale_records` are the keys of the changed published
    /// names.
    pub(crate) fn refresh(
        &mut self,
        records: &mut Records,
        zones: &Zones,
        cluster: &dyn Cluster,
        mut stale_records: BTreeSet<String>,
        changes: &mut Vec<NetworkChange>,
    ) {
        let mut stale_names = take(&mut self.stale_names);
        stale_records.append(&mut self.stale_records);
        if take(&mut self.have_frameworks_changed) {
            stale_records.extend(self.claims.check_owners(records, zones));
        }

        for key in stale_records {
            let claims = self.claims.reload(records, zones, &key);
            stale_names.extend(stable_names(&claims));
            for task in claims.iter().flat_map(|claim| claim.tasks()) {
                self.endpoints.mark(task);
            }
        }

        let moved = self.endpoints.refresh(records, cluster, &self.subnets, &self.claims, changes);
        for key in BTreeSet::from_iter(moved.iter().flat_map(|task| self.claims.listing(task))) {
            stale_names.extend(stable_names(self.claims.of_record(key)));
        }

        if !records.is_leader() {
            stale_names = self.set_unsettled_aside(stale_names);
        }
        self.refresh_addresses(records, stale_names, changes);
    }

    /// Returns those `names` whose refresh writes no record.
    fn set_unsettled_aside(&mut self, names: BTreeSet<String>) -> BTreeSet<String> {
        let mut settled = BTreeSet::new();
        for name in names {
            if self.stable.is_settled(&name, &stable_claims(&self.claims, &name)) {
                self.unsettled_names.remove(&name);
                settled.insert(name);
            } else {
                self.unsettled_names.insert(name);
            }
        }
        settled
    }

    fn refresh_addresses(
        &mut self,
        records: &mut Records,
        mut names: BTreeSet<String>,
        changes: &mut Vec<NetworkChange>,
    ) {
        let mut has_released = false;
        for name in &names {
            let claims = stable_claims(&self.claims, name);
            if let Some(address) = self.stable.release_unclaimed(records, name, &claims) {
                changes.push(NetworkChange::Address(address, None));
                has_released = true;
            }
        }

        // A released address may make room for a waiting name.
        if has_released {
            names.extend(self.stable.waiting().cloned());
        }

        for name in &names {
            let claims = stable_claims(&self.claims, name);
            if let Some(entry) = self.stable.refresh(records, name, claims, &self.endpoints) {
                changes.push(NetworkChange::Address(entry.address, Some(entry)));
            }
        }
    }

    /// Describes a published name or alias.
    pub(crate) fn name_status(&self, name: &str) -> Option<ClusterNameStatus> {
        let canonical = &self.claims.named(name).next()?.published.name;
        let address = self.stable.get(canonical);
        Some(ClusterNameStatus {
            name: name.to_owned(),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            problem: self.stable.problem(canonical).map(ToString::to_string).unwrap_or_default(),
        })
    }
}

fn stable_names(claims: &[Arc<Claim>]) -> impl Iterator<Item = String> {
    let stable = claims.iter().filter(|claim| is_stable(&claim.published));
    stable.map(|claim| claim.published.name.clone())
}

fn stable_claims<'a>(claims: &'a Claims, name: &'a str) -> Vec<&'a Claim> {
    let asks = |claim: &&Claim| claim.published.name == name && is_stable(&claim.published);
    claims.named(name).filter(asks).collect()
}
