//! Machines that shut down, and masters that lose their agents.

use mezzo_apps_model::api::DeploymentState;
use serde_json::json;

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, job, resident};

const APPS: [&str; 5] = ["/web", "/single", "/node", "/db", "/job"];

/// Returns a world with one app of each kind on the first of three agents.
fn every_kind() -> World {
    let apps = [
        app("/web", 2, json!({})),
        app("/single", 1, json!({"labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"}})),
        app("/node", 1, json!({"mezzo": {"instances": "every"}})),
        resident("/db", 1),
        job(json!({"retries": 1}), "endless"),
    ];
    let mut world = World::running(1, &apps);
    world.cluster.add_agent();
    world.cluster.add_agent();
    world.run(1.0);
    world
}

fn agents(world: &World) -> [Vec<usize>; 5] {
    APPS.map(|name| {
        let mut agents = world.tasks(name, |task| task.agent);
        agents.sort_unstable();
        agents
    })
}

#[test]
fn masters_that_lose_all_agents_keep_all_routes_and_tasks() {
    let mut world = every_kind();
    let before = (APPS.map(|name| world.ids(name)), world.checker.published.clone());
    let launches = world.checker.launches();

    for agent in 0..3 {
        world.cluster.suspect(agent, false);
    }
    world.run(80.0);
    for agent in 0..3 {
        world.cluster.set_unreachable(agent, true);
    }
    world.run(400.0);

    world.fail_over();
    world.run(420.0);
    assert_eq!(world.checker.published, before.1);
    assert!(world.explain("/node").starts_with("0 of 3 instances ready, 3 unknown: host0"));

    // The agent with most instances returns last.
    for agent in [2, 1, 0] {
        world.cluster.set_unreachable(agent, false);
        world.run(8.0);
    }
    world.run(100.0);
    assert_eq!((APPS.map(|name| world.ids(name)), world.checker.published.clone()), before);
    assert_eq!(world.checker.launches(), launches);
}

#[test]
fn agent_without_instances_that_returns_first_causes_no_replacement() {
    for was_only_suspect in [true, false] {
        let mut world = World::running(1, &[app("/web", 1, json!({})), job(json!({}), "endless")]);
        world.cluster.add_agent();

        world.cluster.suspect(1, false);
        world.cluster.set_unreachable(0, true);
        world.run(5.0);
        if !was_only_suspect {
            world.cluster.set_unreachable(1, true);
            world.fail_over();
            world.run(100.0);
        }

        world.cluster.set_unreachable(1, false);
        world.run(5.0);
        world.reconnect();
        world.run(5.0);
        world.cluster.set_unreachable(0, false);
        world.run(60.0);
        assert_eq!((world.checker.launches(), world.cluster.live_tasks().count()), (2, 2));
    }
}

#[test]
fn shutdown_never_runs_a_singleton_twice() {
    let volume = json!({"containerPath": "data", "hostPath": "/srv", "mode": "RW"});
    for fields in [
        json!({"mezzo": {"spare": false}}),
        json!({"unreachableStrategy": "disabled"}),
        json!({"container": {"type": "MESOS", "volumes": [volume]}}),
    ] {
        let mut world = World::running(2, &[app("/web", 1, fields)]);
        world.cluster.set_shutting_down(0, true);
        world.run(1.0);
        assert_eq!((world.tasks("/web", |task| task.agent), world.peak_tasks), (vec![1], 1));
    }
}

#[test]
fn singleton_waits_for_its_end_after_new_leader_forgets_the_shutdown() {
    let fields = json!({"mezzo": {"spare": false, "preStop": {"wait": 5}}});
    let mut world = World::running(2, &[app("/web", 1, fields)]);
    let original = world.ids("/web");
    world.cluster.set_shutting_down(0, true);
    world.run(1.0);
    world.cluster.agents[0].is_shutting_down = false;
    world.fail_over();
    world.run(10.0);
    assert_ne!(world.ids("/web"), original);
    assert_eq!((world.ids("/web").len(), world.peak_tasks), (1, 1));
}

#[test]
fn agent_that_stays_away_is_replaced_soon_after_the_others_return() {
    let mut world = every_kind();
    for agent in 0..3 {
        world.cluster.set_unreachable(agent, true);
    }
    world.run(100.0);
    world.cluster.set_unreachable(1, false);
    world.run(25.0);
    assert_eq!(agents(&world), [vec![0, 0, 1, 1], vec![0], vec![0, 1, 2], vec![0], vec![0, 1]]);
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(agents(&world), [vec![1, 1], vec![0], vec![0, 1, 2], vec![0], vec![1]]);
}

#[test]
fn unreachable_instance_is_taken_back_before_its_replacement_is_ready() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    let original = world.ids("/web");
    world.cluster.set_unreachable(0, true);
    world.run(0.2);
    assert_eq!(world.ids("/web").len(), 2);
    assert!(world.checker.published["/web"].contains(&original[0]));
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(world.ids("/web"), original);
}

#[test]
fn app_on_every_agent_updates_without_unreachable_agent() {
    let mut world = every_kind();
    world.cluster.set_unreachable(2, true);
    let plan = world.put(&[json!({"id": "/node", "cmd": "v2"})]);
    world.run(5.0);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
    world.run(25.0 * 3600.0);
    assert_eq!(world.explain("/node"), "2 of 2 instances ready");
}

#[test]
fn shutdown_moves_apps_and_stops_the_rest_without_failures() {
    let mut world = every_kind();
    let volumes = world.volumes("/db");
    world.cluster.set_shutting_down(0, true);
    let end_ms = world.cluster.now_ms + 2000;
    while world.step(end_ms) {
        assert!(world.checker.published["/web"].len() >= 2 && world.ids("/single").len() <= 1);
    }
    let is_on_first = |world: &World| agents(world).map(|agents| agents.contains(&0));
    assert_eq!(is_on_first(&world), [false, false, false, false, true]);
    world.run(20.0);
    assert_eq!(is_on_first(&world), [false; 5]);

    world.cluster.set_shutting_down(0, false);
    world.run(31.0);
    assert_eq!(agents(&world).map(|agents| agents.len()), [2, 1, 3, 1, 1]);
    assert_eq!(world.volumes("/db"), volumes);
    assert_eq!(APPS.map(|name| world.scheduler.last_failure(&id(name))), [None; 5]);
}

#[test]
fn shutdown_stops_instance_without_room_unless_it_is_cancelled() {
    for is_cancelled in [false, true] {
        let mut world = World::running(1, &[app("/web", 1, json!({}))]);
        let original = world.ids("/web");
        world.cluster.set_shutting_down(0, true);
        world.run(5.0);
        assert_eq!(world.ids("/web"), original);

        world.cluster.set_shutting_down(0, !is_cancelled);
        world.run(3.0);
        assert_eq!(world.ids("/web").is_empty(), !is_cancelled);
        world.run(60.0);
        assert_eq!(world.checker.launches(), 1);
    }
}

#[test]
fn drain_lists_instances_that_cannot_move() {
    let mut world = every_kind();
    world.put(&[app("/tied", 1, json!({"constraints": [["hostname", "CLUSTER", "host0"]]}))]);
    world.run(1.0);
    let pinned = world.impact_of_drain(0).stopped;
    let apps = Vec::from_iter(pinned.iter().map(|instance| instance.name.as_str()));
    assert_eq!(apps, ["/db", "/job", "/node", "/tied"]);
}

#[test]
fn replaced_task_is_killed_although_its_agent_has_missed_the_search() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    world.cluster.set_unreachable(0, true);
    world.run(5.0);
    world.cluster.set_unreachable(0, false);
    world.cluster.suspect(0, false);
    world.reconnect();
    world.run(5.0);
    assert_eq!(world.ids("/web").len(), 2);

    world.cluster.trust(0);
    world.run(5.0);
    assert_eq!(world.tasks("/web", |task| task.agent), [1]);
}
