//! Updates and drains of an app whose role is at its quota limit.

use mezzo_apps_model::api::DeploymentState;
use serde_json::json;

use crate::cluster::ClusterExt;
use crate::world::{World, app, id};

const LIMIT: &str =
    "the quota limit for cpus of the role 'apps' leaves no room (needs 1, 2 of 2 in use)";

/// Returns a world in which two instances on the first of two agents use the whole quota.
fn at_limit() -> World {
    let mut world = World::running(1, &[app("/web", 2, json!({}))]);
    world.cluster.cpu_limit = Some(2.0);
    world.cluster.add_agent();
    world
}

fn drain_warning(world: &World) -> Option<String> {
    world.scheduler.status(world.now(), &id("/web"), |_| true).unwrap().drain_warning
}

#[test]
fn update_names_limit_at_once_and_in_reason_of_rollback() {
    let mut world = at_limit();
    let plan = world.put(&[app("/web", 2, json!({"cmd": "v2", "mezzo": {"progressDeadline": 6}}))]);
    let reason =
        |world: &World| world.scheduler.deployment_status(plan.id).unwrap().reason.unwrap();

    world.run(1.5);
    for text in [world.explain("/web"), reason(&world)] {
        assert!(text.contains(LIMIT) && text.contains("--min-capacity"), "{text}");
    }

    world.run(10.0);
    assert_eq!(world.state(&plan), DeploymentState::Failed);
    assert!(reason(&world).contains(LIMIT), "{}", reason(&world));
    assert_eq!(world.explain("/web"), "2 of 2 instances ready");
}

#[test]
fn drain_moves_one_instance_at_a_time() {
    let mut world = at_limit();
    // The checker must not hold the app to its strategy.
    world.checker.killed.extend(world.ids("/web"));
    // An older waiter must not take the room that the drain makes.
    world.put(&[app("/other", 1, json!({}))]);
    world.run(1.0);
    world.cluster.set_draining(0, true);
    world.run(1.1);
    assert!(drain_warning(&world).unwrap().contains(LIMIT));

    let end_ms = world.cluster.now_ms + 20_000;
    while world.step(end_ms) {
        assert!(world.scheduler.instances(&id("/web")).any(|instance| instance.is_ready()));
    }
    assert_eq!(world.tasks("/web", |task| task.agent), [1, 1]);
    assert_eq!((world.cluster.declined_drains, drain_warning(&world)), (1, None));
}

#[test]
fn drain_stops_no_instance_unless_that_makes_room() {
    for (limit, warning) in [(1.0, true), (3.0, false)] {
        let mut world = World::running(1, &[app("/web", 2, json!({}))]);
        let before = world.ids("/web");
        world.cluster.cpu_limit = Some(limit);
        world.cluster.set_draining(0, true);
        world.run(60.0);
        assert_eq!(world.ids("/web"), before);
        assert_eq!(world.explain("/web").contains("kills them at its deadline"), warning);
    }
}
