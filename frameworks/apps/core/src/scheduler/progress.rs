//! Decides whether a change is deployed.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::api::DeploymentState::{
    AwaitingPromotion, Failed, Paused, Running, Succeeded,
};
use mezzo_apps_model::api::{self, DeploymentState, RunState};
use mezzo_apps_model::{Job, PathId, Timestamp};
use mezzo_types::Now;

use super::Scheduler;
use crate::plan::Awaited;
use crate::workload::Workload;
use crate::{DeploymentId, RunningDeployment};

/// Time for an app that has neither a deployment nor a `progressDeadline`.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(600);
/// Maximum number of waiting apps that are examined for one app.
const INDIRECT_WAITS_MAX: usize = 64;

/// The state of an app, with its reason.
type AppVerdict = (DeploymentState, Option<String>);
/// Selects the other apps that a reason may name.
type MayView<'a> = &'a dyn Fn(&PathId) -> bool;

impl Scheduler {
    /// Combines the states of the named apps. The result is `Succeeded` only if each app runs the
    /// named release with all its instances, runs and routes, or did so until the next release.
    pub fn progress(&self, now: Now, query: &api::Progress, may_view: MayView) -> api::Deployment {
        // An apply that has waited for its turn can begin before the client asks again.
        let is_lost =
            |(id, release): &(&PathId, &Option<Timestamp>)| self.release_of(id) != **release;
        let mut judged = query.releases.iter().filter(|app @ (id, release)| {
            !(is_lost(app) && self.was_deployed(query, id, **release))
        });

        let verdicts = judged
            .clone()
            .map(|(id, release)| self.judge(now, id, *release, query.waited.0, may_view));
        let settings =
            query.replaced_settings.iter().map(|(id, version)| self.judge_settings(id, *version));
        let (state, reason) = worst(verdicts.chain(settings));

        // The deployment knows why it has failed, unless an earlier leader has ended it.
        let id = query.deployment_id.clone().unwrap_or_default();
        let known = DeploymentId::parse(&id).and_then(|id| self.deployment_status(id));
        let failure = known.as_ref().filter(|known| known.state == Failed).or_else(|| {
            let (id, release) = judged.find(is_lost)?;
            self.deployments.failure_since(id, (*release)?)
        });
        if let Some(failure) = failure
            && (state != Succeeded || failure.rollback_id.is_some())
        {
            return failure.clone();
        }

        let version = known.map_or(now.into(), |known| known.version);
        let apps = query.releases.keys().cloned().collect();
        api::Deployment { id, version, apps, state, reason, rollback_id: None }
    }

    /// Returns the state of a running deployment, as far as it concerns `apps`.
    pub(super) fn status_of(
        &self,
        deployment: &RunningDeployment,
        apps: Vec<PathId>,
        may_view: MayView,
    ) -> api::Deployment {
        let pending = apps.iter().filter(|id| deployment.pending().contains(id));
        let (state, reason) = worst(pending.map(|id| self.judge_release(id, may_view)));
        deployment.status(apps, if state == Succeeded { Running } else { state }, reason)
    }

    fn release_of(&self, id: &PathId) -> Option<Timestamp> {
        self.catalog.app(id).map(|app| app.config_version())
    }

    /// Returns whether the project's records show that an app has had a release with success. They
    /// do not show the first run of a job.
    fn was_deployed(&self, query: &api::Progress, id: &PathId, release: Option<Timestamp>) -> bool {
        let may_need_run = |version| {
            let app = self.catalog.app_version(id, version);
            app.is_none_or(|app| app.mezzo.job.as_ref().is_some_and(Job::runs_when_created))
        };
        query.release.as_ref().is_some_and(|own| self.projects.has_deployed(own, id, release))
            && !release.is_some_and(may_need_run)
    }

    pub(super) fn is_pending(&self, id: &PathId) -> bool {
        self.deployments.of(id).is_some_and(|running| running.pending().contains(id))
    }

    fn judge(
        &self,
        now: Now,
        id: &PathId,
        release: Option<Timestamp>,
        waited: Duration,
        may_view: MayView,
    ) -> AppVerdict {
        // The removal begins as soon as the other apps have succeeded.
        if release.is_none() && self.projects.is_pruned(id) {
            return (Succeeded, None);
        }
        if self.release_of(id) != release {
            return (Failed, Some(format!("{id}: the change was rolled back or replaced")));
        }
        let Some(workload) = self.workloads.get(id) else { return (Succeeded, None) };
        let verdict = self.judge_release(id, may_view);
        if workload.is_removed() {
            return verdict;
        }

        match verdict.0 {
            Succeeded => match self.wait_for_handover(id, may_view) {
                Some((state, reason)) => (state, Some(format!("{id}: {reason}"))),
                None => judge_first_run(workload),
            },
            Running if !self.is_pending(id) || workload.awaits_promotion() => {
                let app = workload.app();
                let deadline = app.mezzo.progress_deadline.map_or(DEFAULT_DEADLINE, |time| time.0);
                let limit = match workload.exceeded_limit() {
                    Some(limit) => limit,
                    None if waited < deadline => return verdict,
                    None => {
                        format!("not all instances are ready after {} s", deadline.as_secs_f64())
                    }
                };
                let cause = self.obstacle(now, app, may_view).map(|cause| format!("; {cause}"));
                (Failed, Some(format!("{id}: {limit}{}", cause.unwrap_or_default())))
            }
            _ => verdict,
        }
    }

    /// Fails if an app has the settings of the version `replaced` again.
    fn judge_settings(&self, id: &PathId, replaced: Timestamp) -> AppVerdict {
        match (self.catalog.app(id), self.catalog.app_version(id, replaced)) {
            (Some(app), Some(former)) if app.same_definition(&former) => {
                (Failed, Some(format!("{id}: the change of its settings was undone")))
            }
            _ => (Succeeded, None),
        }
    }

    /// Returns the state of an app's newest release.
    fn judge_release(&self, id: &PathId, may_view: MayView) -> AppVerdict {
        let Some(workload) = self.workloads.get(id) else { return (Succeeded, None) };
        if let Some(reason) = &workload.releases().conditions.failure {
            return (Paused, Some(reason.clone()));
        }
        if self.inspections.iter().any(|inspection| inspection.failed.app == *id) {
            let phrase = "the release has failed; its agents look for changes in its volumes";
            return (Running, Some(format!("{id}: {phrase}")));
        }
        if let Some(loss) = self.awaited_image(id) {
            return (Paused, Some(format!("{id}: {loss}")));
        }
        if let Some((Paused, reason)) = self.wait_for_dependencies(id, may_view) {
            return (Paused, Some(format!("{id}: {reason}")));
        }

        if workload.awaits_promotion() && workload.has_full_strength() {
            (AwaitingPromotion, None)
        } else if workload.is_complete() && !self.is_held(id) {
            (Succeeded, None)
        } else {
            let phrase = workload.quota_phrase().or_else(|| workload.unconfirmed_stop_phrase());
            (Running, phrase.map(|phrase| format!("{id}: {phrase}")))
        }
    }

    /// Describes the app for which the new routes and aliases of an app wait.
    pub(super) fn wait_for_handover(
        &self,
        id: &PathId,
        may_view: MayView,
    ) -> Option<(DeploymentState, String)> {
        let (state, other) =
            self.describe_wait(self.catalog.handovers.awaited_by(id)?, may_view)?;
        Some((
            state,
            format!(
                "the change of addresses waits for {other}; apply the corrected or the old file, or give up the old addresses with `mezzo app promote {id}`"
            ),
        ))
    }

    /// Describes the other app that an app's newest release waits for. The state is `Paused` if
    /// that app needs a user.
    pub(super) fn wait_for_dependencies(
        &self,
        id: &PathId,
        may_view: MayView,
    ) -> Option<(DeploymentState, String)> {
        let awaited = &self.workloads.get(id)?.releases().conditions.after;
        let (state, other) = self.describe_wait(awaited, may_view)?;
        Some((
            state,
            format!("the deployment waits for {other}; `mezzo app promote {id}` skips the wait"),
        ))
    }

    fn describe_wait(
        &self,
        awaited: &Awaited,
        may_view: MayView,
    ) -> Option<(DeploymentState, String)> {
        let (state, id, clause) = match self.find_stall(awaited) {
            Some((id, clause)) => (Paused, id, format!(", which {clause}")),
            None => (Running, awaited.keys().next()?, String::new()),
        };
        Some((state, if may_view(id) { format!("{id}{clause}") } else { "another app".to_owned() }))
    }

    /// Returns an app that is awaited directly or through other apps, and that needs a user.
    fn find_stall<'a>(&'a self, awaited: &'a Awaited) -> Option<(&'a PathId, String)> {
        let mut waiting = BTreeSet::new();
        let mut has_progress = false;
        let mut stack = Vec::from_iter(awaited);
        while let Some((id, release)) = stack.pop() {
            if let Some(clause) = release.and_then(|release| self.stall(id, release)) {
                return Some((id, clause));
            }
            match self.workloads.get(id).map(|other| &other.releases().conditions.after) {
                Some(after) if !after.is_empty() && waiting.len() < INDIRECT_WAITS_MAX => {
                    if waiting.insert(id) {
                        stack.extend(after);
                    }
                }
                _ => has_progress = true,
            }
        }

        // A later change can reverse a dependency.
        if has_progress { None } else { Some((waiting.first()?, "waits in a cycle".to_owned())) }
    }

    /// Returns the reason why an awaited release will not be deployed without a user, as a clause.
    fn stall(&self, id: &PathId, release: Timestamp) -> Option<String> {
        let Some(workload) = self.workloads.get(id).filter(|found| !found.is_removed()) else {
            return Some("was removed".to_owned());
        };

        Some(if !workload.releases().continues(release) {
            "was rolled back".to_owned()
        } else if workload.failed_deploy_run().is_some() {
            format!("has not succeeded; correct it, or repeat it with `mezzo job run {id}`")
        } else if workload.awaits_promotion() {
            format!("needs `mezzo app promote {id}`")
        } else if workload.releases().conditions.failure.is_some() {
            "is paused".to_owned()
        } else if !self.is_pending(id) && !workload.releases().conditions.needs_run {
            "has not been deployed".to_owned()
        } else {
            return None;
        })
    }
}

/// A job that runs when it is created is deployed when a run has succeeded.
fn judge_first_run(workload: &Workload) -> AppVerdict {
    let is_required = workload.app().mezzo.job.as_ref().is_some_and(Job::runs_when_created)
        && workload.runs().iter().all(|run| run.state != RunState::Succeeded);
    if !is_required || workload.runs().is_empty() {
        return (Succeeded, None);
    }
    match workload.failed_run() {
        Some(run) => (Failed, Some(format!("{}: {run}", workload.id()))),
        None => (Running, None),
    }
}

/// Returns the first of the verdicts that are furthest from success.
fn worst(verdicts: impl IntoIterator<Item = AppVerdict>) -> AppVerdict {
    let order = [Failed, Paused, Running, AwaitingPromotion, Succeeded];
    let rank = |(state, reason): &AppVerdict| {
        (order.iter().position(|other| other == state), reason.is_none())
    };
    verdicts.into_iter().min_by_key(rank).unwrap_or((Succeeded, None))
}
