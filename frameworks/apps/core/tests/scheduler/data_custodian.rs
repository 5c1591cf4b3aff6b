//! An operator who backs a project up, restores it and moves it at random, while its steps fail.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, OperationRequest};
use mezzo_apps_model::api::VolumeState;
use mezzo_apps_model::backup::{
    Operation, OperationKind, OperationPhase, StartBackup, StartMove, StartRestore, StepTask,
};
use mezzo_apps_model::{BackupMode, BackupPolicy, PathId};
use mezzo_backups::ErrorKind;
use serde_json::json;

use crate::cluster::ROLE;
use crate::data_ledger::{PROJECT, key};
use crate::images::with_image;
use crate::operations::{
    DB, add_storage, back_up, copy, report_clients, restore_of, run_until, storage, unfinished,
};
use crate::resident_data::choose;
use crate::simulation::{AGENTS, end_faults, pick};
use crate::steps::{Fault, Work};
use crate::world::{World, id, resident};
use crate::{backup_chains, bystanders};

/// An app with a persistent volume of Marathon.
const RESIDENT: &str = "/resident";
const WORKS: [Work; 5] = [Work::Upload, Work::Prefill, Work::Snapshot, Work::Commit, Work::Restore];
const FAULTS: [Fault; 6] = [
    Fault::Fails(ErrorKind::Unreachable),
    Fault::Fails(ErrorKind::DiskFull),
    Fault::Crashes,
    Fault::Hangs,
    Fault::LosesPause,
    Fault::IgnoresPause,
];

const PHASES: [OperationPhase; 9] = [
    OperationPhase::Reserving,
    OperationPhase::Uploading,
    OperationPhase::Prefilling,
    OperationPhase::Stopping,
    OperationPhase::Snapshotting,
    OperationPhase::Committing,
    OperationPhase::Restoring,
    OperationPhase::Copying,
    OperationPhase::Starting,
];

/// The ways in which an operation can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Success {
    Backup,
    Restore,
    Move,
    MoveByClient,
}

#[derive(Default)]
pub struct Custodian {
    pub successes: BTreeSet<Success>,
}

impl Custodian {
    /// Lets the project start. Most roles get a storage, and a first backup.
    pub fn begin(world: &mut World, has_resident: bool) -> Custodian {
        if has_resident {
            let mut app = with_image(resident(RESIDENT, 1), "db:1");
            app["container"]["volumes"][0]["containerPath"] = json!("own");
            world.put(&[app]);
        }

        world.run(10.0);
        if world.below(5) > 0 {
            add_storage(world);
            _ = world.operate(back_up());
        }
        Custodian::default()
    }

    pub fn act(world: &mut World) {
        match world.below(24) {
            0 => _ = world.operate(OperationRequest::SetStorage(storage("bucket"))),
            1 if world.below(4) == 0 => {
                _ = world.execute(Command::RemoveBackupStorage(ROLE.to_owned()));
            }
            2 => cancel_any(world),
            3 => draw_schedule(world),
            4..=6 => stop_beside_bystander(world),
            _ => start_operation(world),
        }
    }

    /// Notes the successes, and sometimes copies for a move that waits for its client.
    pub fn attend(&mut self, world: &mut World) {
        if world.below(2) == 0 {
            bystanders::dismiss(world);
        }

        check_choice(world);
        report_clients(world);
        for operation in world.scheduler.operations(&PathId::root()) {
            if operation.kind.is_transfer() {
                continue;
            }
            if can_copy(world, &operation) && world.below(3) > 0 {
                _ = copy(world, &operation);
            } else if operation.copy.is_some() && world.below(2) == 0 {
                _ = world.execute(Command::ContinueCopy(operation.id.clone()));
            }
            self.successes.extend(success(&operation));
        }
    }

    /// Ends the schedules and the faults of steps, and checks `operations-end`.
    pub fn end(&mut self, world: &mut World) {
        world.steps.faults.clear();
        bystanders::dismiss(world);
        let apps = world.scheduler.catalog().apps(&id(PROJECT));
        let scheduled = apps.filter(|app| app.mezzo.backup.is_some()).map(|app| app.id.clone());
        for app in Vec::from_iter(scheduled) {
            set_schedule(world, &app, json!(BackupPolicy::OFF));
        }

        // An operation may wait for each of the others.
        for operation in unfinished(world) {
            run_until(world, |world| unfinished(world).iter().all(|it| it.id != operation.id));
        }
        self.attend(world);

        if has_resident(world) {
            remove_resident(world);
        }
    }
}

/// Checks `restore-takes-record`: while the masters have never been restored, the scheduler chooses
/// the last backup of each set, and no backup fails for its predecessor.
fn check_choice(world: &World) {
    for operation in world.scheduler.operations(&PathId::root()) {
        let error = operation.error.unwrap_or_default();
        assert!(!error.contains("--take-over"), "restore-takes-record: {error}");
    }
    if world.records.contains_key("recovery:last") {
        return;
    }

    for backups in world.scheduler.set_backups(world.now(), &PathId::root()) {
        let ([volume], Some(last)) = (&backups.set.volumes[..], backups.last_backup) else {
            continue;
        };
        let chosen =
            backup_chains::choose(world, &backups.set.owner).expect("restore-takes-record");
        let mut snapshots = chosen.sets.iter().map(|set| &set.snapshot);
        let found = snapshots.find(|own| own.volumes.iter().any(|it| it.volume.label() == *volume));
        assert_eq!(found.map(|own| &own.id), Some(&last.id), "restore-takes-record: {volume}");
    }
}

pub fn has_resident(world: &World) -> bool {
    world.scheduler.catalog().app(&id(RESIDENT)).is_some()
}

/// Chooses the contested persistent volume that has the data.
pub fn choose_resident_data(world: &mut World) {
    let mut contested = world.scheduler.volumes(&id(RESIDENT));
    contested.retain(|volume| volume.state == VolumeState::Contested);

    let data = world.ledger().volume_of(&key("own", 0)).map(str::to_owned);
    contested.sort_by_key(|volume| Some(&volume.id) != data.as_ref());
    if let Some(volume) = contested.first() {
        _ = choose(world, &volume.id);
    }
}

/// Checks that the app runs again, and removes it with all its volumes.
fn remove_resident(world: &mut World) {
    world.run(70.0);
    let may_be_lost = world.cluster.agents.iter().any(|agent| agent.is_gone);
    assert!(may_be_lost || world.ids(RESIDENT).len() == 1, "{}", world.explain(RESIDENT));

    for volume in world.scheduler.volumes(&id(RESIDENT)) {
        world.ledger().allow_deletion(&volume.id);
        world.checker.wiped.push(volume.id);
    }
    world.change(Change::RemoveApp(id(RESIDENT)));
    _ = world.execute(Command::DeleteKeptVolumes(id(RESIDENT)));
}

/// Starts an operation, and runs until some phase, which the next fault or request then meets.
fn start_operation(world: &mut World) {
    // Most operations would otherwise wait for an agent, or for their predecessors.
    if world.below(3) > 0 {
        settle(world);
    }
    if world.below(3) == 0 {
        let work = pick(world, &WORKS);
        let fault = pick(world, &FAULTS);
        world.steps.faults.insert(work, fault);
    }

    let request = draw_request(world);
    if world.operate(request).is_err() {
        return;
    }

    let phase = pick(world, &PHASES);
    run_briefly(world, |world| unfinished(world).first().is_none_or(|first| first.phase == phase));
    for _ in 0..world.below(8) {
        world.step(world.cluster.now_ms + 100);
    }
}

/// Starts an operation whose set has a task that it must not stop.
fn stop_beside_bystander(world: &mut World) {
    settle(world);
    if let Some(request) = bystanders::draw(world) {
        _ = world.operate(request);
        run_briefly(world, |world| unfinished(world).is_empty());
    }
}

/// Ends the faults, and gives the operations some time to end.
fn settle(world: &mut World) {
    end_faults(world);
    world.steps.faults.clear();
    run_briefly(world, |world| unfinished(world).is_empty());
}

fn run_briefly(world: &mut World, is_done: impl Fn(&World) -> bool) {
    let end_ms = world.cluster.now_ms + 10_000;
    while !is_done(world) && world.step(end_ms) {
        report_clients(world);
    }
}

fn draw_request(world: &mut World) -> OperationRequest {
    let target = id(if has_resident(world) { RESIDENT } else { pick(world, &[PROJECT, DB, DB]) });
    let agent = format!("host{}", world.below(AGENTS));
    let to = (world.below(3) == 0).then(|| agent.clone());
    let snapshots = world.steps.snapshots();

    match world.below(10) {
        0..=2 => {
            let mode = Some(pick(world, &[BackupMode::Pause, BackupMode::Pause, BackupMode::Stop]));
            OperationRequest::BackUp(target, StartBackup { mode, ..StartBackup::default() })
        }
        3..=5 if !snapshots.is_empty() => {
            let (repository, snapshot) = pick(world, &snapshots);
            let owner = id(&repository.owner().unwrap());
            let request =
                StartRestore { to, force: true, ..restore_of(repository, vec![snapshot]) };
            OperationRequest::Restore(owner, request)
        }
        6 => {
            let request = StartMove { from: Some(agent), ..StartMove::default() };
            OperationRequest::Move(PathId::root(), request)
        }
        _ => OperationRequest::Move(target, StartMove { to, ..StartMove::default() }),
    }
}

fn success(operation: &Operation) -> Option<Success> {
    match operation.kind {
        _ if operation.phase != OperationPhase::Succeeded => None,
        OperationKind::Check | OperationKind::Inspect | OperationKind::Forget => None,
        OperationKind::Import | OperationKind::Export => None,
        OperationKind::Backup => Some(Success::Backup),
        OperationKind::Restore => Some(Success::Restore),
        OperationKind::Move if operation.backup.is_some() => Some(Success::Move),
        OperationKind::Move => Some(Success::MoveByClient),
    }
}

/// Returns whether both tasks of a client's copy can be reached.
fn can_copy(world: &World, operation: &Operation) -> bool {
    let is_reachable = |step: &StepTask| {
        let task = world.cluster.tasks.get(&step.task_id);
        task.is_some_and(|task| !world.cluster.agents[task.agent].is_silent())
    };
    let mut tasks = operation.copy.iter().flat_map(|copy| [&copy.source, &copy.target]);
    operation.copy.is_some() && tasks.all(|task| task.as_ref().is_some_and(is_reachable))
}

fn cancel_any(world: &mut World) {
    let operations = unfinished(world);
    if !operations.is_empty() {
        let operation = pick(world, &operations);
        _ = world.execute(Command::CancelOperation(operation.id));
    }
}

fn draw_schedule(world: &mut World) {
    let mode = pick(world, &["pause", "stop"]);
    set_schedule(world, &id(DB), json!({"cron": "*/30 * * * * *", "mode": mode}));
}

fn set_schedule(world: &mut World, app: &PathId, policy: serde_json::Value) {
    let Some(stored) = world.scheduler.catalog().app(app) else { return };
    let mut settings = json!(stored.mezzo);
    settings["backup"] = policy;
    world.put(&[json!({"id": app, "mezzo": settings})]);
}
