//! The indexes of an enabled network, and the order of their updates: claims, then tasks, then
//! stable addresses.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use mezzo_master_core::ViewChange;
use mezzo_master_state::{Records, Zones, keys};
use mezzo_proto::v1::TaskStatus;
use mezzo_proto::v1::master::ClusterNameStatus;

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
    /// True until the first refresh has read all published names.
    is_new: bool,
    have_frameworks_changed: bool,
}

impl Tables {
    pub(crate) fn load(
        records: &mut Records,
        settings: Settings,
        changes: &mut Vec<NetworkChange>,
    ) -> Self {
        Self {
            subnets: Subnets::load(records, settings.range(), changes),
            claims: Claims::default(),
            endpoints: Endpoints::load(records, changes),
            stable: StableAddresses::load(records, &settings, changes),
            settings,
            is_new: true,
            have_frameworks_changed: false,
        }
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

    fn observe_task(&mut self, task: TaskKey, status: Option<&TaskStatus>) {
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
        let mut stale_names = BTreeSet::new();
        if take(&mut self.is_new) {
            stale_records.extend(records.scan(keys::NAMES, "").map(|record| record.key.clone()));
            stale_names.extend(self.stable.names().cloned());
        }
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

        self.refresh_addresses(records, stale_names, changes);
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
