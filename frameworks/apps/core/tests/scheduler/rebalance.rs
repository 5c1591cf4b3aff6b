//! Spreading instances again.

use mezzo_apps_core::{Command, Error, Immovable};
use mezzo_apps_model::api::Rebalance;
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, resident};

/// Returns a world with six instances on the first of three agents.
fn crowded(fields: Value) -> World {
    let mut world = World::running(1, &[app("/web", 6, fields)]);
    world.cluster.add_agent();
    world.cluster.add_agent();
    world
}

fn start(world: &mut World) {
    world.execute(Command::Rebalance(id("/web"))).unwrap();
}

/// Returns the result, and the number of instances on each agent.
fn finish(world: &mut World) -> (Rebalance, [usize; 3]) {
    world.run(60.0);
    let status = world.scheduler.status(world.now(), &id("/web"), |_| true).unwrap();
    let result = status.rebalance.unwrap();
    assert!(!result.active && status.ready == 6, "{result:?}");
    let agents = world.tasks("/web", |task| task.agent);
    (result, [0, 1, 2].map(|agent| agents.iter().filter(|used| **used == agent).count()))
}

#[test]
fn moves_the_fewest_instances_within_the_strategy() {
    for (health, surge, peak) in [(1.0, 1.0, 7), (0.5, 0.0, 6)] {
        let strategy = json!({"minimumHealthCapacity": health, "maximumOverCapacity": surge});
        let mut world =
            crowded(json!({"upgradeStrategy": strategy, "mezzo": {"preStop": {"wait": 5}}}));
        // A waiting app keeps the offers coming, so freed room is offered before the declined
        // agents.
        world.put(&[app("/huge", 1, json!({"cpus": 99}))]);

        for moved in [4, 0] {
            start(&mut world);
            let (result, spread) = finish(&mut world);
            assert_eq!((result.moved, result.problem, spread), (moved, None, [2, 2, 2]));
            assert_eq!((world.checker.launches(), world.peak_tasks), (10, peak));
        }
    }
}

#[test]
fn respects_constraints_and_drains() {
    for (constraints, is_draining, expected) in [
        (json!([["rack", "GROUP_BY"]]), false, [2, 3, 1]),
        (json!([["rack", "CLUSTER"]]), false, [3, 0, 3]),
        (json!([["hostname", "UNLIKE", "host2"]]), false, [3, 3, 0]),
        (json!([]), true, [3, 0, 3]),
    ] {
        let mut world = crowded(json!({"constraints": constraints}));
        world.cluster.set_draining(1, is_draining);
        start(&mut world);
        let (result, spread) = finish(&mut world);
        assert_eq!((spread, result.moved as usize), (expected, 6 - expected[0]), "{constraints}");
    }
}

#[test]
fn continues_under_a_new_leader_and_ends_after_any_crash() {
    for effects in 0..40 {
        let mut world = crowded(json!({}));
        start(&mut world);
        world.crash_after = Some(effects);
        // A crash can lose the launch of a replacement.
        let (result, spread) = finish(&mut world);
        let has_lost_launch = result.problem.is_some_and(|problem| problem.contains("failed"));
        assert!(spread == [2, 2, 2] || has_lost_launch, "{effects}: {spread:?}");
    }
}

#[test]
fn keeps_the_old_instance_if_its_replacement_fails_hangs_or_has_no_room() {
    for problem in ["failed", "in time", "no room"] {
        let mut world = crowded(json!({"mezzo": {"progressDeadline": 20}}));
        let tasks = world.ids("/web");
        world.cluster.cpu_limit = (problem == "no room").then_some(6.0);

        start(&mut world);
        world.run(0.0);
        match world.ids("/web").iter().find(|task| !tasks.contains(task)) {
            Some(new) if problem == "failed" => world.cluster.report(new, TaskState::TaskFailed),
            Some(new) => world.cluster.tasks.get_mut(new).unwrap().next_step_ms = None,
            None => {}
        }

        let (result, _) = finish(&mut world);
        assert!(result.problem.unwrap().contains(problem), "{problem}");
        assert_eq!(world.ids("/web"), tasks, "{problem}");
    }
}

#[test]
fn states_a_demand_and_reports_a_lack_of_offers() {
    let mut world = crowded(json!({}));
    start(&mut world);
    world.calls.retain(|call| call.demand.is_some());
    world.run(1.0);
    assert_eq!(world.cluster.demands.len(), 1);
    assert!(finish(&mut world).0.problem.unwrap().contains("no agent has made an offer"));
}

#[test]
fn refuses_volumes_and_gives_way_to_a_deployment() {
    let mut world = crowded(json!({}));
    world.put(&[resident("/db", 2)]);
    world.run(5.0);

    start(&mut world);
    world.run(0.0);
    world.try_change(world.define(&[json!({"id": "/web", "cmd": "v2"})]), false).unwrap();
    for (name, expected) in [("/db", Immovable::Volumes), ("/web", Immovable::Deploying)] {
        let refusal = world.execute(Command::Rebalance(id(name)));
        assert!(matches!(refusal, Err(Error::NotRebalanceable(_, reason)) if reason == expected));
    }

    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v2"; 6]);
}

#[test]
fn drained_instance_goes_to_the_emptier_agent() {
    let mut world = World::running(3, &[resident("/db", 1), app("/web", 3, json!({}))]);
    assert_eq!(world.tasks("/db", |task| task.agent), [0]);
    world.cluster.set_draining(2, true);
    world.run(10.0);
    let mut agents = world.tasks("/web", |task| task.agent);
    agents.sort_unstable();
    assert_eq!(agents, [0, 1, 1]);
}

#[test]
fn restore_does_not_resume_a_rebalancing() {
    let mut world = World::running(1, &[app("/web", 6, json!({}))]);
    start(&mut world);
    world.run(1.0);
    let backup = world.records.clone();
    finish(&mut world);

    world.cluster.add_agent();
    world.restore(&backup);
    assert_eq!(finish(&mut world).1, [6, 0, 0]);
}
