//! Suspect agents and spares.

use mezzo_apps_core::Change;
use mezzo_apps_model::api::{DeploymentState, InstanceState};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::world::{World, app, id, job, resident};

/// Returns a world in which `/web` has one instance on each of three agents, and the ids of these
/// tasks.
fn spread(fields: Value) -> (World, Vec<String>) {
    let world = World::running(3, &[app("/web", 3, fields)]);
    let originals = world.ids("/web");
    (world, originals)
}

fn spares(world: &World) -> Vec<String> {
    let spares = world.scheduler.all_instances().filter(|instance| instance.is_spare());
    spares.map(|spare| spare.task_id().to_string()).collect()
}

#[test]
fn spare_restores_capacity_while_original_is_unknown_and_routed() {
    let (mut world, originals) = spread(json!({}));
    world.cluster.suspect(0, true);
    world.run(4.0);
    assert_eq!(world.tasks("/web", |task| task.index), [0, 0, 1, 2]);
    assert!(world.checker.published["/web"].contains(&originals[0]));

    let status = world.scheduler.status(world.now(), &id("/web"), |_| true).unwrap();
    let original = status.instances.iter().find(|found| found.task_id == originals[0]).unwrap();
    assert_eq!((original.state, status.ready, status.unknown), (InstanceState::Unknown, 3, 1));
    assert_eq!(
        world.explain("/web"),
        "3 of 3 instances ready, 1 unknown: host0 has not answered for 4 s"
    );
}

#[test]
fn flapping_agent_causes_one_spare_that_stops_after_the_probation() {
    let (mut world, originals) = spread(json!({}));
    for _ in 0..3 {
        world.cluster.suspect(0, true);
        world.run(30.0);
        world.fail_over();
        world.cluster.trust(0);
        world.run(29.0);
        assert_eq!((spares(&world).len(), world.checker.launches()), (1, 4));
    }
    world.run(2.0);
    assert_eq!(world.ids("/web"), originals);
}

#[test]
fn spare_stays_while_returned_original_is_unhealthy() {
    let (mut world, originals) = spread(json!({}));
    world.cluster.suspect(0, true);
    world.run(1.0);
    world.cluster.trust(0);
    world.probe(&originals[0], false);
    world.run(100.0);
    assert_eq!((world.ids("/web").len(), spares(&world).len()), (4, 1));
}

#[test]
fn spare_takes_slot_of_original_that_ends_or_becomes_unreachable() {
    for ends in [true, false] {
        let (mut world, mut expected) = spread(json!({}));
        world.cluster.suspect(0, true);
        world.run(1.0);
        let original = std::mem::replace(&mut expected[0], spares(&world).remove(0));

        if ends {
            world.cluster.report(&original, TaskState::TaskGone);
            world.cluster.trust(0);
        } else {
            world.cluster.set_unreachable(0, true);
            world.run(1.0);
            world.cluster.set_unreachable(0, false);
        }
        world.run(100.0);
        assert_eq!((world.ids("/web"), spares(&world)), (expected, vec![]));
    }
}

#[test]
fn suspect_spare_gets_a_spare_until_it_returns() {
    let (mut world, originals) = spread(json!({}));
    world.cluster.suspect(0, true);
    world.run(1.0);

    let agent = world.cluster.tasks[&spares(&world)[0]].agent;
    world.cluster.suspect(agent, true);
    world.run(1.0);
    assert!(world.explain("/web").starts_with("3 of 3 instances ready, 3 unknown"));

    world.cluster.trust(agent);
    world.run(1.0);
    assert_eq!(spares(&world).len(), 2);

    world.cluster.trust(0);
    world.run(31.0);
    assert_eq!(world.ids("/web"), originals);
}

#[test]
fn app_that_must_not_run_twice_gets_no_spare_and_says_why() {
    let volume = json!({"containerPath": "data", "hostPath": "/srv", "mode": "RW"});
    let label = json!({"labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"}});
    let patient = json!({"inactiveAfterSeconds": 300, "expungeAfterSeconds": 600});
    for (definition, reason) in [
        (app("/a", 1, label), "the label"),
        (
            app("/a", 1, json!({"mezzo": {"spare": false}})),
            "is false; if an instance may run twice",
        ),
        (app("/a", 2, json!({"mezzo": {"instances": "every"}})), "per agent"),
        (app("/a", 2, json!({"unreachableStrategy": "disabled"})), "unreachableStrategy"),
        (app("/a", 1, json!({"unreachableStrategy": patient})), "unreachableStrategy"),
        (app("/a", 1, json!({"upgradeStrategy": {"maximumOverCapacity": 0}})), "OverCapacity"),
        (app("/a", 1, json!({"container": {"type": "MESOS", "volumes": [volume]}})), "sandbox"),
        (resident("/a", 2), "persistent volumes"),
        (job(json!({}), "endless"), "run twice"),
    ] {
        let mut world = World::running(2, std::slice::from_ref(&definition));
        let name = definition["id"].as_str().unwrap();
        let originals = world.ids(name);

        world.cluster.suspect(0, true);
        world.run(60.0);
        assert!(world.explain(name).contains(reason), "{}", world.explain(name));

        world.cluster.trust(0);
        world.run(1.0);
        assert_eq!(world.ids(name), originals, "{reason}");
    }
}

#[test]
fn single_instance_gets_a_spare_after_ten_seconds_of_unbroken_silence() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    let originals = world.ids("/web");
    for _ in 0..2 {
        world.cluster.suspect(0, true);
        world.run(9.0);
        assert!(world.explain("/web").ends_with("a spare starts after 10 s of silence"));
        world.cluster.trust(0);
        world.run(0.5);
    }
    assert_eq!(world.checker.launches(), 1);

    // A new scheduler does not begin the wait again.
    world.cluster.suspect(0, true);
    world.run(6.0);
    world.fail_over();
    world.run(5.0);
    assert_eq!(spares(&world).len(), 1);

    world.cluster.trust(0);
    world.run(31.0);
    assert_eq!(world.ids("/web"), originals);

    world.cluster.suspect(0, true);
    world.run(9.0);
    assert_eq!(world.ids("/web"), originals);
}

#[test]
fn setting_gives_single_instance_a_spare_without_a_restart() {
    let fields = json!({"upgradeStrategy": {"maximumOverCapacity": 0, "minimumHealthCapacity": 0}});
    let mut world = World::running(2, &[app("/web", 1, fields)]);
    world.cluster.suspect(0, true);
    world.run(1.0);
    let plan = world.put(&[json!({"id": "/web", "mezzo": {"spare": true}})]);
    world.run(1.0);
    assert_eq!((spares(&world).len(), world.state(&plan)), (1, DeploymentState::Succeeded));
}

#[test]
fn spare_waits_for_the_master_and_for_quota() {
    let (mut world, _) = spread(json!({}));
    world.cluster.suspect(0, false);
    world.run(5.0);
    assert!(world.explain("/web").ends_with("too many agents are silent at once"));
    world.cluster.cpu_limit = Some(3.0);
    world.cluster.suspect(0, true);
    world.run(5.0);
    assert!(world.explain("/web").contains("count until the agent is unreachable"));
    assert_eq!(world.checker.launches(), 3);
}

#[test]
fn spare_obeys_constraints_and_never_preempts() {
    let (mut world, _) = spread(json!({"constraints": [["hostname", "UNIQUE"]]}));
    world.config.preempt = true;
    world.fail_over();
    world.cluster.suspect(0, true);
    world.run(5.0);
    let preempts =
        |world: &World| Vec::from_iter(world.cluster.demands.iter().map(|demand| demand.preempt()));
    assert_eq!((world.checker.launches(), preempts(&world)), (3, vec![false]));
    world.cluster.set_unreachable(0, true);
    world.run(5.0);
    assert_eq!(preempts(&world), [true]);
}

#[test]
fn update_completes_without_agent_that_died_with_the_leader() {
    let (mut world, _) = spread(json!({}));
    world.cluster.suspect(0, true);
    world.fail_over();
    world.run(1.0);
    let plan = world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    world.run(5.0);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
    world.cluster.trust(0);
    world.run(31.0);
    assert_eq!(world.commands("/web"), ["v2"; 3]);
}

#[test]
fn suspicion_pauses_deadline_and_stops_no_further_instance() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let originals = world.ids("/db");
    world.cluster.suspect(0, true);
    world.run(1.0);
    let plan = world.put(&[json!({"id": "/db", "cmd": "v2", "mezzo": {"progressDeadline": 5}})]);
    world.run(60.0);
    assert_eq!((world.state(&plan), world.ids("/db")), (DeploymentState::Running, originals));
    world.cluster.trust(0);
    world.run(5.0);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn only_a_singleton_makes_a_deployment_wait_for_a_silent_agent() {
    for (fields, expected) in [
        (json!({}), DeploymentState::Succeeded),
        (json!({"mezzo": {"spare": false}}), DeploymentState::Running),
    ] {
        for change in [Change::Restart(vec![id("/web")]), Change::RemoveApp(id("/web"))] {
            let mut world = World::running(2, &[app("/web", 1, fields.clone())]);
            let original = world.ids("/web").remove(0);
            world.cluster.suspect(0, true);
            world.run(1.0);

            let plan = world.change(change);
            world.run(5.0);
            let status = world.scheduler.deployment_status(plan.id).unwrap();
            let has_remedy =
                status.reason.is_some_and(|text| text.contains("mark-agent-gone host0"));
            assert_eq!(
                (status.state, has_remedy),
                (expected, expected == DeploymentState::Running)
            );

            world.fail_over();
            world.cluster.trust(0);
            world.run(31.0);
            assert!(!world.ids("/web").contains(&original) && world.held().is_empty());
        }
    }
}

#[test]
fn unconfirmed_instance_is_unknown_until_its_agent_reports_and_gets_no_spare() {
    let (mut world, originals) = spread(json!({}));
    let avoided = |world: &World| {
        world.scheduler.all_instances().filter(|instance| instance.is_out_of_touch()).count()
    };

    world.cluster.unconfirm(0);
    world.run(4.0);
    assert!(world.checker.published["/web"].contains(&originals[0]));
    assert_eq!(
        world.explain("/web"),
        "2 of 3 instances ready, 1 unknown: host0 has not answered for 4 s"
    );

    world.fail_over();
    assert_eq!(avoided(&world), 1);
    world.run(1.0);
    assert_eq!(avoided(&world), 1);

    world.cluster.trust(0);
    world.run(1.0);
    assert_eq!((avoided(&world), world.checker.launches()), (0, 3));
}
