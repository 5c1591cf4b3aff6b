//! Resident apps.

use std::sync::Arc;

use mezzo_marathon_core::{Change, Command, Plan};
use mezzo_marathon_model::api::VolumeState::{self, Kept, Used};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::world::{World, app, id, resident};

fn has_unused_reservation(world: &World) -> bool {
    !world.cluster.unused_reservations().is_empty()
}

fn states(world: &World) -> Vec<VolumeState> {
    world.scheduler.volumes(&id("/")).iter().map(|volume| volume.state).collect()
}

/// Returns a world in which the deployment that created `/db` still waits for `/web`.
fn unfinished_creation() -> (World, Arc<Plan>) {
    let mut world = World::new(2);
    let plan = world.put(&[resident("/db", 2), app("/web", 1, json!({"cmd": "sick"}))]);
    world.run(5.0);
    (world, plan)
}

#[test]
fn volumes_survive_update_and_scaling() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let before = world.volumes("/db");
    for (command, instances) in [("v2", 2), ("v2", 0), ("v3", 2)] {
        world.put(&[json!({"id": "/db", "cmd": command, "instances": instances})]);
        world.run(60.0);
        assert_eq!(world.commands("/db"), vec![command; instances]);
    }
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn instance_waits_for_its_volume_under_new_agent_and_framework_ids() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    world.cluster.rejoin(0);
    world.cluster.set_unreachable(0, true);
    world.fail_over();
    world.cluster.subscribe("new-framework");
    world.run(1000.0);
    assert!(world.explain("/db").contains("instance 0 are on host0, which makes no offers"));
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn wipe_replaces_unreachable_instance_and_destroys_its_volume_later() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    world.cluster.set_unreachable(0, true);
    world.run(1000.0);
    assert_eq!(world.checker.launches(), 1);
    world.kill(&world.ids("/db")[0], true).unwrap();
    world.fail_over();
    world.run(1000.0);
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(world.tasks("/db", |task| task.agent), [1]);
    assert!(!has_unused_reservation(&world));
}

#[test]
fn failed_start_keeps_its_reservation_during_long_delay() {
    let mut world = World::running(1, &[resident("/db", 0)]);
    world.put(&[json!({"id": "/db", "instances": 1, "backoffSeconds": 60})]);
    world.run(0.0);
    let before = world.volumes("/db");
    world.cluster.report(&world.ids("/db")[0], TaskState::TaskFailed);
    world.run(61.0);
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn removal_destroys_volumes() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    world.checker.wiped.push("db.".to_owned());
    world.change(Change::RemoveApp(id("/db")));
    world.run(1.0);
    assert!(world.cluster.tasks.is_empty() && !has_unused_reservation(&world));
    world.run(700.0);
    assert!(world.cluster.is_suppressed);
}

#[test]
fn rollback_keeps_volumes_for_the_next_app_with_the_same_id() {
    for pause in [0.0, 1000.0] {
        let (mut world, plan) = unfinished_creation();
        let before = world.volumes("/db");
        world.change(Change::RollBack(plan.id));
        world.run(pause);
        world.fail_over();
        assert_eq!(states(&world), [if pause > 0.0 { Kept } else { Used }; 2]);
        world.put(&[resident("/db", 2)]);
        world.run(60.0);
        assert_eq!((world.volumes("/db"), states(&world)), (before, vec![Used; 2]));
    }
}

#[test]
fn kept_volumes_outlast_a_different_app_until_they_are_deleted() {
    let (mut world, plan) = unfinished_creation();
    world.change(Change::RollBack(plan.id));
    world.put(&[app("/db", 2, json!({}))]);
    world.run(5.0);
    assert_eq!(world.tasks("/db", |task| task.volume().is_none()), [true; 2]);
    world.change(Change::RemoveApp(id("/db")));
    world.run(5.0);
    assert_eq!(states(&world), [Kept; 2]);

    world.checker.wiped.push("db.".to_owned());
    world.execute(Command::DeleteKeptVolumes(id("/db"))).unwrap();
    world.run(1.0);
    assert!(states(&world).is_empty() && !has_unused_reservation(&world));
}

#[test]
fn return_to_an_earlier_version_of_a_group_keeps_volumes() {
    let mut world = World::new(1);
    let first = world.put(&[app("/web", 0, json!({}))]);
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    world.change(Change::RevertGroup(id("/"), first.version));
    world.run(5.0);
    assert_eq!(states(&world), [Kept]);
}

#[test]
fn cancelled_removal_keeps_the_volumes_that_still_exist() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    let removal = world.change(Change::RemoveApp(id("/db")));
    world.change(Change::RollBack(removal.id));
    world.run(5.0);
    assert_eq!(world.volumes("/db"), before);

    let removal = world.change(Change::RemoveApp(id("/db")));
    world.execute(Command::Cancel(removal.id)).unwrap();
    world.run(5.0);
    assert_eq!(states(&world), [Kept]);
}

#[test]
fn app_that_is_created_during_its_removal_starts_empty() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    world.checker.wiped.push(before[0].1.clone());
    world.change(Change::RemoveApp(id("/db")));
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    assert_ne!(world.volumes("/db"), before);
    assert_eq!(states(&world), [Used]);
}

#[test]
fn older_backup_destroys_no_volume() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.records.clear();
    world.fail_over();
    world.run(1.0);
    world.put(&[resident("/other", 1)]);
    world.run(60.0);
    assert!(has_unused_reservation(&world));
}
