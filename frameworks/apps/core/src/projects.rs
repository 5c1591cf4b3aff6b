//! The numbered releases of all projects. A project exists from its first release until its group
//! is removed.
//!
//! A release starts and stops nothing. It knows when all its apps have arrived, and the way back.

mod record;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::project::{Outcome, Release, ReleaseId, ReleaseKind, ReleasedApp, Stay};
use mezzo_apps_model::{App, PathId, Timestamp};

pub(crate) use record::{Reaction, Record};
pub(crate) use undo::{Before, Undo};

use crate::plan::ReleasePlan;
use crate::store::{Snapshot, Store, Table};
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Catalog, Error, Plan, Transition};

/// Number of releases that a project keeps.
const RELEASES_MAX: usize = 20;
/// Number of successful releases that are kept in any case, with their versions.
const SUCCESSES_MIN: usize = 5;

#[derive(Default)]
pub(crate) struct Projects {
    records: BTreeMap<ReleaseId, Box<Record>>,
    /// The open release of each app.
    open: BTreeMap<PathId, ReleaseId>,
    /// The pruned apps of the releases that have just succeeded.
    pub due_removals: BTreeSet<PathId>,
}

impl Projects {
    pub fn restore(snapshot: &mut Snapshot, catalog: &Catalog, store: &mut Store) -> Projects {
        let mut projects = Projects::default();
        for mut record in snapshot.read::<Record>(Table::Projects) {
            // A version without projects may have changed the apps since.
            let is_overtaken = |(id, app): (&PathId, &ReleasedApp)| {
                let expected = if record.pruned.contains(id) { app.before } else { app.after };
                catalog.app(id).map(|app| app.config_version()) != expected
            };
            if record.is_open && record.release.apps.iter().any(is_overtaken) {
                record.is_open = false;
                record.release.outcome = Outcome::Replaced;
                record.save(store);
            }

            record.charge(store);
            projects.insert(record, store);
        }
        projects
    }

    /// Returns the releases of a project, newest first.
    pub fn history(&self, project: &PathId) -> impl Iterator<Item = &Record> + use<'_> {
        let id = |number| ReleaseId { project: project.clone(), number };
        self.records.range(id(0)..=id(u64::MAX)).rev().map(|(_, record)| &**record)
    }

    /// Returns the innermost project that holds an app.
    pub fn project_of(&self, app: &PathId) -> Option<PathId> {
        if self.records.is_empty() {
            return None;
        }
        app.ancestors().find(|group| self.history(group).next().is_some())
    }

    /// Returns the apps of a group. A project lacks the apps of the projects inside it.
    pub fn apps<'a>(&self, group: &PathId, catalog: &'a Catalog) -> Vec<&'a App> {
        let mut apps = Vec::from_iter(catalog.apps(group).map(|app| &**app));
        if self.history(group).next().is_some() {
            apps.retain(|app| self.project_of(&app.id).as_ref() == Some(group));
        }
        apps
    }

    /// Returns the releases of an app's project, newest first.
    pub fn history_of(&self, app: &PathId) -> impl Iterator<Item = &Record> + use<'_> {
        self.project_of(app).into_iter().flat_map(|project| self.history(&project))
    }

    pub fn open_release(&self, app: &PathId) -> Option<&Record> {
        self.records.get(self.open.get(app)?).map(Box::as_ref)
    }

    /// Returns whether an app is removed when its open release succeeds.
    pub fn is_pruned(&self, app: &PathId) -> bool {
        self.open_release(app).is_some_and(|record| record.pruned.contains(app))
    }

    /// Returns the open releases that a plan ends.
    pub fn replaced_by(&self, plan: &Plan) -> Vec<&Record> {
        let Some(release) = plan.numbered_release() else { return Vec::new() };
        let changed = plan.apps.iter().filter(|(_, app)| !app.keeps_release()).map(|(id, _)| id);
        let apps = changed.chain(&release.named).chain(&release.pruned);
        let ids = BTreeSet::from_iter(apps.filter_map(|app| self.open.get(app)));
        ids.into_iter().map(|id| &*self.records[id]).collect()
    }

    /// Returns the reason why an app has not returned with its project, until a later release
    /// changes the app or a file succeeds.
    pub fn stay_of(&self, app: &PathId) -> Option<&Stay> {
        let last = self.history_of(app).find(|record| {
            let Release { kind, apps, stayed, .. } = &record.release;
            let is_new_start = *kind == ReleaseKind::Apply && record.has_succeeded();
            let has_changed = apps.get(app).is_some_and(|entry| entry.before != entry.after);
            stayed.contains_key(app) || has_changed || is_new_start
        });
        last?.release.stayed.get(app)
    }

    /// Returns the versions that an app had before its open release, and in the last successes.
    pub fn versions(&self, app: &PathId) -> Vec<Timestamp> {
        let open = self.open_release(app).and_then(|record| record.undo.get(app));
        let mut needed = Vec::from_iter(open);
        let mut next_change = None;
        let mut successes = 0;
        for record in self.history_of(app) {
            if record.has_succeeded() && successes < SUCCESSES_MIN {
                needed.extend(next_change);
                successes += usize::from(!record.is_return());
            }
            next_change = record.undo.get(app).or(next_change);
        }
        needed.into_iter().filter_map(Undo::version).collect()
    }

    /// Returns the number of the last successful release before `number`, or else 0.
    fn success_before(&self, project: &PathId, number: u64) -> u64 {
        let mut earlier = self.history(project).filter(|record| record.release.number < number);
        earlier.find(|record| record.has_succeeded()).map_or(0, |record| record.release.number)
    }

    /// Returns the release whose state preceded the release `number`. A complete return stands for
    /// its target.
    pub fn state_before(&self, project: &PathId, number: u64) -> u64 {
        let number = self.success_before(project, number);
        let record = self.records.get(&ReleaseId { project: project.clone(), number });
        let complete = record.filter(|record| !record.is_partial());
        let Some(target) = complete.and_then(|record| record.release.returns_to) else {
            return number;
        };

        // An automatic return leaves the releases of other apps alone.
        let mut successes =
            last_successes(self.history(project).filter(|old| old.release.number < number));
        if successes.any(|other| other.release.number > target) { number } else { target }
    }

    /// Returns the releases to which a rollback without a number could return, newest first.
    pub fn default_targets(&self, project: &PathId, with_data: bool) -> Vec<u64> {
        let Some(last) = self.history(project).next() else { return Vec::new() };
        if let Some(target) = last.release.returns_to
            && (!last.has_succeeded() || (last.is_partial() && with_data))
        {
            return vec![target];
        }

        if with_data
            && !last.has_succeeded()
            && let Some(back) = self.history(project).find(|record| record.has_succeeded())
            && back.is_partial()
        {
            return Vec::from_iter(back.release.returns_to);
        }

        // A further rollback must not return to a release that a rollback has left.
        let mut targets = Vec::new();
        let mut position = last.release.number;
        for record in self.history(project) {
            let Release { number, returns_to, .. } = record.release;
            if number < position && record.has_succeeded() {
                targets.push(self.state_before(project, number + 1));
                position = number;
            }
            if number == position {
                position = returns_to.or_else(|| self.first_undone_by(record)).unwrap_or(number);
            }
        }

        if position > 0 {
            targets.push(0);
        }
        targets
    }

    /// Returns the oldest release that the rollback of a single app has left.
    fn first_undone_by(&self, rollback: &Record) -> Option<u64> {
        let restored = rollback.restores?;
        let app = rollback.release.apps.keys().next()?;
        let later =
            self.history(&rollback.project).take_while(|other| other.release.time > restored);
        let first = later.filter(|other| other.release.apps.contains_key(app)).last()?;
        Some(first.release.number)
    }

    /// Combines the ways back of all releases after `target`.
    pub fn way_back(&self, target: &ReleaseId) -> Result<BTreeMap<PathId, Undo>, Error> {
        let history = Vec::from_iter(self.history(&target.project));
        let predates_project =
            history.last().is_some_and(|oldest| oldest.release.number == 1 && !oldest.is_first);
        match self.records.get(target) {
            Some(record) if record.has_succeeded() => {}
            Some(_) => return Err(Error::UnprovenRelease(target.clone())),
            None if target.number > 0 => return Err(Error::UnknownRelease(target.clone())),
            None if predates_project => {}
            None => return Err(Error::NoEarlierRelease(target.project.clone())),
        }

        // An earlier release may still have been running, and have returned since.
        let is_later =
            |release: &Release| release.returned_by.unwrap_or(release.number) > target.number;
        let mut undo = BTreeMap::new();
        for record in history.iter().rev().filter(|record| is_later(&record.release)) {
            Undo::append(&mut undo, record.undo.clone());
        }
        Ok(undo)
    }

    /// Gives a plan the next number of each project that it changes, and ends the releases that it
    /// replaces. The workloads must not have the plan's definitions yet.
    pub fn begin(&mut self, plan: &Plan, workloads: &Workloads, store: &mut Store) {
        if let Some(release) = plan.numbered_release() {
            self.add_release(plan, release, workloads, store);
        }

        for (group, _) in plan.groups.iter().filter(|(_, group)| group.new.is_none()) {
            for id in Vec::from_iter(self.history(group).map(Record::id)) {
                self.close(&id, store, |_| ());
                self.remove(&id, store);
            }
        }
    }

    fn add_release(
        &mut self,
        plan: &Plan,
        release: &ReleasePlan,
        workloads: &Workloads,
        store: &mut Store,
    ) {
        let records = self.new_records(plan, release, workloads);
        for id in Vec::from_iter(self.replaced_by(plan).into_iter().map(Record::id)) {
            let successor = records.get(&id.project).filter(|record| record.is_return());
            self.close(&id, store, |replaced| {
                replaced.returned_by = successor.map(|record| record.release.number);
                replaced.outcome = match successor {
                    Some(back) if back.is_partial() => Outcome::PartlyReturned,
                    Some(_) => Outcome::Returned,
                    None if replaced.outcome == Outcome::Failed => Outcome::Failed,
                    None => Outcome::Replaced,
                };
            });
        }

        for (project, record) in records {
            record.save(store);
            self.insert(record, store);
            self.drop_old_releases(&project, store);
        }
    }

    fn new_records(
        &self,
        plan: &Plan,
        release: &ReleasePlan,
        workloads: &Workloads,
    ) -> BTreeMap<PathId, Record> {
        let mut records = BTreeMap::new();
        let ids = plan.apps.keys().chain(&release.named).chain(&release.pruned);
        for id in BTreeSet::from_iter(ids) {
            let transition = plan.apps.get(id);
            let project = match &release.project {
                None if transition.is_some_and(Transition::is_numbered) => self.project_of(id),
                project => project.clone(),
            };
            let Some(project) = project else { continue };

            let record = records
                .entry(project)
                .or_insert_with_key(|project| self.next_record(project, plan.version, release));
            record.is_first &=
                workloads.get(id).and_then(|known| known.releases().stable()).is_none();
            if plan.apps.len() == 1 && release.kind == ReleaseKind::Update {
                record.restores = transition.and_then(|app| app.restores);
            }
            if !release.stayed.contains_key(id) {
                self.inherit(id, record);
                add_app(record, id, transition, workloads);
            }
        }
        records
    }

    fn next_record(&self, project: &PathId, time: Timestamp, plan: &ReleasePlan) -> Record {
        let ReleasePlan {
            kind,
            author,
            message,
            reaction,
            pruned,
            returns_to,
            stayed,
            warnings,
            ..
        } = plan.clone();
        let number = self.history(project).next().map_or(1, |last| last.release.number + 1);
        Record {
            project: project.clone(),
            release: Release {
                number,
                time,
                kind,
                author,
                message,
                returns_to,
                stayed,
                warnings,
                ..Release::default()
            },
            reaction,
            is_first: true,
            is_open: true,
            pruned,
            ..Record::default()
        }
    }

    /// Takes an app over from the release that `record` replaces, so that a return goes to the
    /// state that last worked.
    fn inherit(&self, app: &PathId, record: &mut Record) {
        let Some(replaced) = self.open_release(app) else { return };
        if replaced.is_first || replaced.is_return() || record.is_return() {
            return;
        }

        if let Some(undo) = replaced.undo.get(app) {
            record.undo.insert(app.clone(), undo.clone());
        }
        if let Some(entry) = replaced.release.apps.get(app).filter(|entry| entry.after.is_some()) {
            record.release.apps.insert(app.clone(), entry.clone());
        }
    }

    /// Notes that an app has reached its definition.
    pub fn complete(&mut self, app: &App, store: &mut Store) {
        let Some(record) = self.open_release_mut(&app.id) else { return };
        if !record.pending.remove(&app.id) {
            return;
        }

        // The first task may have reported a digest.
        if let Some(entry) = record.release.apps.get_mut(&app.id) {
            entry.images = app.pinned_images();
        }
        if record.pending.is_empty() {
            let id = record.id();
            self.succeed(&id, store);
        }
    }

    /// Notes that an app has failed. `pauses` keeps later failures from returning the release.
    pub fn fail(
        &mut self,
        app: &PathId,
        reason: &str,
        task: Option<String>,
        pauses: bool,
        store: &mut Store,
    ) {
        let Some(record) = self.open_release_mut(app) else { return };
        if !record.pending.contains(app) {
            return;
        }

        record.release.outcome = Outcome::Failed;
        record.release.reason = Some(reason.to_owned());
        record.release.failed_task = task;
        if pauses && record.reaction == Reaction::Return {
            record.reaction = Reaction::Pause;
        }
        record.save(store);
    }

    fn open_release_mut(&mut self, app: &PathId) -> Option<&mut Record> {
        self.records.get_mut(self.open.get(app)?).map(Box::as_mut)
    }

    fn insert(&mut self, mut record: Record, store: &mut Store) {
        let id = record.id();
        if record.is_open {
            for (app, entry) in &record.release.apps {
                self.open.insert(app.clone(), id.clone());
                if entry.after.is_some() {
                    record.pending.insert(app.clone());
                }
            }
        }

        let has_arrived = record.is_open && record.pending.is_empty();
        self.records.insert(id.clone(), Box::new(record));
        if has_arrived {
            self.succeed(&id, store);
        }
    }

    fn succeed(&mut self, id: &ReleaseId, store: &mut Store) {
        self.due_removals.extend(self.records[id].pruned.iter().cloned());
        self.close(id, store, |release| {
            release.outcome = Outcome::Succeeded;
            release.reason = None;
            release.failed_task = None;
        });
    }

    fn close(&mut self, id: &ReleaseId, store: &mut Store, set_outcome: impl FnOnce(&mut Release)) {
        let Some(record) = self.records.get_mut(id).filter(|record| record.is_open) else { return };
        for app in record.release.apps.keys() {
            self.open.remove(app);
        }

        set_outcome(&mut record.release);
        record.is_open = false;
        record.pending.clear();
        record.pruned.clear();
        record.save(store);
    }

    fn remove(&mut self, id: &ReleaseId, store: &mut Store) -> Option<Box<Record>> {
        let record = self.records.remove(id)?;
        record.delete(store);
        Some(record)
    }

    fn drop_old_releases(&mut self, project: &PathId, store: &mut Store) {
        let kept = Vec::from_iter(last_successes(self.history(project)).map(Record::id));
        let history = Vec::from_iter(self.history(project));
        let mut dropped = Vec::new();
        for (record, next) in history.iter().skip(1).zip(&history).skip(RELEASES_MAX - 1).rev() {
            if !record.is_open && !next.is_open && !kept.contains(&record.id()) {
                dropped.push((record.id(), next.id()));
            }
        }

        for (id, next) in dropped {
            let Some(mut record) = self.remove(&id, store) else { continue };
            // The way back to an earlier release leads through the dropped release.
            if self.success_before(project, id.number) > 0
                && let Some(next) = self.records.get_mut(&next)
            {
                Undo::append(&mut record.undo, std::mem::take(&mut next.undo));
                next.undo = record.undo;
                next.save(store);
            }
        }
    }
}

/// Each failed release is followed by a successful return, so returns do not count.
fn last_successes<'a>(
    history: impl Iterator<Item = &'a Record>,
) -> impl Iterator<Item = &'a Record> {
    history.filter(|record| record.has_succeeded() && !record.is_return()).take(SUCCESSES_MIN)
}

/// Enters an app into a new release, if the app changes, is pruned, or has yet to work.
fn add_app(
    record: &mut Record,
    id: &PathId,
    transition: Option<&Transition>,
    workloads: &Workloads,
) {
    let workload = workloads.get(id);
    let removal = Transition {
        old: workload.map(|known| known.app().clone()),
        stable: workload.and_then(|known| known.releases().stable().cloned()),
        ..Transition::default()
    };
    let transition = if record.pruned.contains(id) { Some(&removal) } else { transition };
    let Some(transition) = transition else {
        let unproven =
            workload.filter(|known| !known.releases().is_proven() && !known.is_complete());
        if let Some(app) = unproven.map(Workload::app)
            && !record.is_return()
        {
            let release = Some(app.config_version());
            let entry =
                ReleasedApp { before: release, after: release, images: app.pinned_images() };
            record.release.apps.entry(id.clone()).or_insert(entry);
        }
        return;
    };

    let entry = ReleasedApp {
        before: transition.old.as_deref().map(App::config_version),
        after: transition.release(),
        images: transition.new.as_deref().map(App::pinned_images).unwrap_or_default(),
    };
    record.release.apps.insert(id.clone(), entry);
    Undo::append(&mut record.undo, [(id.clone(), Undo::of(transition, workload))].into());
}
