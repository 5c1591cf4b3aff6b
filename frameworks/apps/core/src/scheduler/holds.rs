//! The beginning and the end of holds.
//!
//! - A failed adoption is not rolled back; the unknown tasks keep running.
//! - An app that is newer than the backup runs until a user applies and adopts it, or removes it.
//!   Only the routers that have kept their routes know its routes, and refuse those hosts and ports
//!   to other groups.
//! - Once all agents that the backup names are gone, no task can contradict it, so the apps resume.
//! - An agent that returns late with unknown tasks holds their apps again.
//! - The masters cannot wait for an agent that has joined after the backup. If that agent returns
//!   with a database that has started empty meanwhile, the adoption names both tasks, and the user
//!   kills one task.
//! - While an agent is missing, no task starts on a volume on which no task has run since the
//!   restore. `mezzo app volumes keep` ends that wait.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::Held;
use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{Selector, VolumeRecord};
use mezzo_instances::{Doubt, Hold, Recovery};
use mezzo_toolkit::AgentProfile;
use mezzo_types::{AgentId, Now};

use super::Scheduler;
use crate::chronicle::commands::Description;
use crate::cluster::Cluster;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::store::{Table, Unreadable};
use crate::stray_instance::StrayInstance;
use crate::words::counted;
use crate::workload::Workload;
use crate::{Error, Instance, Plan, RestoreError, Transition};

impl Scheduler {
    /// Returns the reasons why stored records were not used at the start.
    pub fn unreadable_records(&self) -> &[RestoreError] {
        &self.unreadable
    }

    /// Returns whether the masters were restored so recently that agents with unknown tasks may
    /// still return.
    pub fn is_recovering(&self, now: Now) -> bool {
        self.cluster.engine.search.recovery(now) != Recovery::Over
    }

    /// Returns whether tasks may run that the records lack, and that this leader has yet to find.
    /// Strays are not stored, so each leader looks for them again.
    pub fn may_have_unseen_strays(&self) -> bool {
        let Scheduler { cluster, .. } = self;
        !cluster.has_all_agents
            && (cluster.last_restore.time().is_some() || !cluster.engine.holds.is_empty())
    }

    pub fn is_held(&self, app: &PathId) -> bool {
        self.cluster.engine.holds.contains(app)
    }

    /// Returns the held apps, including the apps that have tasks but no definition.
    pub fn held(&self) -> impl Iterator<Item = Held> {
        let holds = self.cluster.engine.holds.iter();
        holds.map(|(id, hold)| Held { id: id.clone(), reason: self.describe_hold(id, hold) })
    }

    /// Returns the agents and the host ports of an app's running tasks that belong to no instance.
    pub fn strays(&self, app: &PathId) -> impl Iterator<Item = (&AgentProfile, &[u16])> + use<'_> {
        let strays = StrayInstance::all(app, &self.cluster.engine.holds).into_values();
        let locations = strays.filter_map(|stray| stray.location);
        locations.map(|location| (&location.agent, &location.ports[..]))
    }

    /// Returns the apps that a user means with the id of an app or a group. A group leaves out the
    /// apps without a definition, which cannot be adopted.
    pub fn adoptable(&self, id: &PathId) -> Vec<PathId> {
        let members = self.catalog.apps(id).map(|app| &app.id).filter(|app| self.is_held(app));
        let members = Vec::from_iter(members.cloned());
        if members.is_empty() { vec![id.clone()] } else { members }
    }

    /// Returns one sentence for each effect of [`Command::Adopt`](crate::Command::Adopt).
    pub fn plan_adoption(&self, id: &PathId) -> Result<Vec<String>, Error> {
        let hold = self.cluster.engine.holds.get(id).ok_or_else(|| Error::NotHeld(id.clone()))?;
        let app = self.catalog.app(id).ok_or_else(|| Error::Undefined(id.clone()))?;

        let definition =
            if hold.is_from_backup() && self.cluster.last_restore.time() > Some(app.version) {
                "the definition from the backup, which lacks any later changes"
            } else {
                "the stored definition"
            };
        let mut steps = vec![format!("end the hold, and use {definition}")];
        steps.extend(
            hold.unreadable().iter().map(|key| format!("delete the unreadable record '{key}'")),
        );

        if let Some(workload) = self.workloads.get(id) {
            let strays = StrayInstance::all(id, &self.cluster.engine.holds);
            let misfit = strays.iter().find_map(|(id, stray)| {
                workload.misfit(id, stray, &self.cluster.engine, &self.volumes)
            });
            if let Some(misfit) = misfit.or_else(|| workload.conflicting_volumes()) {
                return Err(Error::NotAdoptable(id.clone(), misfit));
            }
            steps.extend(workload.adoption_steps());
            steps.extend(workload.volume_doubts(&self.cluster, &self.volumes));
        }

        Ok(steps.into_iter().map(|step| format!("{id}: {step}")).collect())
    }

    pub(super) fn adopt(&mut self, id: &PathId) -> Result<(), Error> {
        self.plan_adoption(id)?;
        let app = self.catalog.app(id).ok_or_else(|| Error::Undefined(id.clone()))?.clone();

        // The stored workload may be older than the definition.
        self.workloads.define(
            &app,
            &Transition::default(),
            &mut self.round,
            &mut self.cluster,
            &mut self.volumes,
        );
        self.add_strays(id);
        self.plan_adoption(id)?;

        self.end_hold(id);
        self.workloads.change(id, |workload| {
            workload.adopt(&mut self.round, &mut self.cluster, &mut self.volumes)
        });

        if self.deployments.of(id).is_none() {
            self.begin_deployment(Plan::follow(&app, self.round.time()));
        }
        Ok(())
    }

    /// Adopts the apps of which nothing has survived the masters, given the registered `agents`.
    pub(super) fn end_holds_after_total_loss(&mut self, agents: &BTreeSet<&AgentId>) {
        let Cluster { engine, last_restore, .. } = &self.cluster;
        if engine.holds.is_empty() || !last_restore.has_lost_all_agents(agents) {
            return;
        }

        // An agent that is newer than the backup may have returned with tasks or volumes.
        let is_survivor = |instance: &Instance| {
            last_restore.is_later_than(&instance.id) && agents.contains(&instance.agent.id)
        };
        if self.workloads.iter().flat_map(Workload::instances).any(is_survivor) {
            return;
        }

        // Host paths and external volumes outlast their agents, and may be newer than the backup.
        let has_survived = |app: &App| {
            let owner = Selector::owner_of(app);
            let mut own =
                self.volumes.within(&owner).filter(|volume| volume.key().project == owner);
            app.has_unmanaged_data() || own.any(|volume| agents.contains(&volume.agent().id))
        };
        let lost = engine.holds.iter().filter_map(|(id, hold)| {
            let app = self.catalog.app(id)?;
            (hold.unreadable().is_empty() && !has_survived(app)).then(|| id.clone())
        });

        let mut notes = BTreeMap::new();
        for id in Vec::from_iter(lost) {
            if self.adopt(&id).is_ok() {
                notes.insert(id, "resumed, because all agents of the backup are gone".to_owned());
            }
        }
        Description::Apps(notes).record(None, &self.catalog, &mut self.round);
    }

    pub(super) fn discard(&mut self, id: &PathId) -> Result<(), Error> {
        if self.catalog.app(id).is_some() {
            return Err(Error::Defined(id.clone()));
        }
        if !self.is_held(id) {
            return Err(Error::UnknownApp(id.clone()));
        }
        self.kill_strays(id);
        Ok(())
    }

    /// Ends the hold of an app that a user removes.
    pub(super) fn kill_strays(&mut self, id: &PathId) {
        self.cluster.engine.kill_strays(id);
        self.end_hold(id);
    }

    /// Ends a hold on a user's request, and deletes the app's unreadable records.
    fn end_hold(&mut self, id: &PathId) {
        let hold = self.cluster.engine.end_hold(self.round.now, id).unwrap_or_default();
        for key in hold.unreadable() {
            self.round.store.discard(key);
        }
        self.volumes.store_again(id);
        self.round.store.delete(Table::Holds, id);
        self.round.changed_endpoints.insert(id.clone());
    }

    /// Holds all apps after a restore of the masters.
    pub(super) fn hold_all(&mut self) {
        let Scheduler { round, cluster, volumes, .. } = self;
        let instances = self.workloads.iter().flat_map(Workload::instances);
        let agents = (instances.map(|instance| &*instance.agent))
            .chain(volumes.within(&PathId::root()).map(VolumeRecord::agent));
        let agents = agents.map(|agent| agent.id.to_string()).collect();
        cluster.last_restore.begin(round.time(), agents, &mut round.ids, &mut round.store);
        volumes.distrust();
        for app in self.catalog.apps(&PathId::root()) {
            hold_for_backup(&app.id, round, &mut cluster.engine);
        }
        for workload in self.workloads.iter_mut() {
            workload.distrust(round, cluster, volumes);
        }

        let (operations, mut parts) = self.operations_mut();
        operations.distrust(&mut parts);
    }

    /// Holds the apps that lack a record. Fails only if the framework's id is unreadable, because
    /// all apps depend on it.
    pub(super) fn hold_unreadable(&mut self, records: Vec<Unreadable>) -> Result<(), RestoreError> {
        for record in records {
            let apps = match record.table {
                Table::Framework => return Err(record.error),
                Table::Plans => self.apps_without_their_deployment(),
                Table::Groups => self.apps_of_group(&record.key),
                _ => BTreeSet::from_iter(record.app()),
            };
            if record.table == Table::Plans && apps.is_empty() {
                self.round.store.discard(&record.key);
            }
            for app in apps {
                self.round.store.protect(&record.key);
                self.cluster.engine.hold(
                    self.round.now,
                    &app,
                    Doubt::Unreadable(record.key.clone()),
                );
            }
            self.unreadable.push(record.error);
        }

        // The instances of such an app can get requests only as part of a workload.
        let incomplete =
            self.cluster.engine.holds.iter().filter(|(_, hold)| !hold.unreadable().is_empty());
        for app in Vec::from_iter(incomplete.filter_map(|(id, _)| self.catalog.app(id))) {
            if self.workloads.get(&app.id).is_none_or(Workload::is_removed) {
                self.workloads.define(
                    app,
                    &Transition::default(),
                    &mut self.round,
                    &mut self.cluster,
                    &mut self.volumes,
                );
            }
        }
        Ok(())
    }

    /// Returns the apps that the settings in a group's record apply to. The root group has only
    /// versions.
    fn apps_of_group(&self, key: &str) -> BTreeSet<PathId> {
        let group = key.split_once(':').and_then(|(_, id)| id.parse::<PathId>().ok());
        let apps =
            group.filter(|id| !id.is_root()).into_iter().flat_map(|id| self.catalog.apps(&id));
        apps.map(|app| app.id.clone()).collect()
    }

    /// Returns the apps whose definitions have not proven themselves, although no deployment
    /// watches them.
    fn apps_without_their_deployment(&self) -> BTreeSet<PathId> {
        let unfinished = self.catalog.apps(&PathId::root()).filter(|app| {
            let stable =
                self.workloads.get(&app.id).and_then(|workload| workload.releases().stable());
            stable.is_none_or(|stable| stable.version != app.version)
        });
        let ids = unfinished.map(|app| app.id.clone());
        ids.filter(|id| self.deployments.of(id).is_none()).collect()
    }

    /// Ends the hold of an app if no reason is left. Returns whether the app is held.
    pub(super) fn review_hold(&mut self, id: &PathId) -> bool {
        if !self.is_held(id) {
            return false;
        }

        self.add_strays(id);
        let matches_tasks = match self.workloads.get(id) {
            Some(workload) => workload.matches_tasks(),
            None => self.catalog.app(id).is_none(),
        };
        if !self.cluster.engine.review_hold(self.round.now, id, matches_tasks) {
            return true;
        }

        self.round.store.delete(Table::Holds, id);
        self.round.changed_endpoints.insert(id.clone());
        self.workloads.change(id, |workload| {
            workload.resume(&mut self.round, &mut self.cluster, &mut self.volumes)
        });
        false
    }

    fn add_strays(&mut self, app: &PathId) {
        let Scheduler { round, cluster, volumes, .. } = self;
        let Some(workload) = self.workloads.get_mut(app).filter(|found| !found.is_removed()) else {
            return;
        };

        if cluster.engine.holds.strays(app).all(|(_, stray)| stray.location.is_none()) {
            return;
        }

        let mut fitting = Vec::new();
        for (id, stray) in StrayInstance::all(app, &cluster.engine.holds) {
            if workload.misfit(&id, &stray, &cluster.engine, volumes).is_none() {
                fitting.push((id, Vec::from_iter(stray.statuses.into_keys().cloned())));
            }
        }

        // A version that can read the records needs no hold.
        if !fitting.is_empty() && !cluster.has_unreadable_records(app) {
            hold_for_backup(app, round, &mut cluster.engine);
        }
        for (id, tasks) in fitting {
            workload.add_stray(&id, &tasks, round, cluster, volumes);
        }
    }

    pub(super) fn describe_hold(&self, id: &PathId, hold: &Hold) -> String {
        if let Some(key) = hold.unreadable().first() {
            return format!(
                "held, because the record '{key}' is unreadable; run the version of Mezzo that wrote it, or apply the \
                 current definition and run `mezzo app adopt`"
            );
        }

        let unconfirmed = self.workloads.get(id).map_or(0, Workload::unconfirmed);
        if self.catalog.app(id).is_none() {
            let count = self.cluster.engine.holds.strays(id).count();
            let strays = counted(count as u32, "task");
            format!(
                "held, because the backup has no definition for its {strays}; apply the definition and run `mezzo app adopt`, or remove the app, which kills its tasks"
            )
        } else if unconfirmed > 0 {
            let instances = counted(unconfirmed, "instance");
            format!("held after a restore of the masters, until the agents of {instances} return")
        } else {
            "held after a restore of the masters, because it may have changed since the backup; apply the current \
             definition and run `mezzo app adopt`, or remove it with its tasks and volumes"
                .to_owned()
        }
    }
}

/// Holds an app, also under later leaders, until its tasks match its records.
fn hold_for_backup(app: &PathId, round: &mut Round, engine: &mut InstanceEngine) {
    round.store.put(Table::Holds, app, app);
    engine.hold(round.now, app, Doubt::Backup);
}
