//! A fault stays with its index, its agent or its probe.

use mezzo_apps_model::api::DeploymentState;
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::world::{World, app};

#[test]
fn broken_agent_does_not_fail_a_release_that_works_elsewhere() {
    let settings = json!({"mezzo": {"maxFailures": 3, "minHealthyTime": 3}});
    let mut world = World::running(2, &[app("/web", 6, settings)]);
    let plan = world.update("/web", json!({"cmd": "picky"}));
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn failing_index_delays_no_other_index() {
    let mut world = World::running(1, &[app("/web", 2, json!({"backoffFactor": 100}))]);
    for _ in 0..3 {
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        world.run(2.0);
    }
    assert_eq!(world.tasks("/web", |task| task.index), [1]);
}

#[test]
fn instance_leaves_routing_with_its_second_failed_probe() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    for (is_healthy, routed) in [(false, 1), (true, 1), (false, 1), (false, 0), (true, 1)] {
        world.probe(&world.ids("/web")[0], is_healthy);
        world.run(1.0);
        assert_eq!(world.checker.published["/web"].len(), routed);
    }
}

#[test]
fn delay_of_a_canary_does_not_delay_the_stable_release() {
    let fields = json!({"backoffFactor": 200, "mezzo": {"canary": 1}});
    let mut world = World::running(1, &[app("/web", 1, fields)]);
    let old = world.ids("/web").remove(0);
    world.update("/web", json!({"cmd": "crash"}));
    world.kill(&old, false).unwrap();
    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v1"]);
}

#[test]
fn delay_grows_while_both_releases_fail() {
    let fields = json!({"backoffFactor": 2, "mezzo": {"canary": 1}});
    let mut world = World::running(1, &[app("/web", 1, fields)]);
    let old = world.ids("/web").remove(0);
    world.put(&[json!({"id": "/web", "cmd": "crash"})]);
    world.cluster.report(&old, TaskState::TaskFailed);
    for _ in 0..1200 {
        for task in world.cluster.tasks.values_mut() {
            task.command = "crash".to_owned();
        }
        world.run(0.1);
    }
    assert!(world.checker.launches() < 30, "{} launches", world.checker.launches());
}

#[test]
fn delay_of_a_canary_does_not_delay_the_successor_of_a_killed_instance() {
    let fields = json!({"backoffFactor": 200, "mezzo": {"canary": 1}});
    let mut world = World::running(1, &[app("/web", 1, fields)]);
    let old = world.ids("/web").remove(0);
    world.update("/web", json!({"cmd": "crash"}));
    world.probe(&old, false);
    world.cluster.report(&old, TaskState::TaskKilled);
    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v1"]);
}
