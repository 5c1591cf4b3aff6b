//! Running deployments, their locks, and the results of ended deployments.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{self, DeploymentState};
use mezzo_limits::Budget;

use crate::catalog::VersionCache;
use crate::context::Context;
use crate::plan::PlanRecord;
use crate::store::{Snapshot, Table};
use crate::{ActionKind, DeploymentId, Event, Plan, tenant};

/// Number of ended deployments whose results the leader remembers, for clients that wait for them.
const ENDED_MAX: usize = 1000;

/// A plan that is being carried out.
#[derive(Debug)]
pub struct Deployment {
    plan: Arc<Plan>,
    step: usize,
    /// The apps of the current step that have not reached their definitions.
    pending: BTreeSet<PathId>,
}

impl Deployment {
    /// Returns the plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the index of the current step.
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

    /// Returns a plan with the unfinished work on the apps that are not `excluded`.
    pub(crate) fn remainder(&self, excluded: impl Fn(&PathId) -> bool) -> Plan {
        let mut plan = Plan::clone(&self.plan);
        plan.steps.drain(..self.step);
        if let Some(current) = plan.steps.first_mut() {
            current.retain(|action| self.pending.contains(&action.app));
        }

        for step in &mut plan.steps {
            step.retain(|action| !excluded(&action.app));
        }
        plan.steps.retain(|step| !step.is_empty());

        let unfinished = BTreeSet::from_iter(plan.steps.iter().flatten().map(|action| &action.app));
        plan.apps.retain(|id, _| unfinished.contains(id));
        plan
    }

    fn enter(&mut self, step: usize) {
        let actions = self.plan.steps.get(step).into_iter().flatten();
        let actions = actions.filter(|action| action.kind != ActionKind::Start);
        self.step = step;
        self.pending = actions.map(|action| action.app.clone()).collect();
    }
}

#[derive(Default)]
pub(crate) struct Deployments {
    running: BTreeMap<DeploymentId, Deployment>,
    locks: BTreeMap<PathId, DeploymentId>,
    ended: VecDeque<api::Deployment>,
    /// Number of running deployments by tenant.
    counts: Budget<PathId>,
}

impl Deployments {
    pub fn restore(
        snapshot: &mut Snapshot,
        versions: &mut VersionCache,
        cx: &mut Context,
    ) -> Deployments {
        let max = cx.config.deployments_max;
        let mut deployments =
            Deployments { counts: Budget::shared(max, max), ..Deployments::default() };

        let steps = BTreeMap::from_iter(snapshot.read::<(DeploymentId, usize)>(Table::Steps));
        for record in snapshot.read::<PlanRecord>(Table::Plans) {
            let plan = Arc::new(record.restore(versions));
            // Steps can be repeated, so a plan without a readable step starts over.
            let step = steps.get(&plan.id).copied().unwrap_or(0);
            let deployment = deployments.insert(plan.clone(), cx);
            deployment.enter(step);
            if deployment.pending.is_empty() {
                deployments.advance(plan.id, step, cx);
            }
        }
        deployments
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Deployment> {
        self.running.values()
    }

    pub fn get(&self, id: DeploymentId) -> Option<&Deployment> {
        self.running.get(&id)
    }

    /// Returns the deployment that has locked an app.
    pub fn of(&self, app: &PathId) -> Option<&Deployment> {
        self.running.get(self.locks.get(app)?)
    }

    pub fn ended(&self, id: DeploymentId) -> Option<&api::Deployment> {
        let id = id.to_string();
        self.ended.iter().rfind(|ended| ended.id == id)
    }

    /// Returns whether the tenant of `plan` may run one more deployment.
    pub fn has_room_for(&self, plan: &Plan) -> bool {
        self.counts.fits(&tenant::of_plan(plan), 1)
    }

    /// Starts a plan whose apps are not locked. Returns the deployment unless it has nothing to do.
    pub fn start(&mut self, plan: &Arc<Plan>, cx: &mut Context) -> Option<&Deployment> {
        cx.store.put(Table::Plans, plan.id, &PlanRecord::of(plan));
        self.insert(plan.clone(), cx);
        self.advance(plan.id, 0, cx)
    }

    /// Records that an app has reached its definition. Returns the app's deployment if its next
    /// step begins.
    pub fn complete(&mut self, app: &PathId, cx: &mut Context) -> Option<&Deployment> {
        let id = *self.locks.get(app)?;
        let deployment = self.running.get_mut(&id)?;
        if !deployment.pending.remove(app) || !deployment.pending.is_empty() {
            return None;
        }
        let step = deployment.step;
        cx.emit(Event::StepSucceeded(deployment.plan.clone(), step));
        self.advance(id, step + 1, cx)
    }

    /// Ends a deployment as failed, and returns it.
    pub fn fail(
        &mut self,
        id: DeploymentId,
        reason: &str,
        rollback: Option<DeploymentId>,
        cx: &mut Context,
    ) -> Option<Deployment> {
        let (failed, status) = self.end(id, DeploymentState::Failed, cx)?;
        status.reason = Some(reason.to_owned());
        status.rollback_id = rollback.map(|id| id.to_string());
        cx.emit(Event::StepFailed(failed.plan.clone(), failed.step));
        cx.emit(Event::DeploymentFailed(failed.plan.clone(), reason.to_owned()));
        Some(failed)
    }

    fn insert(&mut self, plan: Arc<Plan>, cx: &mut Context) -> &mut Deployment {
        let tenant = tenant::of_plan(&plan);
        self.counts.take(&tenant, 1);
        cx.store.assign(Table::Plans, plan.id, tenant);
        self.locks.extend(plan.apps.keys().map(|app| (app.clone(), plan.id)));
        self.running.entry(plan.id).or_insert(Deployment {
            plan,
            step: 0,
            pending: BTreeSet::new(),
        })
    }

    /// Moves to the first step from `first` on that has work, or ends the deployment.
    fn advance(&mut self, id: DeploymentId, first: usize, cx: &mut Context) -> Option<&Deployment> {
        let deployment = self.running.get_mut(&id)?;
        let plan = deployment.plan.clone();
        for step in first..plan.steps.len() {
            deployment.enter(step);
            cx.emit(Event::StepStarted(plan.clone(), step));
            if !deployment.pending.is_empty() {
                cx.store.put(Table::Steps, id, &(id, step));
                return self.get(id);
            }
            cx.emit(Event::StepSucceeded(plan.clone(), step));
        }

        self.end(id, DeploymentState::Succeeded, cx);
        cx.emit(Event::DeploymentSucceeded(plan));
        None
    }

    fn end(
        &mut self,
        id: DeploymentId,
        state: DeploymentState,
        cx: &mut Context,
    ) -> Option<(Deployment, &mut api::Deployment)> {
        let deployment = self.running.remove(&id)?;
        self.counts.release(&tenant::of_plan(&deployment.plan), 1);
        cx.store.delete(Table::Plans, id);
        cx.store.delete(Table::Steps, id);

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
