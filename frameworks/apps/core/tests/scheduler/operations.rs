//! The requests and waits that the tests of backups, restores and moves share.

use mezzo_apps_core::{Command, Error, OperationRequest};
use mezzo_apps_model::PathId;
use mezzo_apps_model::backup::{
    Operation, OperationKind, OperationPhase, RoleStorage, SetBackups, StartBackup, StartMove,
    StartRestore,
};
use mezzo_backups::{Repository, Snapshot, Storage};
use mezzo_tests_scripted_master::Task;
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::data_ledger::{Ledger, PROJECT};
use crate::data_owner::mount;
use crate::images::with_image;
use crate::steps::{Work, is_of_operation, view_at};
use crate::world::{World, app, id};

pub const DB: &str = "/shop/db";
pub const WEB: &str = "/shop/web";
/// Time within which an operation ends, whatever happens to its steps.
pub const OPERATION_MS_MAX: u64 = 2 * 3_600_000;

/// Returns an app with one instance that writes to the volumes with these names.
pub fn writer(name: &str, volumes: &[&str]) -> Value {
    let mounts = Vec::from_iter(volumes.iter().map(|volume| mount(volume, false)));
    with_image(app(name, 1, json!({"mezzo": {"volumes": mounts}})), "shop:1")
}

/// Returns three agents with running apps, watched by a [`Ledger`]. The role has no storage.
pub fn running(apps: &[Value]) -> World {
    let mut world = World::new(3);
    world.ledger = Some(Ledger::default());
    world.cluster.add_disk(10_000);
    world.put(apps);
    world.run(5.0);
    world
}

/// Returns a set of two volumes and two apps, whose role has a storage.
pub fn shop() -> World {
    let mut world = running(&[writer(DB, &["files"]), writer(WEB, &["cache", "files"])]);
    add_storage(&mut world);
    world
}

pub fn storage(bucket: &str) -> RoleStorage {
    RoleStorage {
        role: ROLE.to_owned(),
        storage: Storage::new(&format!("s3://{bucket}"), "key").unwrap(),
        password_version: 1,
        secret_key_version: 2,
    }
}

pub fn add_storage(world: &mut World) {
    succeed(world, OperationRequest::SetStorage(storage("bucket")));
    world.steps.history.clear();
}

pub fn back_up() -> OperationRequest {
    OperationRequest::BackUp(id(DB), StartBackup::default())
}

pub fn move_db() -> OperationRequest {
    OperationRequest::Move(id(DB), StartMove::default())
}

pub fn restore(target: &str, (repository, snapshot): (Repository, Snapshot)) -> OperationRequest {
    OperationRequest::Restore(id(target), restore_of(repository, vec![snapshot]))
}

pub fn restore_of(repository: Repository, snapshots: Vec<Snapshot>) -> StartRestore {
    StartRestore { repository, snapshots, role: None, to: None, force: false }
}

pub fn latest_snapshot(world: &World) -> (Repository, Snapshot) {
    world.steps.snapshots().pop().unwrap()
}

/// Starts a request for one set, and returns the id of its operation.
pub fn start(world: &mut World, request: OperationRequest) -> String {
    let mut operations = world.operate(request).unwrap();
    assert_eq!(operations.len(), 1);
    operations.remove(0).id
}

pub fn refusal(world: &mut World, request: OperationRequest) -> String {
    world.operate(request).unwrap_err().to_string()
}

pub fn operation(world: &World, id: &str) -> Operation {
    world.scheduler.operation(id).unwrap()
}

/// Returns the operations that have not ended.
pub fn unfinished(world: &World) -> Vec<Operation> {
    let mut operations = world.scheduler.operations(&PathId::root());
    operations.retain(|operation| !operation.phase.has_ended());
    operations
}

pub fn backups(world: &World) -> SetBackups {
    world.scheduler.set_backups(world.now(), &id(PROJECT)).remove(0)
}

/// Delivers single messages until `is_done`.
#[track_caller]
pub fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    let end_ms = world.cluster.now_ms + OPERATION_MS_MAX;
    while !is_done(world) {
        assert!(world.step(end_ms), "the wait does not end: {:#?}", unfinished(world));
    }
}

/// Runs until a step of this kind runs, and returns its task.
#[track_caller]
pub fn run_until_step(world: &mut World, work: Work) -> Task {
    run_until(world, |world| world.steps.task(work, &world.cluster).is_some());
    world.steps.task(work, &world.cluster).unwrap()
}

/// Runs until an operation has ended, and its apps have had time to start.
#[track_caller]
pub fn finish(world: &mut World, id: &str) -> Operation {
    run_until(world, |world| operation(world, id).phase.has_ended());
    world.run(30.0);
    operation(world, id)
}

#[track_caller]
pub fn succeed(world: &mut World, request: OperationRequest) -> Operation {
    let id = start(world, request);
    let ended = finish(world, &id);
    assert_eq!(ended.phase, OperationPhase::Succeeded, "{ended:#?}");
    ended
}

/// Runs until an operation has failed, and returns its error.
#[track_caller]
pub fn await_failure(world: &mut World, id: &str) -> String {
    let ended = finish(world, id);
    assert_eq!(ended.phase, OperationPhase::Failed, "{ended:#?}");
    ended.error.unwrap()
}

/// Reports the presence of its client to each move that is about to stop its set.
pub fn report_clients(world: &mut World) {
    for operation in unfinished(world) {
        if operation.kind == OperationKind::Move && operation.phase == OperationPhase::Stopping {
            _ = world.execute(Command::ContinueCopy(operation.id));
        }
    }
}

/// Does the work of the client of a move without a storage.
pub fn copy(world: &mut World, operation: &Operation) -> Result<(), Error> {
    let copy = operation.copy.as_ref().unwrap();
    let [source, target] = [&copy.source, &copy.target]
        .map(|task| world.cluster.tasks[&task.as_ref().unwrap().task_id].clone());

    for path in &copy.paths {
        let original = &view_at(&source, path).volume;
        let content = world.disks.content(original);
        world.disks.fill(&view_at(&target, path).volume, content, Some(original));
    }
    world.execute(Command::ConfirmCopy(operation.id.clone()))
}

/// Returns the kinds of the steps that have started, oldest first.
pub fn history(world: &World) -> Vec<Work> {
    world.steps.history.iter().filter_map(|step| Work::of(&step.action)).collect()
}

/// Returns the agents and volumes of the tasks of both apps.
pub fn places(world: &World) -> Vec<(usize, Vec<String>)> {
    [world.views(DB), world.views(WEB)].concat()
}

pub fn tasks(world: &World) -> Vec<String> {
    [world.ids(DB), world.ids(WEB)].concat()
}

pub fn home(world: &World) -> usize {
    world.views(DB)[0].0
}

/// Checks that no step runs, and that the cluster reserves only the tasks and the listed volumes.
#[track_caller]
pub fn assert_no_remains(world: &World) {
    let steps = world.cluster.live_tasks().filter(|task| is_of_operation(task));
    assert_eq!(Vec::from_iter(steps.map(|task| &task.id)), [""; 0]);

    let listed = world.scheduler.volumes(&PathId::root());
    for agent in world.cluster.agents.iter().filter(|agent| !agent.is_gone) {
        for resource in agent.free.without(&agent.free.unreserved()).iter() {
            let id = resource.persistence_id();
            let is_listed = listed.iter().any(|volume| id == Some(volume.id.as_str()));
            assert!(is_listed, "no-leak: {} has {resource}", agent.hostname);
        }
    }
}
