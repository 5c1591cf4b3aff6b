//! Running deployments, and the results of ended deployments.
//!
//! A deployment only reports the progress of its apps. It starts and stops nothing.

mod record;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mezzo_apps_model::api::{self, DeploymentState};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_limits::Budget;

use self::record::PlanRecord;
use crate::catalog::VersionCache;
use crate::round::Round;
use crate::store::{Snapshot, Store, Table};
use crate::{ActionKind, DeploymentId, Event, Plan};

/// Number of ended deployments whose results the leader remembers, for clients that wait for them.
const ENDED_MAX: usize = 1000;

/// A plan that is being carried out.
#[derive(Debug)]
pub struct RunningDeployment {
    plan: Arc<Plan>,
    step: usize,
    /// Number of finished actions at the beginning of the step.
    finished_actions: usize,
    /// The apps that have not reached their definitions.
    pending: BTreeSet<PathId>,
}

impl RunningDeployment {
    /// Returns the plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the index of the first step with an unfinished app.
    pub fn step(&self) -> usize {
        self.step
    }

    pub(crate) fn pending(&self) -> &BTreeSet<PathId> {
        &self.pending
    }

    pub(crate) fn status(
        &self,
        apps: Vec<PathId>,
        state: DeploymentState,
        reason: Option<String>,
    ) -> api::Deployment {
        let id = self.plan.id.to_string();
        api::Deployment { id, version: self.plan.version, apps, state, reason, rollback_id: None }
    }

    /// Moves past the finished steps. The last step ends when no app is pending.
    fn advance(&mut self, round: &mut Round) {
        while let Some(actions) = self.plan.steps.get(self.step) {
            let finished = actions[self.finished_actions..].iter().take_while(|action| {
                action.kind == ActionKind::Start || !self.pending.contains(&action.app)
            });
            self.finished_actions += finished.count();
            let is_last = self.step + 1 == self.plan.steps.len();
            if self.finished_actions < actions.len() || (is_last && !self.pending.is_empty()) {
                return;
            }

            round.emit(Event::StepSucceeded(self.plan.clone(), self.step));
            self.step += 1;
            self.finished_actions = 0;
            if !is_last {
                round.emit(Event::StepStarted(self.plan.clone(), self.step));
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct Deployments {
    running: BTreeMap<DeploymentId, RunningDeployment>,
    locks: BTreeMap<PathId, DeploymentId>,
    ended: VecDeque<api::Deployment>,
    /// Number of running deployments by tenant.
    counts: Budget<PathId>,
}

impl Deployments {
    pub fn restore(
        snapshot: &mut Snapshot,
        versions: &mut VersionCache,
        round: &mut Round,
    ) -> Deployments {
        let max = round.config.deployments_max;
        let mut deployments =
            Deployments { counts: Budget::shared(max, max), ..Deployments::default() };

        for record in snapshot.read::<PlanRecord>(Table::Plans) {
            deployments.insert(Arc::new(record.restore(versions)), round);
        }
        deployments
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &RunningDeployment> {
        self.running.values()
    }

    pub fn get(&self, id: DeploymentId) -> Option<&RunningDeployment> {
        self.running.get(&id)
    }

    /// Returns the deployment that has locked an app.
    pub fn of(&self, app: &PathId) -> Option<&RunningDeployment> {
        self.running.get(self.locks.get(app)?)
    }

    pub fn ended(&self, id: DeploymentId) -> Option<&api::Deployment> {
        let id = id.to_string();
        self.ended.iter().rfind(|ended| ended.id == id)
    }

    /// Returns whether the tenant of `plan` may run one more deployment.
    pub fn has_room_for(&self, plan: &Plan) -> bool {
        self.counts.fits(&plan.tenant(), 1)
    }

    /// Returns the first failed deployment of an app that is not older than `version`.
    pub fn failure_since(&self, app: &PathId, version: Timestamp) -> Option<&api::Deployment> {
        self.ended.iter().find(|ended| {
            ended.state == DeploymentState::Failed
                && ended.version >= version
                && ended.apps.binary_search(app).is_ok()
        })
    }

    /// Starts a plan whose apps are not locked.
    pub fn start(&mut self, plan: &Arc<Plan>, round: &mut Round) {
        round.store.put(Table::Plans, plan.id, &PlanRecord::of(plan));
        if !plan.steps.is_empty() {
            round.emit(Event::StepStarted(plan.clone(), 0));
        }
        self.insert(plan.clone(), round);
    }

    /// Lets the deployment of an app wait for that app again, because its settings have changed.
    pub fn rejoin(&mut self, app: &PathId) {
        if let Some(deployment) = self.locks.get(app).and_then(|id| self.running.get_mut(id)) {
            deployment.pending.insert(app.clone());
        }
    }

    /// Records that an app has reached its definition. Returns the plan that has thereby succeeded.
    pub fn complete(&mut self, app: &PathId, round: &mut Round) -> Option<Arc<Plan>> {
        let id = *self.locks.get(app)?;
        if self.running.get_mut(&id)?.pending.remove(app) { self.review(id, round) } else { None }
    }

    /// Ends a deployment as failed, and returns it.
    pub fn fail(
        &mut self,
        id: DeploymentId,
        reason: &str,
        rollback: Option<DeploymentId>,
        round: &mut Round,
    ) -> Option<RunningDeployment> {
        let (failed, status) = self.end(id, DeploymentState::Failed, &mut round.store)?;
        status.reason = Some(reason.to_owned());
        status.rollback_id = rollback.map(|id| id.to_string());
        round.emit(Event::StepFailed(failed.plan.clone(), failed.step));
        round.emit(Event::DeploymentFailed(failed.plan.clone(), reason.to_owned()));
        Some(failed)
    }

    fn insert(&mut self, plan: Arc<Plan>, round: &mut Round) {
        let tenant = plan.tenant();
        self.counts.take(&tenant, 1);
        round.store.assign(Table::Plans, plan.id, tenant);
        self.locks.extend(plan.apps.keys().map(|app| (app.clone(), plan.id)));

        let id = plan.id;
        let pending = plan.apps.keys().cloned().collect();
        self.running.insert(id, RunningDeployment { plan, step: 0, finished_actions: 0, pending });
        self.review(id, round);
    }

    fn review(&mut self, id: DeploymentId, round: &mut Round) -> Option<Arc<Plan>> {
        let deployment = self.running.get_mut(&id)?;
        deployment.advance(round);
        if !deployment.pending.is_empty() {
            return None;
        }

        round.emit(Event::DeploymentSucceeded(deployment.plan.clone()));
        self.end(id, DeploymentState::Succeeded, &mut round.store).map(|(ended, _)| ended.plan)
    }

    fn end(
        &mut self,
        id: DeploymentId,
        state: DeploymentState,
        store: &mut Store,
    ) -> Option<(RunningDeployment, &mut api::Deployment)> {
        let deployment = self.running.remove(&id)?;
        self.counts.release(&deployment.plan.tenant(), 1);
        store.delete(Table::Plans, id);

        let apps = Vec::from_iter(deployment.plan.apps.keys().cloned());
        for app in &apps {
            self.locks.remove(app);
        }

        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(deployment.status(apps, state, None));
        Some((deployment, self.ended.back_mut()?))
    }
}
