//! Resident apps.

use mezzo_marathon_core::Change;
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::world::{World, id, resident};

fn volumes(world: &World) -> Vec<(usize, String)> {
    world.tasks("/db", |task| (task.agent, task.volume().unwrap().to_owned()))
}

fn has_unused_reservation(world: &World) -> bool {
    world.cluster.agents.iter().any(|agent| agent.free != agent.free.unreserved())
}

#[test]
fn volumes_survive_update_and_scaling() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let before = volumes(&world);
    for (command, instances) in [("v2", 2), ("v2", 0), ("v3", 2)] {
        world.put(&[json!({"id": "/db", "cmd": command, "instances": instances})]);
        world.run(60.0);
        assert_eq!(world.commands("/db"), vec![command; instances]);
    }
    assert_eq!(volumes(&world), before);
}

#[test]
fn instance_waits_for_its_volume_under_new_agent_and_framework_ids() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    let before = volumes(&world);
    world.cluster.rejoin(0);
    world.cluster.set_unreachable(0, true);
    world.fail_over();
    world.cluster.subscribe("new-framework");
    world.run(1000.0);
    assert!(world.explain("/db").ends_with("the volumes of instance 0 are on host0"));
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(volumes(&world), before);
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
    let before = volumes(&world);
    world.cluster.report(&world.ids("/db")[0], TaskState::TaskFailed);
    world.run(61.0);
    assert_eq!(volumes(&world), before);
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
fn older_backup_destroys_no_volume() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.records.clear();
    world.fail_over();
    world.run(1.0);
    world.put(&[resident("/other", 1)]);
    world.run(60.0);
    assert!(has_unused_reservation(&world));
}
