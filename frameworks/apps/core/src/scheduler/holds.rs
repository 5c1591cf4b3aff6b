//! The beginning and the end of holds.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::Held;
use mezzo_toolkit::AgentProfile;
use mezzo_types::Now;

use super::Scheduler;
use crate::holds::Hold;
use crate::store::{Table, Unreadable};
use crate::workload::{Workload, counted};
use crate::{Error, Plan, RestoreError};

impl Scheduler {
    /// Returns the reasons why stored records were not used at the start.
    pub fn unreadable_records(&self) -> &[RestoreError] {
        &self.unreadable
    }

    /// Returns whether the masters were restored so recently that agents with unknown tasks may
    /// still return.
    pub fn is_recovering(&self, now: Now) -> bool {
        self.cx.holds.is_recovering(now.into())
    }

    pub fn is_held(&self, app: &PathId) -> bool {
        self.cx.holds.contains(app)
    }

    /// Returns the held apps, including the apps that have tasks but no definition.
    pub fn held(&self) -> impl Iterator<Item = Held> {
        let holds = self.cx.holds.iter();
        holds.map(|(id, hold)| Held { id: id.clone(), reason: self.describe_hold(id, hold) })
    }

    /// Returns the agents and the host ports of an app's running tasks that belong to no instance.
    pub fn strays(&self, app: &PathId) -> impl Iterator<Item = (&AgentProfile, &[u16])> + use<'_> {
        let strays = self.cx.holds.get(app).into_iter().flat_map(|hold| hold.strays.values());
        let locations = strays.filter_map(|stray| stray.location.as_ref());
        locations.map(|location| (&location.agent, &location.ports[..]))
    }

    /// Returns one sentence for each effect of [`Command::Adopt`](crate::Command::Adopt).
    pub fn plan_adoption(&self, id: &PathId) -> Result<Vec<String>, Error> {
        let hold = self.cx.holds.get(id).ok_or_else(|| Error::NotHeld(id.clone()))?;
        let app = self.catalog.app(id).ok_or_else(|| Error::Undefined(id.clone()))?;

        let definition = if hold.is_from_backup && self.cx.holds.restored_at() > Some(app.version) {
            "the definition from the backup, which lacks any later changes"
        } else {
            "the stored definition"
        };
        let mut steps = vec![format!("end the hold, and use {definition}")];
        steps.extend(
            hold.unreadable.iter().map(|key| format!("delete the unreadable record '{key}'")),
        );

        if let Some(workload) = self.workloads.get(id) {
            let misfit =
                hold.strays.iter().find_map(|(id, stray)| workload.misfit(id, stray, &self.cx));
            if let Some(misfit) = misfit.or_else(|| workload.rival_volumes()) {
                return Err(Error::NotAdoptable(id.clone(), misfit));
            }
            steps.extend(workload.adoption_steps());
        }

        Ok(steps.into_iter().map(|step| format!("{id}: {step}")).collect())
    }

    pub(super) fn adopt(&mut self, id: &PathId) -> Result<(), Error> {
        self.plan_adoption(id)?;
        let app = self.catalog.app(id).ok_or_else(|| Error::Undefined(id.clone()))?.clone();

        // A deployment may not have reached the app yet.
        self.workloads.get_or_create(&app).set_target(&app, None, &mut self.cx);
        self.add_strays(id);
        self.plan_adoption(id)?;

        self.cx.holds.release(id, &mut self.cx.store);
        self.cx.changed_endpoints.insert(id.clone());
        self.workloads.change(id, |workload| workload.adopt(&mut self.cx));

        if self.deployments.of(id).is_none() {
            self.begin_deployment(Plan::follow(&app, self.cx.time()));
        }
        Ok(())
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
        for task in self.cx.holds.release(id, &mut self.cx.store) {
            self.cx.kills.request(task);
        }
        self.cx.changed_endpoints.insert(id.clone());
    }

    /// Holds all apps after a restore of the masters.
    pub(super) fn hold_all(&mut self) {
        let cx = &mut self.cx;
        cx.holds.begin_recovery(cx.time(), &mut cx.ids, &mut cx.store);
        for app in self.catalog.apps(&PathId::root()) {
            cx.holds.set_from_backup(&app.id, true, &mut cx.store);
        }
        for workload in self.workloads.iter_mut() {
            workload.distrust(cx);
        }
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
                self.cx.store.discard(&record.key);
            }
            for app in apps {
                self.cx.store.protect(&record.key);
                self.cx.holds.entry(&app).unreadable.push(record.key.clone());
            }
            self.unreadable.push(record.error);
        }

        // The instances of such an app can get requests only as part of a workload.
        let incomplete = self.cx.holds.iter().filter(|(_, hold)| !hold.unreadable.is_empty());
        for app in Vec::from_iter(incomplete.filter_map(|(id, _)| self.catalog.app(id))) {
            let workload = self.workloads.get_or_create(app);
            if workload.is_removed() {
                workload.set_target(app, None, &mut self.cx);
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
            let stable = self.workloads.get(&app.id).and_then(Workload::stable);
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
        let hold = self.cx.holds.entry(id);
        if !hold.strays.is_empty()
            || !hold.unreadable.is_empty()
            || (hold.is_from_backup && !matches_tasks)
        {
            return true;
        }

        self.cx.holds.release(id, &mut self.cx.store);
        self.cx.changed_endpoints.insert(id.clone());
        self.workloads.change(id, |workload| workload.resume(&mut self.cx));
        false
    }

    fn add_strays(&mut self, app: &PathId) {
        let cx = &mut self.cx;
        let Some(workload) = self.workloads.get_mut(app).filter(|found| !found.is_removed()) else {
            return;
        };

        for (id, stray) in std::mem::take(&mut cx.holds.entry(app).strays) {
            if workload.misfit(&id, &stray, cx).is_some() {
                cx.holds.entry(app).strays.insert(id, stray);
                continue;
            }

            // A version that can read the records needs no hold.
            if cx.holds.entry(app).unreadable.is_empty() {
                cx.holds.set_from_backup(app, true, &mut cx.store);
            }
            workload.add_stray(&id, stray, cx);
        }
    }

    pub(super) fn describe_hold(&self, id: &PathId, hold: &Hold) -> String {
        if let Some(key) = hold.unreadable.first() {
            return format!(
                "held, because the record '{key}' is unreadable; run the version of Mezzo that wrote it, or apply the \
                 current definition and run `mezzo app adopt`"
            );
        }

        let unconfirmed = self.workloads.get(id).map_or(0, Workload::unconfirmed);
        if self.catalog.app(id).is_none() {
            let strays = counted(hold.strays.len() as u32, "running instance");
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
