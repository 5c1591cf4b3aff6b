//! Apps whose tasks would not survive a stop, in the sets of backups and moves.
//!
//! `stop-is-harmless`: a backup or a move stops no task of a job, and a backup stops no task of an
//! app that has used up its restarts.

use mezzo_apps_core::{Change, Goal, Instance, InstanceId, OperationRequest, VolumePhase};
use mezzo_apps_model::BackupMode;
use mezzo_apps_model::backup::{OperationKind, OperationPhase, StartBackup, StartMove};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::data_owner::{mount, volumes};
use crate::operations::{unfinished, writer};
use crate::simulation::pick;
use crate::world::{World, id};

/// A job whose task runs until [`dismiss`].
const JOB: &str = "/shop/report";
/// An app that has given up after the failure of one of its two tasks.
const FRAGILE: &str = "/shop/fragile";

/// Adds a bystander to a set, and returns a request that needs the stop of that set.
pub fn draw(world: &mut World) -> Option<OperationRequest> {
    let mut shared = volumes(world);
    shared.retain(|own| own.phase() == VolumePhase::Current && own.key().index.is_none());
    let name = pick(world, &[JOB, JOB, FRAGILE]);

    let mut app = writer(name, &[]);
    app["cpus"] = json!(0.1);
    app["healthChecks"] = json!([]);
    app["mezzo"]["volumes"] = json!([mount(&shared.first()?.key().name, true)]);
    if name == JOB {
        app["mezzo"]["job"] = json!({});
        app.as_object_mut().unwrap().remove("instances");
    } else {
        app["mezzo"]["restart"] = json!({"attempts": 0});
        app["instances"] = json!(2);
    }

    world.try_change(world.define(&[app]), true).ok()?;
    world.run(5.0);
    if let [first, _] = &world.ids(FRAGILE)[..] {
        world.cluster.report(first, TaskState::TaskFailed);
    }

    let stop = StartBackup { mode: Some(BackupMode::Stop), ..StartBackup::default() };
    Some(match world.below(3) {
        0 => OperationRequest::Move(id(name), StartMove::default()),
        _ => OperationRequest::BackUp(id(name), stop),
    })
}

/// Lets the job finish, and removes the bystanders.
pub fn dismiss(world: &mut World) {
    for task in world.ids(JOB) {
        world.cluster.report(&task, TaskState::TaskFinished);
    }
    for app in [JOB, FRAGILE].map(id) {
        if world.scheduler.catalog().app(&app).is_some() {
            world.change(Change::RemoveApp(app));
        }
    }
}

/// Checks the first KILL of a task.
pub fn check_kill(world: &World, task: &str) {
    let instance = InstanceId::parse(task).and_then(|id| world.scheduler.instance(&id));
    let Some(Instance { id: own, goal: Goal::Running, .. }) = instance else { return };
    if ![JOB, FRAGILE].contains(&own.app.as_str()) || has_other_cause(world, task) {
        return;
    }

    let status = world.scheduler.status(world.now(), &own.app, |_| true);
    let has_given_up = status.is_some_and(|status| status.gave_up);
    for operation in unfinished(world) {
        let is_harmful = match operation.kind {
            OperationKind::Backup => own.app == id(JOB) || has_given_up,
            OperationKind::Move => own.app == id(JOB),
            _ => false,
        };
        let stops =
            operation.phase == OperationPhase::Stopping && operation.set.apps.contains(&own.app);
        assert!(!(stops && is_harmful), "stop-is-harmless: a {} stops {task}", operation.kind);
    }
}

/// Returns whether a drain, a shutdown or a transfer may have caused the stop of a task.
fn has_other_cause(world: &World, task: &str) -> bool {
    let Some(task) = world.cluster.tasks.get(task) else { return true };
    let agent = &world.cluster.agents[task.agent];
    let has_transfer = unfinished(world).iter().any(|operation| operation.kind.is_transfer());
    agent.is_draining || agent.is_shutting_down || has_transfer
}
