//! The parts of an app that only a user may change.
//!
//! - `settings-stay`: settings change only by a request that sets them. A rollback is no such
//!   request.
//! - `conditions-hold`: a release gets no instance before its migration has succeeded. Before its
//!   promotion, it gets only its canaries, and its deployment does not succeed. New settings change
//!   neither rule.
//! - `data-forward`: only a request starts an earlier release on data that a later release has
//!   used, or repeats a migration that has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_core::{DeploymentId, Instance, InstanceId, Plan, Scheduler};
use mezzo_apps_model::api::{DeploymentState, RunState};
use mezzo_apps_model::{App, PathId, Timestamp};

use super::Decision;
use crate::invariants::Failure;

#[derive(Default)]
pub(crate) struct Releases(BTreeMap<PathId, History>);

/// The facts about one app.
#[derive(Default)]
struct History {
    /// The definition after the previous round.
    definition: Option<Arc<App>>,
    /// The release that has asked for a promotion, and its deployment.
    unpromoted: Option<(Timestamp, DeploymentId)>,
    /// The release that waits for a job, and that job.
    migration: Option<(Timestamp, PathId)>,
    /// The tasks that were launched on data.
    launched: BTreeSet<String>,
    /// The last release that has run on each set of volumes. External volumes have the empty set.
    on_data: BTreeMap<Vec<String>, Arc<App>>,
    /// True if the job has succeeded since the last request for a run.
    has_migrated: bool,
}

impl Releases {
    /// Notes a request that may set the settings of its apps.
    pub(crate) fn allow_settings(&mut self, plan: &Plan) {
        for id in plan.apps.keys() {
            self.of(id).definition = None;
        }
    }

    /// Notes the releases of a request.
    pub(crate) fn note_plan(&mut self, plan: &Plan, is_rollback: bool) {
        let is_new = |id: &&PathId| {
            !is_rollback
                && plan.apps.get(*id).is_some_and(|app| app.release() == Some(plan.version))
        };
        for (id, transition) in plan.apps.iter().filter(|(_, app)| !app.keeps_release()) {
            let history = self.of(id);
            history.unpromoted = None;
            history.migration = None;

            if is_new(&id) {
                let job = transition.new.iter().flat_map(|app| &app.dependencies).find(is_new);
                history.migration = job.map(|job| (plan.version, job.clone()));
                history.has_migrated = false;
            } else {
                history.launched.clear();
                history.on_data.clear();
            }
        }
    }

    pub(crate) fn note_promotion(&mut self, app: &PathId) {
        self.of(app).unpromoted = None;
        self.of(app).migration = None;
    }

    pub(crate) fn note_run(&mut self, job: &PathId) {
        self.of(job).has_migrated = false;
    }

    /// Notes the start of a scheduler, whose records may lack the latest requests.
    pub(crate) fn forget_all(&mut self) {
        self.0.clear();
    }

    fn of(&mut self, app: &PathId) -> &mut History {
        self.0.entry(app.clone()).or_default()
    }

    pub(super) fn check(&mut self, core: &Scheduler) -> Result<(), Failure> {
        for app in core.catalog().apps(&PathId::root()) {
            let history = self.of(&app.id);
            history.observe(app, core);
            history.check_settings(app)?;
            if app.mezzo.canary.is_some() {
                history.check_promotion(app, core)?;
            }
        }
        Ok(())
    }

    pub(super) fn check_launch(
        &mut self,
        decision: &Decision,
        core: &Scheduler,
    ) -> Result<(), Failure> {
        let Decision::Launch { task, .. } = *decision else { return Ok(()) };
        let Some(launched) = InstanceId::parse(task).and_then(|id| core.instance(&id)) else {
            return Ok(());
        };

        let history = self.of(&launched.id.app);
        history.observe(&launched.app, core);
        history.check_conditions(launched, core)?;
        history.check_data(task, launched)
    }
}

impl History {
    fn observe(&mut self, app: &App, core: &Scheduler) {
        let has_succeeded = |job: &PathId| {
            core.runs(job).last().is_some_and(|run| run.state == RunState::Succeeded)
        };
        self.migration.take_if(|(_, job)| has_succeeded(job));
        if app.mezzo.runs_on_deploy() && has_succeeded(&app.id) {
            self.has_migrated |= core.runs(&app.id).iter().all(|run| run.state != RunState::Active);
        }

        if self.launched.is_empty() {
            return;
        }
        for instance in core.instances(&app.id).filter(|found| found.task.started_at.is_some()) {
            if self.launched.remove(instance.task_id().as_str()) {
                self.on_data.insert(data_of(instance), instance.app.clone());
            }
        }
    }

    fn check_settings(&mut self, app: &Arc<App>) -> Result<(), Failure> {
        // The record of the defaults in use follows the values that a rollback restores.
        let with_settings_of = |old: &App| App { defaulted: app.defaulted, ..App::join(app, old) };
        match self.definition.replace(app.clone()) {
            Some(old) if old.version != app.version && with_settings_of(&old) != **app => {
                let detail = format!("{} changes unasked from {old:?} to {app:?}", app.id);
                Err(Failure::new("settings-stay", detail))
            }
            _ => Ok(()),
        }
    }

    fn check_promotion(&mut self, app: &App, core: &Scheduler) -> Result<(), Failure> {
        let state_of = |id| core.deployment_status(id).map(|status| status.state);
        if let Some(id) = core.deployment_of(&app.id).map(|running| running.plan().id) {
            if state_of(id) == Some(DeploymentState::AwaitingPromotion) {
                self.unpromoted = Some((app.config_version(), id));
            }
        } else if self.unpromoted.and_then(|(_, id)| state_of(id))
            == Some(DeploymentState::Succeeded)
        {
            let detail = format!("the deployment of {} succeeds without a promotion", app.id);
            return Err(Failure::new("conditions-hold", detail));
        }
        Ok(())
    }

    fn check_conditions(&self, launched: &Instance, core: &Scheduler) -> Result<(), Failure> {
        let id = &launched.id.app;
        let release = launched.app.config_version();
        if let Some((waiting, job)) = &self.migration
            && *waiting == release
        {
            return Err(Failure::new("conditions-hold", format!("{id} starts without {job}")));
        }
        if self.unpromoted.is_none_or(|(unpromoted, _)| unpromoted != release) {
            return Ok(());
        }

        // A canary that leaves its agent runs beside its replacement.
        let active = core.instances(id).filter(|other| !other.task.stopping && !other.is_suspect());
        // An adopted task was launched before the restore, with any release.
        let canaries =
            active.filter(|other| !other.is_foreign && other.app.config_version() == release);
        let count = BTreeSet::from_iter(canaries.map(|canary| canary.index)).len();
        if Some(count as u32) > launched.app.mezzo.canary {
            let detail = format!("{id} gets {count} new instances without a promotion");
            return Err(Failure::new("conditions-hold", detail));
        }
        Ok(())
    }

    fn check_data(&mut self, task: &str, launched: &Instance) -> Result<(), Failure> {
        let app = &launched.app;
        if self.has_migrated {
            return Err(Failure::new("data-forward", format!("{task} repeats a migration")));
        }
        if let Some(last) = self.on_data.get(&data_of(launched))
            && last.config_version() > app.config_version()
            && (&last.cmd, &last.env) != (&app.cmd, &app.env)
        {
            let detail = format!("{task} starts on the data of the later release {}", last.version);
            return Err(Failure::new("data-forward", detail));
        }

        if app.has_data() {
            self.launched.insert(task.to_owned());
        }
        Ok(())
    }
}

/// Returns the ids of an instance's own volumes, or the names of its project's volumes.
fn data_of(instance: &Instance) -> Vec<String> {
    let names = instance.app.volume_keys(instance.index).into_iter().map(|key| key.to_string());
    names.chain(instance.volumes.clone()).collect()
}
