//! Instances that stop before their replacements start.

use mezzo_apps_core::Change;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::external_volumes::writer;
use crate::world::{World, app, id, job, resident};

fn stopping_first(mut fields: Value) -> Value {
    fields["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    app("/web", 1, fields)
}

#[test]
fn silence_never_ends_a_singleton() {
    for strategy in [json!("disabled"), json!({})] {
        let labels = json!({"MARATHON_SINGLE_INSTANCE_APP": "true"});
        let fields = json!({"labels": labels, "unreachableStrategy": strategy});
        let mut world = World::running(2, &[app("/one", 1, fields)]);
        world.cluster.set_unreachable(0, true);
        world.update("/one", json!({"cmd": "v2"}));
        world.run(600.0);
        assert_eq!(world.peak_tasks, 1);
        assert!(world.explain("/one").contains("mark-agent-gone"), "{}", world.explain("/one"));

        world.cluster.agents[0].is_gone = true;
        world.cluster.announce(0);
        world.run(5.0);
        assert_eq!(world.commands("/one"), ["v2"]);
    }
}

#[test]
fn unreachable_singleton_blocks_no_other_agent() {
    let labels = json!({"MARATHON_SINGLE_INSTANCE_APP": "true"});
    let mut world = World::running(2, &[app("/one", 1, json!({"labels": labels}))]);
    world.cluster.set_unreachable(0, true);
    world.run(1.0);
    world.update("/one", json!({"cmd": "v2"}));

    world.put(&[app("/web", 1, json!({"cpus": 16}))]);
    world.run(60.0);
    assert_eq!(world.commands("/web"), ["v1"]);
}

#[test]
fn place_of_a_held_app_expires() {
    let mut world = World::running(1, &[stopping_first(json!({}))]);
    world.put(&[json!({"id": "/web", "cmd": "crash", "backoffSeconds": 100})]);
    world.run(5.0);
    world.restore(&world.records.clone());

    world.put(&[app("/large", 1, json!({"cpus": 16}))]);
    world.run(60.0);
    assert_eq!(world.held(), ["/web"]);
    assert_eq!(world.commands("/large"), ["v1"]);
}

#[test]
fn instance_on_a_deactivated_agent_keeps_running() {
    let per_agent = app("/web", 1, json!({"mezzo": {"instances": "every"}}));
    for definition in [resident("/web", 1), per_agent, stopping_first(json!({}))] {
        let mut world = World::running(1, &[definition]);
        world.cluster.set_deactivated(0, true);
        world.run(1.0);
        world.update("/web", json!({"cmd": "v2"}));
        assert_eq!(world.commands("/web"), ["v1"]);
        assert!(world.explain("/web").contains("host0: the agent is deactivated"));

        world.cluster.set_deactivated(0, false);
        world.run(5.0);
        assert_eq!(world.commands("/web"), ["v2"]);
    }
}

#[test]
fn waiting_job_gets_no_room_of_a_replacement_or_its_rollback() {
    for (command, fails_over) in [("v2", false), ("v2", true), ("crash", false)] {
        let settings = json!({"maxFailures": 2, "preStop": {"wait": 2}});
        let mut batch = job(json!({"completions": 9, "parallelism": 2}), "endless");
        batch["cpus"] = json!(8);
        let mut world = World::running(1, &[stopping_first(json!({"cpus": 8, "mezzo": settings}))]);
        world.put(&[batch]);
        world.run(5.0);

        world.put(&[json!({"id": "/web", "cmd": command})]);
        if fails_over {
            world.fail_over();
        }
        world.run(20.0);
        assert_eq!(world.commands("/web"), [if command == "v2" { "v2" } else { "v1" }]);
    }
}

#[test]
fn writer_keeps_running_until_an_agent_can_take_its_replacement() {
    let obstacles: [fn(&mut World); 3] = [
        |world| world.cluster.set_draining(0, true),
        |world| _ = world.update("/db", json!({"cpus": 16})),
        |world| _ = world.update("/db", json!({"constraints": [["hostname", "UNLIKE", "host0"]]})),
    ];
    for obstruct in obstacles {
        let mut world = World::running(1, &[writer("/db", "v1"), app("/web", 1, json!({}))]);
        let before = world.ids("/db");
        world.cluster.add_agent();
        world.cluster.agents[1].lacks_driver = true;
        obstruct(&mut world);
        world.run(30.0);
        assert_eq!(world.ids("/db"), before);
        assert!(world.explain("/db").contains("keeps running"), "{}", world.explain("/db"));

        world.cluster.add_agent();
        world.run(5.0);
        assert_eq!(world.tasks("/db", |task| task.agent), [2]);
    }
}

#[test]
fn instance_grows_into_the_rest_of_its_agent() {
    let mut world = World::running(1, &[stopping_first(json!({"cpus": 10}))]);
    world.update("/web", json!({"cpus": 16, "cmd": "v2"}));
    assert_eq!(world.commands("/web"), ["v2"]);
}

#[test]
fn instance_above_its_quota_keeps_running() {
    let mut world = World::running(1, &[stopping_first(json!({"cpus": 2}))]);
    world.cluster.cpu_limit = Some(1.0);
    world.update("/web", json!({"cmd": "v2"}));
    assert_eq!(world.commands("/web"), ["v1"]);

    world.cluster.cpu_limit = Some(2.0);
    world.run(15.0);
    assert_eq!(world.commands("/web"), ["v2"]);
}

#[test]
fn instance_keeps_running_if_other_guarantees_would_take_its_room() {
    let mut world = World::running(1, &[stopping_first(json!({"cpus": 2}))]);
    world.cluster.cpu_deficit = Some(1.0);
    world.update("/web", json!({"cmd": "v2"}));
    assert_eq!(world.commands("/web"), ["v1"]);

    world.cluster.cpu_guarantee = Some(2.0);
    world.run(15.0);
    assert_eq!(world.commands("/web"), ["v2"]);
}

#[test]
fn replacement_in_a_drain_must_stay_ready_for_the_whole_time() {
    let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": {"minHealthyTime": 10}}))]);
    world.cluster.set_draining(0, true);
    for (seconds, tasks) in [(9.0, 2), (2.0, 1)] {
        world.run(seconds);
        assert_eq!(world.ids("/web").len(), tasks);
    }
}

#[test]
fn constraint_that_excludes_a_volume_is_refused() {
    let world = World::running(1, &[resident("/db", 2)]);
    let plan = |rule: Value| {
        let change = world.define(&[json!({"id": "/db", "constraints": [rule]})]);
        world.scheduler.plan(world.now(), change)
    };
    for rule in [json!(["hostname", "IS", "host1"]), json!(["hostname", "UNIQUE"])] {
        assert!(plan(rule).unwrap_err().to_string().contains("are on host0"));
    }
    plan(json!(["hostname", "IS", "host0"])).unwrap();
}

#[test]
fn app_with_a_fixed_port_keeps_half_of_any_number_of_instances() {
    for count in [1, 2] {
        let mut world = World::new(count);
        world.cluster.add_ports();
        world.put(&[app("/web", 1, json!({
            "portDefinitions": [{"port": 31080}], "requirePorts": true,
            "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0},
            "mezzo": {"progressDeadline": 9, "maxFailures": 3, "onFailure": "rollback", "minHealthyTime": 1},
        }))]);
        world.update("/web", json!({"instances": count}));

        let before = world.ids("/web");
        world.change(Change::Restart(vec![id("/web")]));
        world.run(30.0);
        assert!(world.ids("/web").iter().all(|task| !before.contains(task)));
    }
}

#[test]
fn constraint_that_no_agent_meets_stops_no_instance() {
    let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": {"instances": "every"}}))]);
    world.update("/web", json!({"constraints": [["hostname", "IS", "typo"]]}));
    assert_eq!(world.ids("/web").len(), 2);
}

#[test]
fn mistyped_constraint_and_a_short_fault_do_not_end_the_app() {
    let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": {"instances": "every"}}))]);
    world.update("/web", json!({"constraints": [["hostname", "IS", "typo"]]}));
    for is_healthy in [false, false, true] {
        for task in world.ids("/web") {
            world.probe(&task, is_healthy);
        }
        world.run(5.0);
    }
    world.run(60.0);
    assert_eq!(world.ids("/web").len(), 2);
}

#[test]
fn excluded_agent_is_left_only_for_an_available_instance() {
    let on = |host: &str| json!([["hostname", "IS", host]]);
    let settings = json!({"instances": "every", "minHealthyTime": 2});
    let fields = json!({"healthChecks": [], "constraints": on("host0"), "mezzo": settings});
    let mut world = World::running(2, &[app("/web", 1, fields)]);
    let old = world.ids("/web").remove(0);
    world.update("/web", json!({"cmd": "crash", "constraints": on("host1")}));
    assert!(world.ids("/web").contains(&old));
}
