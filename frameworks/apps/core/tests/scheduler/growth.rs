//! Changes of the size of apps with volumes.

use mezzo_apps_core::{Change, Error};
use mezzo_apps_model::api::DeploymentState::{Failed, Succeeded};
use mezzo_proto::v1::TaskState;
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::cluster::ROLE;
use crate::world::{World, app, id, resident, with_volume};

/// Returns the memory and the volume size of each task, in MiB.
fn sizes(world: &World) -> Vec<[f64; 2]> {
    world.tasks("/db", |task| {
        [task.resources.mem_mb().to_f64(), task.resources.persistent_volumes().disk_mb().to_f64()]
    })
}

fn size(mem_mb: u32, volume_mb: u32) -> [Value; 1] {
    [json!({"id": "/db", "mem": mem_mb, "container": with_volume(volume_mb)})]
}

#[test]
fn app_gets_more_resources_and_larger_volumes_with_its_data() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    for agent in &mut world.cluster.agents {
        agent.free += "ports:[1-9]".parse::<Resources>().unwrap().allocate(ROLE);
    }
    let before = world.volumes("/db");

    let [mut larger] = size(512, 50);
    larger["requirePorts"] = json!(true);
    larger["portDefinitions"] = json!([{"port": 5}]);
    let plan = world.put(&[larger]);
    world.run(60.0);
    assert_eq!((world.state(&plan), world.volumes("/db")), (Succeeded, before));
    assert_eq!(sizes(&world), [[512.0, 50.0]; 2]);
    assert!(world.cluster.live_tasks().all(|task| task.resources.unreserved().is_empty()));
    assert!(world.cluster.live_tasks().all(|task| task.resources.ports().contains_value(5)));
}

#[test]
fn old_instance_runs_until_its_agent_has_room() {
    let mut world = World::running(1, &[resident("/db", 1), app("/web", 1, json!({"mem": 8000}))]);
    let before = world.ids("/db");
    let plan = world.put(&size(512, 10));
    world.run(100.0);
    assert_eq!(world.ids("/db"), before);
    assert_eq!(
        world.explain("/db"),
        "instance 0 keeps running with its old size until host0 has the additional resources: \
         not enough mem (needs 384 MiB, offered 64 MiB)"
    );

    world.cluster.report(&before[0], TaskState::TaskFailed);
    world.run(5.0);
    assert_eq!(sizes(&world), [[128.0, 10.0]]);

    world.change(Change::RemoveApp(id("/web")));
    world.run(5.0);
    assert_eq!((world.state(&plan), sizes(&world)), (Succeeded, vec![[512.0, 10.0]]));
}

#[test]
fn rollback_keeps_the_larger_volume_and_frees_the_rest() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.put(&size(512, 50));
    world.run(5.0);

    let rollback = world.scheduler.plan(world.now(), Change::RollBackApp(id("/db"), None)).unwrap();
    assert_eq!(
        world.scheduler.effects(&rollback, false),
        ["the volume data of /db keeps its size of 50 MiB"]
    );

    world.change(Change::RollBackApp(id("/db"), None));
    world.run(60.0);
    assert_eq!(sizes(&world), [[128.0, 50.0]]);
    assert!(world.cluster.unused_reservations().is_empty() && world.cluster.is_suppressed);

    let shrink = world.try_change(world.define(&size(128, 20)), true);
    assert!(matches!(shrink, Err(Error::Invalid(_))), "{shrink:?}");
    world.put(&[json!({"id": "/db", "cmd": "v2"})]);
}

#[test]
fn failed_shrink_finds_its_old_resources_again() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let settings = json!({"maxFailures": 3, "onFailure": "rollback-with-data"});
    world.put(&[json!({"id": "/db", "mem": 8000, "mezzo": settings})]);
    world.run(5.0);
    let plan = world.put(&[json!({"id": "/db", "mem": 128, "cmd": "crash"})]);
    world.put(&[app("/web", 1, json!({"mem": 4000}))]);
    world.run(60.0);
    assert_eq!((world.state(&plan), sizes(&world)), (Failed, vec![[8000.0, 10.0]]));
}

#[test]
fn undone_growth_frees_its_reservation() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let settings = json!({"progressDeadline": 10, "onFailure": "rollback-with-data"});
    world.put(&[json!({"id": "/db", "mem": 512, "cmd": "sick", "mezzo": settings})]);
    world.run(5.0);
    assert!(!world.cluster.unused_reservations().is_empty());
    world.fail_over();
    world.run(60.0);
    assert_eq!(sizes(&world), [[128.0, 10.0]; 2]);
    assert!(world.cluster.unused_reservations().is_empty());
}
