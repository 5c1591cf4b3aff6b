//! Corrects the stream of masters that were restored from a backup, without I/O.
//!
//! The backup lacks newer tasks and names, and lists addresses that other roles may have by now.
//! For a machine that has not reported its tasks yet, the agent therefore believes only its own
//! entries. Afterwards, a kept backend stays while its address or its host port belongs to the
//! same role.
//!
//! - The subnet of an agent that is newer than the backup stays until that agent is removed.
//! - A backend that the masters do not list gives way to the listed backends after 10 minutes.
//! - An alias, a name within a segment or a VIP stays until a definition has that name, or its
//!   tasks have ended.
//! - The policy `own-role` stays until an operator sets it again. A return to `all-roles` needs
//!   that step first.
//!
//! A machine that joins or reboots after the restore knows only the names and the policy of the
//! masters.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{swap, take};
use std::time::Duration;

use mezzo_agent_network::RoleUpdate;
use mezzo_proto::internal::v1::{Backend, RoleAddresses, StableAddress, WatchResponse};
use mezzo_types::REPORTED_SUBNETS;

use super::kept_address::{KeptAddress, Place, hosts};
use super::reported_machines::ReportedMachines;
use super::restore::Restore;

/// Time in which agents return and schedulers find their tasks; the masters' default of
/// `--agent-reregister-timeout`.
pub(super) const RETURN_TIME: Duration = Duration::from_secs(600);

type RoleSets = BTreeMap<String, BTreeSet<u32>>;

/// The state of one stream.
#[derive(Debug)]
pub(super) struct Recovery {
    revision: Option<u64>,
    machines: ReportedMachines,
    kept: BTreeMap<u32, KeptAddress>,
    has_unsaved_change: bool,
    /// The addresses that the filters admitted when the stream began.
    own_roles: RoleSets,
    /// The roles that the stream follows whether or not a filter needs them.
    extra_roles: BTreeSet<String>,
    /// The roles that the filters needed at the last response.
    filter_roles: BTreeSet<String>,
    listed_roles: RoleSets,
    listed: BTreeMap<u32, StableAddress>,
    is_synced: bool,
    has_passed_snapshot: bool,
}

impl Recovery {
    /// `own_roles` are the present contents of the filters.
    pub(super) fn new(restore: Restore, own_roles: Vec<RoleUpdate>) -> Self {
        let Restore { revision, reported, kept, .. } = restore;
        let roles = kept.values().flat_map(KeptAddress::roles).cloned();
        let own_roles = own_roles.into_iter().map(|RoleUpdate { role, added, .. }| {
            (role, added.into_iter().map(u32::from).collect())
        });
        Self {
            revision,
            machines: ReportedMachines::new(reported),
            extra_roles: roles.chain([REPORTED_SUBNETS.to_owned()]).collect(),
            kept,
            has_unsaved_change: false,
            own_roles: own_roles.collect(),
            filter_roles: BTreeSet::new(),
            listed_roles: RoleSets::new(),
            listed: BTreeMap::new(),
            is_synced: false,
            has_passed_snapshot: false,
        }
    }

    /// Returns the roles to add to each request of the stream.
    pub(super) fn extra_roles(&self) -> &BTreeSet<String> {
        &self.extra_roles
    }

    /// Rewrites the roles and the addresses of a response. `filter_roles` are the roles that the
    /// filters need now. `is_overdue` is true after [`RETURN_TIME`].
    pub(super) fn correct(
        &mut self,
        response: &mut WatchResponse,
        filter_roles: &BTreeSet<String>,
        is_overdue: bool,
    ) {
        self.is_synced |= response.synced;
        let is_overdue = is_overdue && self.is_synced;
        let affects_all = self.machines.apply(response, is_overdue);
        self.has_unsaved_change |= affects_all;

        response.roles = self.correct_roles(take(&mut response.roles), filter_roles, affects_all);

        let mut changed = BTreeSet::new();
        for address in take(&mut response.removed_addresses) {
            self.listed.remove(&address);
            changed.insert(address);
        }
        for mut entry in take(&mut response.addresses) {
            entry.names.append(&mut entry.udp_names);
            changed.insert(entry.address);
            self.listed.insert(entry.address, entry);
        }
        // Until then, the maps keep all their entries.
        if !self.is_synced || !self.machines.is_network_on() {
            return;
        }

        if affects_all || !self.has_passed_snapshot {
            self.has_passed_snapshot = true;
            changed.extend(self.listed.keys().chain(self.kept.keys()));
        }
        self.review_kept(&mut changed, is_overdue);
        for address in changed {
            match self.merged(address) {
                Some(entry) => response.addresses.push(entry),
                None => response.removed_addresses.push(address),
            }
        }
    }

    /// Returns the record, if it may have changed since the last call.
    pub(super) fn take_record(&mut self) -> Option<Restore> {
        take(&mut self.has_unsaved_change).then(|| Restore {
            revision: self.revision,
            is_recovering: !self.kept.is_empty() || !self.machines.covers_all(),
            reported: self.machines.subnets().clone(),
            kept: self.kept.clone(),
        })
    }

    fn correct_roles(
        &mut self,
        updates: Vec<RoleAddresses>,
        filter_roles: &BTreeSet<String>,
        affects_all: bool,
    ) -> Vec<RoleAddresses> {
        // The master sends the full list of a role only once, perhaps before a filter needs it.
        let mut replaced = filter_roles - &self.filter_roles;
        self.filter_roles.clone_from(filter_roles);

        let mut corrected = Vec::new();
        for mut update in updates {
            if update.replace {
                self.listed_roles.insert(update.role.clone(), update.added.into_iter().collect());
                replaced.insert(update.role);
            } else if let Some(listed) = self.listed_roles.get_mut(&update.role) {
                for address in &update.removed {
                    listed.remove(address);
                }
                listed.extend(&update.added);

                update.added.retain(|address| self.machines.covers(*address));
                update.removed.retain(|address| self.machines.covers(*address));
                corrected.push(update);
            }
        }
        self.listed_roles
            .retain(|role, _| filter_roles.contains(role) || self.extra_roles.contains(role));

        for (role, listed) in &self.listed_roles {
            if filter_roles.contains(role) && (affects_all || replaced.contains(role)) {
                let own = self.own_roles.get(role).into_iter().flatten();
                let own = own.filter(|address| !self.machines.covers(**address));
                let listed = listed.iter().filter(|address| self.machines.covers(**address));
                let added = own.chain(listed).copied().collect();
                let role = role.clone();
                corrected.push(RoleAddresses { role, replace: true, added, removed: Vec::new() });
            }
        }
        corrected
    }

    /// Drops the kept parts that the masters know better, and adds their addresses to `changed`.
    fn review_kept(&mut self, changed: &mut BTreeSet<u32>, is_overdue: bool) {
        let mut holders = BTreeMap::new();
        for entry in changed.iter().filter_map(|address| self.listed.get(address)) {
            holders.extend(entry.names.iter().map(|name| (name.as_str(), entry.address)));
        }

        let lacks = |key: &str, item: u32| {
            self.listed_roles.get(key).is_some_and(|listed| !listed.contains(&item))
        };
        let reported = self.listed_roles.get(REPORTED_SUBNETS);
        let has_ended = |key: &str, task: Place| match task {
            Place::Own(address) => self.machines.covers(address) && lacks(key, address),
            // The masters store no host ports, so each leader needs the machine's report.
            Place::HostPort { host, port } => {
                (is_overdue || reported.is_some_and(|all| all.contains(&host))) && lacks(key, port)
            }
        };

        for (&address, kept) in &mut self.kept {
            let before = kept.clone();
            kept.drop_ended(|key, task| !has_ended(key, task));
            kept.drop_moved(|name| holders.get(name).is_some_and(|holder| *holder != address));
            if let Some(listed) = self.listed.get(&address) {
                kept.drop_listed(&covered_part(listed, &self.machines), is_overdue);
            }

            if *kept != before {
                self.has_unsaved_change = true;
                changed.insert(address);
            }
        }
        self.kept.retain(|_, kept| !kept.is_empty());
    }

    fn merged(&self, address: u32) -> Option<StableAddress> {
        let mut merged = self.listed.get(&address).map(|it| covered_part(it, &self.machines));
        if let Some(kept) = self.kept.get(&address) {
            let entry =
                merged.get_or_insert_with(|| StableAddress { address, ..Default::default() });
            kept.add_to(entry, |task| self.machines.covers_place(task));
        }

        for list in merged.iter_mut().flat_map(|entry| &mut entry.ports) {
            if list.backends.is_empty() {
                swap(&mut list.backends, &mut list.unconfirmed);
            }
        }
        merged
    }
}

/// Returns an entry without the backends that the masters know only from their backup.
fn covered_part(entry: &StableAddress, machines: &ReportedMachines) -> StableAddress {
    let hosts = hosts(&entry.roles);
    let is_covered = |it: &Backend| machines.covers_place(Place::of(&hosts, it.address, it.port));

    let mut entry = entry.clone();
    for list in &mut entry.ports {
        list.backends.retain(is_covered);
        list.unconfirmed.retain(is_covered);
    }
    entry
}

#[cfg(test)]
mod tests;
