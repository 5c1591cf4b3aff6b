//! Apps and jobs with external volumes. If all tasks are writers, `peak_tasks` shows whether two
//! ever overlapped.

use mezzo_apps_core::{Change, Input};
use mezzo_apps_model::api::DeploymentState;
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, job};

fn container(mode: &str, shared: bool) -> Value {
    let options = json!({"dvdi/driver": "ebs"});
    let external =
        json!({"name": "data", "provider": "dvdi", "options": options, "shared": shared});
    json!({"type": "MESOS", "volumes": [{"containerPath": "d", "mode": mode, "external": external}]})
}

/// Returns a writer that stops slowly, and whose strategies would start a replacement early.
pub fn writer(name: &str, command: &str) -> Value {
    let fields = json!({
        "cmd": command, "container": container("RW", false), "mezzo": {"preStop": {"wait": 2}},
        "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 1},
        "unreachableStrategy": {"inactiveAfterSeconds": 1, "expungeAfterSeconds": 2},
    });
    app(name, 1, fields)
}

fn force(world: &mut World, definition: Value) {
    let change = world.define(&[definition]);
    world.try_change(change, true).unwrap();
}

/// The requests that replace the task of `/db`.
const REPLACEMENTS: [fn(&mut World); 6] = [
    |world| force(world, writer("/db", "v2")),
    |world| _ = world.change(Change::Restart(vec![id("/db")])),
    |world| {
        let task = world.ids("/db").remove(0);
        world.kill(&task, true).unwrap();
    },
    |world| {
        force(world, json!({"id": "/db", "instances": 0}));
        force(world, json!({"id": "/db", "instances": 1}));
    },
    |world| {
        world.change(Change::RemoveApp(id("/db")));
        force(world, writer("/db", "v1"));
    },
    |world| {
        world.change(Change::RemoveApp(id("/db")));
        force(world, writer("/renamed", "v1"));
    },
];

#[track_caller]
fn assert_replaced(world: &mut World, original: &str) {
    world.run(60.0);
    let tasks = Vec::from_iter(world.cluster.live_tasks().map(|task| task.id.as_str()));
    assert!(tasks.len() == 1 && tasks != [original], "{tasks:?}");
    assert_eq!((world.peak_tasks, world.scheduler.deployments().count()), (1, 0));
}

#[test]
fn replacement_starts_after_the_writer_has_ended() {
    let moves: [fn(&mut World); 2] = [
        |world| world.cluster.set_draining(0, true),
        |world| world.cluster.set_shutting_down(0, true),
    ];

    for replace in REPLACEMENTS.into_iter().chain(moves) {
        let mut world = World::running(2, &[writer("/db", "v1")]);
        let original = world.ids("/db").remove(0);
        replace(&mut world);
        world.run(1.0);
        world.fail_over();
        assert_replaced(&mut world, &original);
    }
}

#[test]
fn no_request_replaces_an_unreachable_writer() {
    for replace in REPLACEMENTS {
        let mut world = World::running(2, &[writer("/db", "v1")]);
        let original = world.ids("/db").remove(0);
        world.cluster.set_unreachable(0, true);
        world.run(10.0);
        replace(&mut world);
        world.fail_over();
        world.run(1000.0);
        world.cluster.set_unreachable(0, false);
        assert_replaced(&mut world, &original);
    }
}

#[test]
fn silent_writer_is_replaced_when_its_agent_is_marked_gone() {
    let mut world =
        World::running(2, &[app("/db", 1, json!({"container": container("RW", false)}))]);
    let original = world.ids("/db").remove(0);

    world.cluster.suspect(0, true);
    world.run(60.0);
    world.cluster.set_unreachable(0, true);
    world.run(1000.0);
    assert!(world.explain("/db").contains("mezzo mark-agent-gone host0"));

    let mut status = world.cluster.tasks.remove(&original).unwrap().status;
    status.set_state(TaskState::TaskGoneByOperator);
    world.cluster.events.push_back(Input::Update(status));
    assert_replaced(&mut world, &original);
}

#[test]
fn rollback_stops_the_failed_writer_first() {
    let mut world = World::running(2, &[writer("/db", "v1")]);
    let plan = world.put(&[writer("/db", "sick")]);
    world.run(10.0);
    assert_eq!(world.commands("/db"), ["sick"]);
    let failed = world.ids("/db").remove(0);
    world.try_change(Change::RollBack(plan.id), true).unwrap();
    assert_replaced(&mut world, &failed);
}

#[test]
fn overlapping_runs_wait_for_an_app_and_for_each_other() {
    let mut world = World::running(2, &[writer("/db", "v1")]);
    let mut dump = job(json!({}), "exit");
    dump["container"] = container("RW", false);
    world.put(&[dump]);

    world.start_run("/job").unwrap();
    world.run(10.0);
    assert!(world.explain("/job").contains("volume data, to which /db writes on host0"));

    world.change(Change::RemoveApp(id("/db")));
    world.run(15.0);
    let succeeded =
        Vec::from_iter(world.scheduler.runs(&id("/job")).iter().map(|run| run.succeeded));
    assert_eq!((succeeded, world.peak_tasks), (vec![1, 1], 1));
}

#[test]
fn readers_and_shared_writers_run_together() {
    let with = |name, mode, shared| app(name, 2, json!({"container": container(mode, shared)}));
    let mut world = World::running(2, &[with("/a", "RW", true), with("/reader", "RO", false)]);
    let plan = world.put(&[writer("/db", "v1")]);
    world.run(10.0);
    assert_eq!(world.peak_tasks, 4);
    world.change(Change::RemoveApp(id("/a")));
    world.run(10.0);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn app_waits_for_an_agent_with_its_driver() {
    let mut world = World::new(1);
    world.cluster.agents[0].lacks_driver = true;
    let plan = world.put(&[writer("/db", "v1")]);
    assert!(world.scheduler.effects(&plan, false).concat().contains("data of /db starts empty"));
    world.run(5.0);
    assert!(world.explain("/db").contains("the volume driver ebs is not offered on 1 agent"));
    assert!(!world.cluster.limits_offers, "the agent may gain the driver");

    world.cluster.add_agent();
    world.run(5.0);
    assert_eq!(world.tasks("/db", |task| task.agent), [1]);
}

#[test]
fn shared_writer_that_always_waits_is_not_replaced_while_unreachable() {
    let fields = json!({
        "container": container("RW", true), "unreachableStrategy": "disabled",
        "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
    });
    let mut world = World::running(2, &[app("/db", 1, fields)]);
    world.cluster.set_unreachable(0, true);
    world.run(1.0);
    world.change(Change::Restart(vec![id("/db")]));
    world.run(60.0);
    assert_eq!(world.checker.launches(), 1);
}

#[test]
fn dead_writer_is_explained_and_not_replaced_until_its_cleanup_ends() {
    let mut world = World::running(2, &[writer("/db", "v1")]);
    let task = world.ids("/db").remove(0);
    world.cluster.delay_exit(&task, 60_000);
    world.run(1.0);
    world.fail_over();
    world.run(30.0);

    assert!(world.explain("/db").ends_with("still unmounting"), "{}", world.explain("/db"));
    assert!(!world.scheduler.instances(&id("/db")).any(|instance| instance.is_routed()));
    assert_replaced(&mut world, &task);
    assert_eq!(world.explain("/db"), "1 of 1 instance ready");
}
