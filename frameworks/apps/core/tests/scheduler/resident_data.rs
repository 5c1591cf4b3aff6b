//! Backups, restores and moves of Marathon's persistent volumes.

use mezzo_apps_core::{Change, Command, Error, OperationRequest, VolumeId};
use mezzo_apps_model::api::VolumeState::{self, Contested, Kept, Used};
use mezzo_apps_model::backup::{OperationPhase, StartMove};
use mezzo_apps_model::{COMPOSE_SERVICE_LABEL, Definitions};
use mezzo_backups::{ErrorKind, Repository};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::images::with_image;
use crate::operations::{
    DB, add_storage, assert_no_remains, await_failure, back_up, finish, latest_snapshot, move_db,
    operation, refusal, restore, run_until, run_until_step, running, start, succeed,
};
use crate::steps::{Fault, Work};
use crate::world::{Records, World, id, resident};

pub fn database() -> World {
    let mut world = running(&[with_image(resident(DB, 1), "db:1")]);
    add_storage(&mut world);
    world
}

#[test]
fn restore_gives_the_instance_new_volumes_with_the_paused_state() {
    let mut world = database();
    let (agent, old) = world.volumes(DB).remove(0);
    succeed(&mut world, back_up());
    let (repository, snapshot) = latest_snapshot(&world);
    assert_eq!(repository, Repository::of(DB));

    let operation = start(&mut world, restore(DB, (repository, snapshot.clone())));
    run_until(&mut world, |world| world.volumes(DB).iter().any(|(_, new)| *new != old));

    let (home, new) = world.volumes(DB).remove(0);
    assert_eq!(
        (home, vec![world.disks.content(&new)]),
        (agent, world.steps.contents(&snapshot.id))
    );
    assert_eq!(finish(&mut world, &operation).phase, OperationPhase::Succeeded);
    assert_eq!(world.cluster.volumes().len(), 2);

    succeed(&mut world, back_up());
    assert!(latest_snapshot(&world).1.volumes[0].volume.chosen);
    assert_no_remains(&world);
}

#[test]
fn failed_move_continues_on_the_old_volumes() {
    for work in [Work::Prefill, Work::Restore] {
        let mut world = database();
        let before = (world.volumes(DB), world.cluster.volumes());
        world.steps.faults.insert(work, Fault::Fails(ErrorKind::DiskFull));

        let operation = start(&mut world, move_db());

        await_failure(&mut world, &operation);
        assert_eq!((world.volumes(DB), world.cluster.volumes()), before);
        assert_no_remains(&world);
    }
}

#[test]
fn stopped_app_moves_and_never_inherits_its_old_volume() {
    let mut world = database();
    let before = world.volumes(DB);
    world.update(DB, json!({"instances": 0}));

    succeed(&mut world, move_db());
    world.update(DB, json!({"instances": 2}));

    let after = world.volumes(DB);
    assert!(after[0].0 != before[0].0 && after[1].1 != before[0].1, "{after:?}");
    assert_no_remains(&world);
}

#[test]
fn update_during_the_stop_starts_no_task_on_the_old_volume() {
    let mut world = database();
    let operation = start(&mut world, move_db());

    run_until_step(&mut world, Work::Snapshot);
    world.put(&[json!({"id": DB, "cmd": "v2", "mem": 512})]);

    assert_eq!(finish(&mut world, &operation).phase, OperationPhase::Succeeded);
    assert_eq!(world.commands(DB), ["v2"]);
    assert_no_remains(&world);
}

#[test]
fn removal_of_the_app_during_a_move_leaves_no_copy() {
    for work in [Work::Upload, Work::Restore] {
        let mut world = database();
        let (_, volume) = world.volumes(DB).remove(0);
        let operation = start(&mut world, move_db());
        run_until_step(&mut world, work);

        // The removal asks for the deletion of the instance's volume.
        world.ledger().allow_deletion(&volume);
        world.checker.wiped.push(volume);
        world.change(Change::RemoveApp(id(DB)));

        await_failure(&mut world, &operation);
        world.run(120.0);
        assert!(world.cluster.unused_reservations().is_empty(), "{work:?}");
    }
}

#[test]
fn adoption_after_a_restore_of_the_masters_keeps_the_moved_data() {
    for is_during_move in [false, true] {
        let mut world = database();
        let mut backup = world.records.clone();
        let operation = start(&mut world, move_db());
        if is_during_move {
            run_until_step(&mut world, Work::Restore);
            backup = world.records.clone();
        }
        finish(&mut world, &operation);
        let moved = world.volumes(DB);

        world.restore(&backup);
        world.run(60.0);
        world.execute(Command::Adopt(id(DB))).unwrap();
        world.run(60.0);

        assert_eq!((world.volumes(DB), world.cluster.volumes().len()), (moved, 2));
    }
}

/// Ends the task, as a loss of power would, and restores the masters.
fn restore_without_task(world: &mut World, backup: &Records) {
    world.update(DB, json!({"instances": 0}));
    world.run(30.0);
    world.restore(backup);
    world.run(60.0);
}

fn adopt(world: &mut World) {
    world.execute(Command::Adopt(id(DB))).unwrap();
    world.run(60.0);
}

/// Chooses a persistent volume by its persistence id.
pub fn choose(world: &mut World, volume: &str) -> Result<(), Error> {
    let volume: VolumeId = volume.parse().unwrap();
    let instance = volume.instance().unwrap();
    let tasks = world.scheduler.instances(&instance.app).map(|own| own.task_id().to_string());
    world.checker.killed.extend(tasks);

    world.execute(Command::KeepVolumes(vec![volume], world.listing()))
}

/// Chooses a volume that the checks know as former data.
fn return_to(world: &mut World, volume: &str) {
    for (_, current) in world.volumes(DB) {
        world.checker.leave(&current);
    }
    world.disks.choose(volume);
    choose(world, volume).unwrap();
    world.run(60.0);
}

fn states(world: &World) -> Vec<VolumeState> {
    world.scheduler.volumes(&id(DB)).iter().map(|volume| volume.state).collect()
}

#[track_caller]
fn assert_waits_for_choice(world: &mut World) {
    assert_eq!((world.ids(DB), states(world)), (Vec::new(), vec![Contested; 2]));
    assert!(world.explain(DB).contains("mezzo app volumes keep /shop/db ID"));
    assert!(world.scheduler.needs_attention(&id(DB)));
    assert!(world.execute(Command::DeleteKeptVolumes(id(DB))).is_err());
}

#[test]
fn instance_waits_for_a_choice_if_the_backup_of_the_masters_lacks_the_end_of_its_move() {
    for phase in [None, Some(OperationPhase::Reserving), Some(OperationPhase::Restoring)] {
        let mut world = database();
        let mut backup = world.records.clone();
        let moving = start(&mut world, move_db());
        if let Some(phase) = phase {
            run_until(&mut world, |world| {
                let current = operation(world, &moving);
                current.phase == phase && current.to.is_some()
            });
            backup = world.records.clone();
        }
        finish(&mut world, &moving);
        let moved = world.volumes(DB);

        restore_without_task(&mut world, &backup);
        adopt(&mut world);
        world.fail_over();
        world.run(60.0);

        assert_waits_for_choice(&mut world);
        let from = Some(format!("host{}", moved[0].0));
        let drain = OperationRequest::Move(id("/"), StartMove { from, ..StartMove::default() });
        for request in [back_up(), move_db(), drain] {
            assert!(refusal(&mut world, request).contains("mezzo app volumes keep"));
        }

        choose(&mut world, &moved[0].1).unwrap();
        world.run(60.0);
        world.ledger = None;
        world.checker.wiped.extend(world.cluster.volumes().into_keys());
        world.execute(Command::DeleteKeptVolumes(id(DB))).unwrap();
        world.run(60.0);
        assert_eq!((world.volumes(DB), world.cluster.volumes().len()), (moved, 1), "{phase:?}");
        assert_no_remains(&world);
    }
}

#[test]
fn user_can_choose_the_volumes_of_an_agent_that_has_a_new_id() {
    let mut world = database();
    let backup = world.records.clone();
    succeed(&mut world, move_db());
    let moved = world.volumes(DB);
    restore_without_task(&mut world, &backup);
    adopt(&mut world);

    world.cluster.rejoin(moved[0].0);
    world.run(30.0);
    choose(&mut world, &moved[0].1).unwrap();
    world.run(60.0);

    assert_eq!(world.volumes(DB), moved);
}

#[test]
fn stopped_app_resumes_without_adoption_but_not_on_contested_volumes() {
    let mut world = database();
    world.update(DB, json!({"instances": 0}));
    let backup = world.records.clone();
    succeed(&mut world, move_db());

    restore_without_task(&mut world, &backup);
    assert!(world.held().is_empty());
    world.update(DB, json!({"instances": 2}));

    assert_waits_for_choice(&mut world);
}

#[test]
fn app_that_is_newer_than_the_backup_inherits_no_contested_volumes() {
    let mut world = running(&[]);
    add_storage(&mut world);
    let backup = world.records.clone();
    world.update(DB, with_image(resident(DB, 1), "db:1"));
    succeed(&mut world, move_db());
    let moved = world.volumes(DB);

    restore_without_task(&mut world, &backup);
    world.update(DB, with_image(resident(DB, 1), "db:1"));
    assert_waits_for_choice(&mut world);

    choose(&mut world, &moved[0].1).unwrap();
    world.run(60.0);
    assert_eq!(world.volumes(DB), moved);
}

#[test]
fn newer_volumes_of_a_late_agent_are_no_leftovers() {
    let mut world = database();
    let original = world.volumes(DB);
    let backup = world.records.clone();
    succeed(&mut world, move_db());
    let moved = world.volumes(DB);
    world.update(DB, json!({"instances": 0}));

    world.cluster.set_unreachable(moved[0].0, true);
    restore_without_task(&mut world, &backup);
    world.checker.leave(&moved[0].1);
    adopt(&mut world);
    return_to(&mut world, &original[0].1);
    world.cluster.set_unreachable(moved[0].0, false);
    world.run(600.0);

    assert_eq!((world.ids(DB).len(), states(&world)), (1, vec![Contested; 2]));
    assert!(world.execute(Command::DeleteKeptVolumes(id(DB))).is_err());
    return_to(&mut world, &moved[0].1);
    assert_eq!(world.volumes(DB), moved);
}

#[test]
fn user_can_undo_a_restore_and_an_earlier_backup_of_the_masters_doubts_that() {
    let mut world = database();
    let original = world.volumes(DB);
    succeed(&mut world, back_up());
    let request = restore(DB, latest_snapshot(&world));
    succeed(&mut world, request);

    // A task that has kept running shows which volumes are current.
    world.restore(&world.records.clone());
    world.run(60.0);
    assert_eq!(states(&world), [Used, Kept]);
    let backup = world.records.clone();

    return_to(&mut world, &original[0].1);
    assert_eq!(world.volumes(DB), original);
    assert_no_remains(&world);

    restore_without_task(&mut world, &backup);
    adopt(&mut world);
    assert_waits_for_choice(&mut world);
}

#[test]
fn refuses_a_compose_service_of_the_previous_release() {
    let mut service = with_image(resident(DB, 1), "db:1");
    service["labels"] = json!({COMPOSE_SERVICE_LABEL: "db"});
    let data = json!({"containerPath": "/data", "hostPath": "data/_data", "mode": "RW"});
    service["container"]["volumes"].as_array_mut().unwrap().push(data);
    let mut world = running(&[service]);

    assert!(refusal(&mut world, move_db()).contains("first apply its Compose file"));
}

#[test]
fn returning_app_waits_for_a_choice_that_the_backup_of_the_masters_lacks() {
    let mut world = database();
    world.ledger = None;
    let (_, first) = world.volumes(DB).remove(0);
    succeed(&mut world, move_db());
    let removal = Definitions { removed: [id(DB)].into(), ..Definitions::default() };
    world.change(Change::Define(removal));
    world.run(30.0);
    let backup = world.records.clone();

    let definition = with_image(resident(DB, 1), "db:1");
    world.put(std::slice::from_ref(&definition));
    world.run(30.0);
    return_to(&mut world, &first);
    restore_without_task(&mut world, &backup);
    world.put(&[definition]);
    world.run(60.0);

    assert_waits_for_choice(&mut world);
}

#[test]
fn refused_adoption_does_not_end_the_doubt_about_the_volumes() {
    let mut world = database();
    let (original, _) = world.volumes(DB).remove(0);
    let backup = world.records.clone();
    succeed(&mut world, move_db());
    let moved = world.ids(DB).remove(0);

    world.cluster.set_unreachable(original, true);
    world.restore(&backup);
    world.run(60.0);
    assert!(world.execute(Command::Adopt(id(DB))).is_err());
    world.cluster.report(&moved, TaskState::TaskGone);
    world.run(5.0);
    adopt(&mut world);
    world.cluster.set_unreachable(original, false);
    world.run(600.0);

    assert_waits_for_choice(&mut world);
}

#[test]
fn move_waits_for_the_end_of_a_task_that_was_given_up() {
    let mut world = database();
    let (agent, _) = world.volumes(DB).remove(0);
    let task = world.ids(DB).remove(0);
    world.cluster.set_unreachable(agent, true);
    world.run(5.0);
    world.kill(&task, false).unwrap();
    let id = start(&mut world, move_db());

    world.cluster.set_unreachable(agent, false);
    world.cluster.delay_exit(&task, 40_000);
    world.run(30.0);
    assert!(!operation(&world, &id).phase.has_ended());

    assert_eq!(finish(&mut world, &id).phase, OperationPhase::Succeeded);
}

#[test]
fn replacement_names_each_contested_volume_that_it_gives_up() {
    let mut world = database();
    let backup = world.records.clone();
    succeed(&mut world, move_db());
    restore_without_task(&mut world, &backup);
    adopt(&mut world);

    let harms = world.scheduler.harms_of(&Command::Replace { app: id(DB), index: 0 });
    assert_eq!(harms.unwrap().len(), 2);
}
