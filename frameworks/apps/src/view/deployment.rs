//! Deployments and their plans.

use mezzo_apps_core::{Action, DeploymentId, Plan, RunningDeployment, Scheduler};
use mezzo_apps_model::{
    CurrentAction, DeploymentAction, DeploymentPlan, DeploymentStep, PathId, ReadinessResult,
    Timestamp,
};
use serde::Serialize;

/// A reference to a deployment, in an app or an error.
#[derive(Serialize)]
pub(crate) struct DeploymentRef {
    id: String,
}

impl DeploymentRef {
    pub(crate) fn new(id: DeploymentId) -> Self {
        Self { id: id.to_string() }
    }
}

/// The response to a request that starts a deployment.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StartedDeployment {
    version: Timestamp,
    deployment_id: String,
}

impl StartedDeployment {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { version: plan.version, deployment_id: plan.id.to_string() }
    }
}

/// The plan in an event.
#[derive(Serialize)]
pub(super) struct PlanView {
    id: String,
    steps: Vec<DeploymentStep>,
    version: Timestamp,
}

impl PlanView {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { id: plan.id.to_string(), steps: steps(plan), version: plan.version }
    }
}

/// Returns an entry of `/v2/deployments`.
pub(crate) fn deployment(core: &Scheduler, deployment: &RunningDeployment) -> DeploymentPlan {
    let plan = deployment.plan();
    let current = plan.steps.get(deployment.step()).into_iter().flatten();
    let current = current.map(|current| CurrentAction {
        action: action(plan, current),
        readiness_check_results: readiness(core, &current.app),
    });
    let (affected_pods, affected_apps) = plan.apps.keys().cloned().partition(|id| is_pod(plan, id));

    DeploymentPlan {
        id: plan.id.to_string(),
        version: plan.version,
        affected_apps,
        affected_pods,
        steps: steps(plan),
        current_actions: current.collect(),
        current_step: deployment.step() + 1,
        total_steps: plan.steps.len(),
    }
}

pub(crate) fn steps(plan: &Plan) -> Vec<DeploymentStep> {
    plan.steps.iter().map(|actions| step(plan, actions)).collect()
}

pub(super) fn step(plan: &Plan, actions: &[Action]) -> DeploymentStep {
    DeploymentStep { actions: actions.iter().map(|entry| action(plan, entry)).collect() }
}

fn action(plan: &Plan, Action { kind, app }: &Action) -> DeploymentAction {
    let action = kind.name();
    if is_pod(plan, app) {
        DeploymentAction::Pod { action: action.replace("Application", "Pod"), pod: app.clone() }
    } else {
        DeploymentAction::App { action, app: app.clone() }
    }
}

fn is_pod(plan: &Plan, id: &PathId) -> bool {
    plan.apps
        .get(id)
        .is_some_and(|change| change.old.iter().chain(&change.new).any(|app| app.is_pod()))
}

/// Returns the results of an app's readiness checks. As in Marathon, they are reported only during
/// a deployment.
pub(super) fn readiness(core: &Scheduler, app: &PathId) -> Vec<ReadinessResult> {
    if core.deployment_of(app).is_none() {
        return Vec::new();
    }

    let results = core.instances(app).filter_map(|instance| {
        let name = &instance.app.readiness_checks.first()?.name;
        Some(ReadinessResult {
            name: name.clone(),
            task_id: instance.task_id().to_string(),
            ready: instance.task.ready,
        })
    });
    results.collect()
}
