//! Deployments and their plans.

use mezzo_marathon_core::{Action, Deployment, Plan, Scheduler};
use mezzo_marathon_model::PathId;
use serde_json::{Value, json};

pub(crate) fn deployment(core: &Scheduler, deployment: &Deployment) -> Value {
    let plan = deployment.plan();
    let current = plan.steps.get(deployment.step()).into_iter().flatten().map(|current| {
        let mut fields = action(current);
        fields["readinessCheckResults"] = readiness(core, &current.app);
        fields
    });
    json!({
        "id": plan.id.to_string(),
        "version": plan.version,
        "affectedApps": Vec::from_iter(plan.apps.keys()),
        "affectedPods": [],
        "steps": steps(plan),
        "currentActions": Value::from_iter(current),
        "currentStep": deployment.step() + 1,
        "totalSteps": plan.steps.len(),
    })
}

pub(super) fn plan(plan: &Plan) -> Value {
    json!({ "id": plan.id.to_string(), "steps": steps(plan), "version": plan.version })
}

pub(crate) fn steps(plan: &Plan) -> Value {
    plan.steps.iter().map(|actions| step(actions)).collect()
}

pub(super) fn step(actions: &[Action]) -> Value {
    json!({ "actions": Value::from_iter(actions.iter().map(action)) })
}

fn action(action: &Action) -> Value {
    json!({ "action": action.kind.name(), "app": action.app })
}

/// Returns the results of an app's readiness checks. As in Marathon, they are reported only during a deployment.
pub(super) fn readiness(core: &Scheduler, app: &PathId) -> Value {
    let instances = core.deployment_of(app).into_iter().flat_map(|_| core.instances(app));
    let results = instances.filter_map(|instance| {
        let name = &instance.app.readiness_checks.first()?.name;
        Some(json!({ "name": name, "taskId": instance.task_id().to_string(), "ready": instance.task.ready }))
    });
    results.collect()
}
