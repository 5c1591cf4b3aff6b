//! Backups, restores and moves of Marathon's persistent volumes.

use mezzo_apps_core::{Change, Command};
use mezzo_apps_model::COMPOSE_SERVICE_LABEL;
use mezzo_apps_model::backup::Phase;
use mezzo_backups::{ErrorKind, Repository};
use serde_json::json;

use crate::images::with_image;
use crate::operations::{
    DB, add_storage, assert_no_remains, await_failure, back_up, finish, latest_snapshot, move_db,
    refusal, restore, run_until, run_until_step, running, start, succeed,
};
use crate::steps::{Fault, Work};
use crate::world::{World, id, resident};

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
    assert_eq!(finish(&mut world, &operation).phase, Phase::Succeeded);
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
fn update_during_the_standstill_starts_no_task_on_the_old_volume() {
    let mut world = database();
    let operation = start(&mut world, move_db());

    run_until_step(&mut world, Work::Snapshot);
    world.put(&[json!({"id": DB, "cmd": "v2", "mem": 512})]);

    assert_eq!(finish(&mut world, &operation).phase, Phase::Succeeded);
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

#[test]
fn adoption_warns_of_a_start_on_the_volumes_from_before_a_move() {
    let mut world = database();
    let backup = world.records.clone();
    succeed(&mut world, move_db());
    let (agent, _) = world.volumes(DB).remove(0);

    // No task shows which volumes are current, as after a loss of power.
    world.update(DB, json!({"instances": 0}));
    world.run(30.0);
    world.restore(&backup);
    world.run(60.0);

    let steps = world.scheduler.plan_adoption(&id(DB)).unwrap();
    let warning = format!("host{agent} has volumes for instance 0 that are newer than the backup");
    assert!(steps.iter().any(|step| step.contains(&warning)), "{steps:?}");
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
