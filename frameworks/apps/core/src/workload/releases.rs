//! The releases of one app: the newest release, the *stable* release, which is the last that
//! worked, and the releases that worked before.

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, OnFailure, PathId, Timestamp};
use serde::{Deserialize, Serialize};

use super::conditions::Conditions;
use super::watched_tasks::WatchedTasks;
use crate::RestoreError;
use crate::catalog::VersionCache;
use crate::plan::Awaited;

/// Number of earlier releases that are remembered. Their versions stay stored, however often the
/// app changes.
const EARLIER_MAX: usize = 5;
/// Age until which the tasks of the stable release are watched. Another app of its project may
/// still fail, and take the release back.
const WATCHED_AGE_MAX: Duration = Duration::from_hours(1);

pub(crate) struct Releases {
    /// The app's current definition, and thus also the source of its settings.
    newest: Arc<App>,
    pub conditions: Conditions,
    /// The version to which the newest release returns, if it is a rollback.
    restores: Option<Timestamp>,
    /// True if the newest release is an earlier release again, or a restart of such a release.
    has_returned: bool,
    /// True if a release has followed a stop of the app that the stable release does not show.
    was_stopped: bool,
    stable: Option<Arc<App>>,
    /// Versions of the releases that worked before `stable`, oldest first.
    earlier: Vec<Timestamp>,
    /// The last release with new code that was launched on the stable release's data, and the
    /// number of such launches that may have started a process.
    on_data: Option<(Arc<App>, u32)>,
    pub watched: WatchedTasks,
    /// The number of a gang's run that has begun, and the definition of all its attempts.
    of_run: Option<(u64, Arc<App>)>,
}

/// The stored form of [`Releases`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ReleasesRecord {
    #[serde(rename = "target")]
    newest: Timestamp,
    #[serde(rename = "hold", default, skip_serializing_if = "Conditions::is_empty")]
    conditions: Conditions,
    restores: Option<Timestamp>,
    #[serde(default)]
    has_returned: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_stopped: bool,
    stable: Option<Timestamp>,
    #[serde(default)]
    earlier: Vec<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_data: Option<(Timestamp, u32)>,
    /// Absent for an app without data.
    #[serde(skip_serializing_if = "Option::is_none")]
    watched: Option<WatchedTasks>,
    #[serde(skip_serializing_if = "Option::is_none")]
    of_run: Option<(u64, Timestamp)>,
}

impl Releases {
    pub(super) fn new(app: Arc<App>) -> Releases {
        Releases {
            newest: app,
            conditions: Conditions::default(),
            restores: None,
            has_returned: false,
            was_stopped: false,
            stable: None,
            earlier: Vec::new(),
            on_data: None,
            watched: WatchedTasks::default(),
            of_run: None,
        }
    }

    pub(super) fn restore(
        id: &PathId,
        record: ReleasesRecord,
        versions: &mut VersionCache,
    ) -> Result<Releases, RestoreError> {
        let ReleasesRecord {
            newest,
            conditions,
            restores,
            has_returned,
            was_stopped,
            stable,
            earlier,
            on_data,
            watched,
            of_run,
        } = record;
        let newest = versions.get(id, newest)?;
        let stable = stable.map(|version| versions.get(id, version)).transpose()?;
        let on_data = match on_data {
            Some((version, launches)) => Some((versions.get(id, version)?, launches)),
            None => None,
        };
        let of_run = match of_run {
            Some((run, version)) => Some((run, versions.get(id, version)?)),
            None => None,
        };

        let watched = watched.unwrap_or_else(|| WatchedTasks::since(newest.config_version()));
        Ok(Releases {
            newest,
            conditions,
            restores,
            has_returned,
            was_stopped,
            stable,
            earlier,
            on_data,
            watched,
            of_run,
        })
    }

    pub(super) fn record(&self) -> ReleasesRecord {
        ReleasesRecord {
            newest: self.newest.version,
            conditions: self.conditions.clone(),
            restores: self.restores,
            has_returned: self.has_returned,
            was_stopped: self.was_stopped,
            stable: self.stable.as_ref().map(|stable| stable.version),
            earlier: self.earlier.clone(),
            on_data: self.on_data.as_ref().map(|(app, launches)| (app.version, *launches)),
            watched: self.launchable().any(|app| app.has_data()).then(|| self.watched.clone()),
            of_run: self.of_run.as_ref().map(|(run, app)| (*run, app.version)),
        }
    }

    pub fn newest(&self) -> &Arc<App> {
        &self.newest
    }

    /// Returns the stable release, with the settings that it last had as the newest release.
    pub fn stable(&self) -> Option<&Arc<App>> {
        self.stable.as_ref()
    }

    /// Returns the versions of the releases that worked before the stable release, newest first.
    pub fn earlier(&self) -> impl Iterator<Item = Timestamp> {
        self.earlier.iter().rev().copied()
    }

    /// Returns the versions to which a rollback could return, newest first. An unfinished rollback
    /// has already left the stable release.
    pub fn rollback_targets(&self) -> Vec<Timestamp> {
        match self.restores {
            _ if self.is_proven() => self.earlier().collect(),
            Some(restored) => self.earlier().filter(|version| *version < restored).collect(),
            None => self.stable.iter().map(|stable| stable.version).collect(),
        }
    }

    /// Returns the definitions that can be launched without a user's request.
    pub fn launchable(&self) -> impl Iterator<Item = &Arc<App>> {
        let on_data = self.on_data.as_ref().map(|(app, _)| app);
        let of_run = self.of_run.as_ref().map(|(_, app)| app);
        [&self.newest].into_iter().chain(&self.stable).chain(on_data).chain(of_run)
    }

    pub(super) fn launchable_mut(&mut self) -> impl Iterator<Item = &mut Arc<App>> {
        let on_data = self.on_data.as_mut().map(|(app, _)| app);
        let of_run = self.of_run.as_mut().map(|(_, app)| app);
        [&mut self.newest].into_iter().chain(&mut self.stable).chain(on_data).chain(of_run)
    }

    /// Returns the definition with which a gang's run has begun. Its later attempts resume from its
    /// checkpoints, so they need the same code and size.
    pub(super) fn of_run(&self, number: u64) -> Option<&Arc<App>> {
        self.of_run.as_ref().filter(|(run, _)| *run == number).map(|(_, app)| app)
    }

    pub(super) fn bind_run(&mut self, number: u64, app: &Arc<App>) {
        self.of_run = Some((number, app.clone()));
    }

    /// Frees the definition of a run unless `is_underway` accepts that run. Returns true if the
    /// record has changed.
    pub(super) fn unbind_run(&mut self, is_underway: impl FnOnce(u64) -> bool) -> bool {
        self.of_run.take_if(|(run, _)| !is_underway(*run)).is_some()
    }

    /// Returns whether the newest release is the stable release.
    pub fn is_proven(&self) -> bool {
        self.has_proven(&self.newest)
    }

    /// Returns whether `app` has the stable release.
    pub fn has_proven(&self, app: &App) -> bool {
        self.stable().is_some_and(|stable| stable.config_version() == app.config_version())
    }

    pub fn is_rollback(&self) -> bool {
        self.restores.is_some()
    }

    /// Returns whether the newest release replaces instances that are known to work.
    pub fn is_update(&self) -> bool {
        self.stable().is_some_and(|stable| stable.instances > 0) && !self.is_proven()
    }

    /// Returns whether the newest release is `release`, or a correction of it.
    pub fn continues(&self, release: Timestamp) -> bool {
        let newest = self.newest.config_version();
        newest == release || (newest > release && !self.has_returned)
    }

    /// Takes the settings of a definition that has the newest release.
    pub(super) fn configure(&mut self, app: Arc<App>) {
        self.newest = app;
    }

    /// Takes the digests of a definition that has the newest release.
    pub(super) fn set_digests(&mut self, pinned: &App) {
        for app in self.launchable_mut() {
            if app.config_version() == pinned.config_version() {
                Arc::make_mut(app).image_digests.clone_from(&pinned.image_digests);
            }
        }
    }

    /// Replaces the newest release.
    pub(super) fn push(&mut self, app: Arc<App>, restores: Option<Timestamp>, after: Awaited) {
        let was_running = self.newest.instances > 0;
        let secret_versions = self.newest.secret_versions.clone();
        let is_restart = App { secret_versions, ..App::clone(&app) }.same_release(&self.newest);
        // The restart of an unfinished rollback is still a rollback.
        let unfinished = if is_restart && !self.is_proven() { self.restores } else { None };
        self.newest = app;
        self.restores = restores.or(unfinished);
        self.was_stopped |= !was_running && self.is_update();
        self.has_returned =
            self.is_rollback() || self.is_proven() || (self.has_returned && is_restart);

        let has_canaries = self.newest.mezzo.canary > Some(0) && !self.is_rollback();
        self.conditions = Conditions {
            after,
            needs_promotion: has_canaries && was_running && self.is_update(),
            needs_run: self.is_untried_migration(),
            failure: None,
        };
        if restores.is_some() || self.is_proven() {
            self.on_data = None;
            self.watched = WatchedTasks::since(self.newest.config_version());
        }
    }

    /// Keeps the stable release, which a rollback is leaving, from starting while that waits.
    pub(super) fn keep_stopped(&mut self) {
        self.was_stopped |= self.is_rollback() && !self.is_proven();
    }

    pub(super) fn is_untried_migration(&self) -> bool {
        self.newest.mezzo.runs_on_deploy()
            && !self.is_proven()
            && !self.is_rollback()
            && !self.stable().is_some_and(|stable| self.newest.only_rotates_secrets_of(stable))
    }

    /// Makes the newest release the stable release.
    pub(super) fn prove(&mut self) {
        self.conditions.needs_run = false;
        self.was_stopped = false;
        self.on_data = None;

        let old = self.stable.replace(self.newest.clone());
        match (old.filter(|old| !old.same_release(&self.newest)), self.restores) {
            (None, _) => {}
            // A further rollback must not return to a release that a rollback has left.
            (Some(_), Some(restored)) if self.earlier.last() >= Some(&restored) => {
                self.earlier.retain(|version| *version < restored);
            }
            (Some(old), _) => {
                self.earlier.push(old.version);
                self.earlier.drain(..self.earlier.len().saturating_sub(EARLIER_MAX));
            }
        }
    }

    /// Returns the release for the indexes that the newest release may not or cannot fill.
    pub(super) fn stand_in(&self) -> Option<&Arc<App>> {
        let Conditions { after, needs_promotion, needs_run, failure } = &self.conditions;
        // The stable release is the release that a rollback leaves.
        let is_wanted = self.conditions.are_limiting() || (self.is_update() && !self.is_rollback());
        // An app may have been stopped for its migration.
        let stays_stopped = !after.is_empty()
            && (self.newest.mezzo.job.is_none() || (self.is_rollback() && self.was_stopped))
            && !self.is_proven()
            && (self.was_stopped || !self.is_update());
        if !is_wanted || *needs_run || stays_stopped {
            return None;
        }

        let has_data_per_index = self.newest.is_resident() && !self.newest.writes_outside_sandbox();
        match (&self.stable, self.release_on_data()) {
            (None, _) => failure.as_ref().map(|_| &self.newest),
            (_, Some(later)) if !has_data_per_index => (!needs_promotion).then_some(later),
            (Some(stable), _) => Some(stable),
        }
    }

    /// Returns the release that has used the app's data since the stable release. The stable
    /// release then starts on that data only on request, or after an inspection.
    pub fn release_on_data(&self) -> Option<&Arc<App>> {
        let (app, _) = self.on_data.as_ref()?;
        (self.newest.mezzo.on_failure != Some(OnFailure::RollbackWithData)).then_some(app)
    }

    /// Returns the last release that has run on the app's data.
    pub fn last_on_data(&self) -> Option<&Arc<App>> {
        self.release_on_data().or(self.stable())
    }

    /// Returns whether `app` could convert the data of the stable release.
    pub(super) fn may_convert_data(&self, app: &App) -> bool {
        self.stable().is_some_and(|stable| {
            app.config_version() > stable.config_version()
                && stable.has_data()
                && app.has_data()
                && !app.same_code(stable)
        })
    }

    /// Notes a launch. Returns true if the record must be stored before the launch is sent.
    pub(super) fn note_launch(&mut self, app: &Arc<App>) -> bool {
        if !self.may_convert_data(app) {
            return false;
        }
        let launches = self.on_data.as_ref().map_or(0, |(_, launches)| *launches);
        self.on_data = Some((app.clone(), launches.saturating_add(1)));
        true
    }

    /// Returns whether a launch must be [added](WatchedTasks::add) to the watched tasks.
    pub(super) fn needs_watch(&mut self, app: &App, time: Timestamp) -> bool {
        if !app.has_data() || app.one_off().is_some() {
            return false;
        }

        let stable = self.stable().map(|stable| stable.config_version());
        if let Some(stable) = stable.filter(|stable| time.since(*stable) > WATCHED_AGE_MAX) {
            self.watched.forget(stable);
        }
        self.watched.admit(app)
    }

    /// Notes that a launch has started no process. Returns true if the record has changed.
    pub(super) fn note_failed_launch(&mut self, app: &App) -> bool {
        let is_last =
            |(last, _): &mut (Arc<App>, u32)| last.config_version() == app.config_version();
        let Some((last, launches)) = self.on_data.take_if(is_last) else { return false };
        self.on_data = (launches > 1).then(|| (last, launches - 1));
        true
    }
}

/// Returns the definition that the instances of `release` follow. It keeps its routes, which name
/// the ports of that release.
pub(super) fn with_settings(release: &Arc<App>, settings: &Arc<App>) -> Arc<App> {
    if release.version == settings.version {
        return settings.clone();
    }
    let mut app = App::join(release, settings);
    app.mezzo.routes.clone_from(&release.mezzo.routes);
    // The release may have got its digests after the launch.
    if release.config_version() == settings.config_version() {
        app.image_digests.clone_from(&settings.image_digests);
    }
    Arc::new(app)
}
