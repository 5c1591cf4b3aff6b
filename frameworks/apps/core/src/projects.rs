//! The numbered releases of all projects. A project exists from its first release until its group
//! is removed.
//!
//! A release starts and stops nothing. It knows when all its apps have arrived, and the way back.
//!
//! The root group is no project. A change through `/v2` gets a number, but its apps fail alone. The
//! same file joins its running release. A release that has failed or waits for a user blocks no
//! other change. If a release that has replaced another release fails, the project returns to the
//! state before both.
//!
//! A pruned app stays in the catalog until its release succeeds, so a release that needs its port,
//! name or volume is refused. It ends at once if the file gives one of its volumes a new writer, so
//! a renamed database never runs twice.

mod history;
mod record;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::project::{Outcome, Release, ReleaseId, ReleaseKind, ReleasedApp};
use mezzo_apps_model::{App, PathId, Timestamp};

use history::{ReleaseHistory, SUCCESSES_MIN};
pub(crate) use record::ReleaseRecord;
pub(crate) use undo::{Before, Undo};

use crate::plan::{Reaction, ReleasePlan};
use crate::store::{Snapshot, Store, Table};
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Catalog, Plan, Transition};

#[derive(Default)]
pub(crate) struct Projects {
    records: BTreeMap<ReleaseId, Box<ReleaseRecord>>,
    /// The open release of each app.
    open: BTreeMap<PathId, ReleaseId>,
    /// The pruned apps of the releases that have just succeeded.
    pub due_removals: BTreeSet<PathId>,
    /// The releases whose outcomes the journal still lacks.
    closed: Vec<ReleaseId>,
}

impl Projects {
    pub fn restore(snapshot: &mut Snapshot, catalog: &Catalog, store: &mut Store) -> Projects {
        let mut projects = Projects::default();
        for mut record in snapshot.read::<ReleaseRecord>(Table::Projects) {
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

    /// Returns the releases of a project. The history of any other group is empty.
    pub fn history(&self, project: &PathId) -> ReleaseHistory<'_> {
        ReleaseHistory::new(project.clone(), &self.records)
    }

    /// Returns the releases of an app's project.
    pub fn history_of(&self, app: &PathId) -> Option<ReleaseHistory<'_>> {
        Some(ReleaseHistory::new(self.project_of(app)?, &self.records))
    }

    pub fn is_project(&self, group: &PathId) -> bool {
        self.history(group).newest().is_some()
    }

    /// Returns the innermost project that holds an app.
    pub fn project_of(&self, app: &PathId) -> Option<PathId> {
        if self.records.is_empty() {
            return None;
        }
        app.ancestors().find(|group| self.is_project(group))
    }

    /// Returns the apps of a group. A project lacks the apps of the projects inside it.
    pub fn apps<'a>(&self, group: &PathId, catalog: &'a Catalog) -> Vec<&'a App> {
        let mut apps = Vec::from_iter(catalog.apps(group).map(|app| &**app));
        if self.is_project(group) {
            apps.retain(|app| self.project_of(&app.id).as_ref() == Some(group));
        }
        apps
    }

    /// Returns the other projects in the group of a project.
    pub fn inner(&self, project: &PathId, catalog: &Catalog) -> Vec<PathId> {
        if !self.is_project(project) {
            return Vec::new();
        }
        let groups = catalog.groups(project).skip(1).map(|group| group.id.clone());
        groups.filter(|group| self.is_project(group)).collect()
    }

    pub fn open_release(&self, app: &PathId) -> Option<&ReleaseRecord> {
        self.records.get(self.open.get(app)?).map(Box::as_ref)
    }

    /// Returns whether `release` has succeeded, and so has the release that gave an app of the same
    /// project its `version`. Those two differ if `release` has left the app alone.
    pub fn has_deployed(
        &self,
        release: &ReleaseId,
        app: &PathId,
        version: Option<Timestamp>,
    ) -> bool {
        let gives_version = |record: &&ReleaseRecord| {
            record.release.apps.get(app).is_some_and(|entry| entry.after == version)
        };
        let origin = self.history(&release.project).iter().rfind(gives_version);

        self.project_of(app).as_ref() == Some(&release.project)
            && self.records.get(release).is_some_and(|record| record.has_succeeded())
            && origin.is_none_or(ReleaseRecord::has_succeeded)
    }

    /// Returns whether an app is removed when its open release succeeds.
    pub fn is_pruned(&self, app: &PathId) -> bool {
        self.open_release(app).is_some_and(|record| record.pruned.contains(app))
    }

    /// Returns the open releases that a plan ends.
    pub fn replaced_by(&self, plan: &Plan) -> Vec<&ReleaseRecord> {
        let Some(release) = plan.numbered_release() else { return Vec::new() };
        let changed = plan.apps.iter().filter(|(_, app)| !app.keeps_release()).map(|(id, _)| id);
        let apps = changed.chain(&release.named).chain(&release.pruned);
        let ids = BTreeSet::from_iter(apps.filter_map(|app| self.open.get(app)));
        ids.into_iter().map(|id| &*self.records[id]).collect()
    }

    /// Returns the versions that an app had before its open release, and in the last successes.
    pub fn versions(&self, app: &PathId) -> Vec<Timestamp> {
        self.recent_versions(app, SUCCESSES_MIN)
    }

    /// Like [`versions`](Self::versions), for only the last `count` successes.
    pub fn recent_versions(&self, app: &PathId, count: usize) -> Vec<Timestamp> {
        let open = self.open_release(app).and_then(|record| record.undo.get(app)?.version());
        let successes = self.history_of(app).map(|history| history.successful_versions(app, count));
        open.into_iter().chain(successes.unwrap_or_default()).collect()
    }

    /// Gives a plan the next number of each project that it changes, and ends the releases that it
    /// replaces. The workloads must not have the plan's definitions yet.
    pub fn begin(&mut self, plan: &Plan, workloads: &Workloads, store: &mut Store) {
        if let Some(release) = plan.numbered_release() {
            self.add_release(plan, release, workloads, store);
        }

        for (group, _) in plan.groups.iter().filter(|(_, group)| group.new.is_none()) {
            for id in Vec::from_iter(self.history(group).iter().map(ReleaseRecord::id)) {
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
        for id in Vec::from_iter(self.replaced_by(plan).into_iter().map(ReleaseRecord::id)) {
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
    ) -> BTreeMap<PathId, ReleaseRecord> {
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

    fn next_record(&self, project: &PathId, time: Timestamp, plan: &ReleasePlan) -> ReleaseRecord {
        let ReleasePlan {
            kind,
            author,
            message,
            began_at,
            origin,
            reaction,
            pruned,
            returns_to,
            stayed,
            warnings,
            ..
        } = plan.clone();
        let last = self.history(project).newest();
        let number = last.map_or(1, |last| last.release.number + 1);

        ReleaseRecord {
            project: project.clone(),
            began_at,
            origin: origin.or_else(|| last?.origin.clone()),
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
            ..ReleaseRecord::default()
        }
    }

    /// Takes an app over from the release that `record` replaces, so that a return goes to the
    /// state that last worked.
    fn inherit(&self, app: &PathId, record: &mut ReleaseRecord) {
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

    /// Returns the releases that have ended since the last call.
    pub fn take_closed(&mut self) -> impl Iterator<Item = &ReleaseRecord> {
        let records = &self.records;
        self.closed.drain(..).filter_map(|id| records.get(&id).map(Box::as_ref))
    }

    fn open_release_mut(&mut self, app: &PathId) -> Option<&mut ReleaseRecord> {
        self.records.get_mut(self.open.get(app)?).map(Box::as_mut)
    }

    fn insert(&mut self, mut record: ReleaseRecord, store: &mut Store) {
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
        self.closed.push(id.clone());
    }

    fn remove(&mut self, id: &ReleaseId, store: &mut Store) -> Option<Box<ReleaseRecord>> {
        let record = self.records.remove(id)?;
        record.delete(store);
        Some(record)
    }

    fn drop_old_releases(&mut self, project: &PathId, store: &mut Store) {
        for (id, next) in self.history(project).expired() {
            let Some(mut record) = self.remove(&id, store) else { continue };
            // The way back to an earlier release leads through the dropped release.
            if self.history(project).success_before(id.number) > 0
                && let Some(next) = self.records.get_mut(&next)
            {
                Undo::append(&mut record.undo, std::mem::take(&mut next.undo));
                next.undo = record.undo;
                next.save(store);
            }
        }
    }
}

/// Enters an app into a new release, if the app changes, is pruned, or has yet to work.
fn add_app(
    record: &mut ReleaseRecord,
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
