//! Deployments and their plans.

use mezzo_marathon_core::{Action, Deployment, Plan, Scheduler};
use mezzo_marathon_model::PathId;
use serde_json::{Value, json};

pub(crate) fn deployment(core: &Scheduler, deployment: &Deployment) -> Value {
    let plan = deployment.plan();
    let current = plan.steps.get(deployment.step()).into_iter().flatten().map(|current| {
        let mut fields = action(plan, current);
        fields["readinessCheckResults"] = readiness(core, &current.app);
        fields
    });
    let (pods, apps): (Vec<_>, Vec<_>) = plan.apps.keys().partition(|id| is_pod(plan, id));
    json!({
        "id": plan.id.to_string(),
        "version": plan.version,
        "affectedApps": apps,
        "affectedPods": pods,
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
    plan.steps.iter().map(|actions| step(plan, actions)).collect()
}

pub(super) fn step(plan: &Plan, actions: &[Action]) -> Value {
    json!({ "actions": Value::from_iter(actions.iter().map(|entry| action(plan, entry))) })
}

fn action(plan: &Plan, Action { kind, app }: &Action) -> Value {
    match is_pod(plan, app) {
        true => json!({ "action": kind.name().replace("Application", "Pod"), "pod": app }),
        false => json!({ "action": kind.name(), "app": app }),
    }
}

fn is_pod(plan: &Plan, id: &PathId) -> bool {
    plan.apps
        .get(id)
        .is_some_and(|change| change.old.iter().chain(&change.new).any(|app| app.is_pod()))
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
