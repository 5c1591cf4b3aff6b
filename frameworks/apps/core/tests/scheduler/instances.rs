//! Placement, failures, kills, unreachable agents and drains.

use mezzo_apps_core::{Change, Command, Event, Instance, InstanceId};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::cluster::{ClusterExt, REGION};
use crate::world::{World, app, id, job, resident};

fn agents(world: &World, app: &str) -> Vec<usize> {
    world.tasks(app, |task| task.agent)
}

#[test]
fn instances_spread_and_survive_failover() {
    let mut world = World::running(3, &[app("/web", 3, json!({}))]);
    let before = (world.ids("/web"), world.written_bytes);
    world.fail_over();
    assert_eq!(world.checker.published["/web"].len(), 3);
    world.run(60.0);
    assert_eq!((world.ids("/web"), world.written_bytes), before);
    assert_eq!(agents(&world, "/web"), [0, 1, 2]);
}

#[test]
fn replacement_survives_crash_after_any_effect() {
    for mut definition in [app("/web", 1, json!({})), resident("/web", 1)] {
        definition["backoffSeconds"] = json!(0);
        for effects in 0..12 {
            let mut world = World::running(2, std::slice::from_ref(&definition));
            world.crash_after = Some(effects);
            world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
            world.run(60.0);
            assert_eq!(world.ids("/web").len(), 1, "after {effects} effects");
            assert!(world.cluster.is_suppressed, "after {effects} effects");
        }
    }
}

#[test]
fn explanation_names_shortage_and_constraint() {
    let mut world = World::new(2);
    world.put(&[
        app("/big", 2, json!({"cpus": 20})),
        app("/web", 3, json!({"constraints": [["hostname", "UNIQUE"]]})),
    ]);
    world.run(1.0);

    assert!(world.explain("/big").starts_with(
        "2 instances cannot start: not enough cpus on 2 of 2 agents (needs 20, offered at most 15)"
    ));
    assert_eq!(
        world.explain("/web"),
        "1 instance cannot start: constraint hostname:UNIQUE is not met on 2 of 2 agents"
    );

    let entry = world.scheduler.queue(world.now()).next().unwrap();
    assert_eq!(
        (entry.count, entry.offers.declined["InsufficientCpus"]),
        (2, entry.offers.processed)
    );
}

#[test]
fn failures_delay_launches_until_app_gives_up() {
    let mut world = World::new(1);
    let fields = json!({"cmd": "crash", "backoffSeconds": 10, "backoffFactor": 2, "mezzo": {"restart": {"attempts": 2}}});
    world.put(&[app("/web", 1, fields)]);
    for (seconds, launches) in [(10.0, 1), (20.0, 2), (1.0, 3), (1000.0, 3)] {
        world.run(seconds);
        assert_eq!(world.checker.launches(), launches);
    }

    world.fail_over();
    assert_eq!(world.explain("/web"), "gave up after 3 failures; last failure on host0: simulated");

    world.execute(Command::ResetDelay(id("/web"))).unwrap();
    world.run(0.0);
    assert_eq!(world.checker.launches(), 4);
}

#[test]
fn task_that_never_starts_is_replaced() {
    let mut world = World::new(1);
    world.put(&[app("/web", 1, json!({"cmd": "hang"}))]);
    world.run(301.0);
    assert_eq!((world.checker.launches(), world.ids("/web").len()), (2, 1));
    assert_eq!(
        world.scheduler.last_failure(&id("/web")).unwrap().message,
        "the task did not start within 300 s"
    );
}

#[test]
fn unhealthy_task_is_reported_and_replaced() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    let task = world.ids("/web").remove(0);
    world.events.clear();

    world.cluster.tasks.get_mut(&task).unwrap().status.healthy = Some(false);
    world.cluster.report(&task, TaskState::TaskRunning);
    world.run(0.0);
    assert!(matches!(world.events[..], [Event::HealthCheckFailed(_), Event::HealthChanged(_)]));

    world.cluster.report(&task, TaskState::TaskKilled);
    world.run(0.0);
    assert!(world.events.iter().any(|event| matches!(event, Event::UnhealthyKill { .. })));
    assert_eq!(world.ids("/web"), [task.replace("_app.1", "_app.2")]);
}

#[test]
fn stopped_instance_drains_before_its_kill() {
    let mut world =
        World::running(1, &[app("/web", 1, json!({"mezzo": {"preStop": {"wait": 5}}}))]);
    let task = world.ids("/web").remove(0);
    world.kill(&task, false).unwrap();
    assert!(world.checker.published["/web"].is_empty());
    world.run(4.9);
    assert_eq!(world.cluster.tasks[&task].status.state(), TaskState::TaskRunning);
    world.run(0.2);
    assert!(!world.cluster.tasks.contains_key(&task));
    assert_eq!(world.tasks("/web", |task| task.index), [0]);
}

#[test]
fn kills_are_limited_and_repeated() {
    let mut world = World::running(4, &[app("/web", 120, json!({"cpus": 0.1}))]);
    world.change(Change::RemoveApp(id("/web")));
    assert_eq!(world.calls.drain(..).filter(|call| call.kill.is_some()).count(), 100);
    world.run(31.0);
    assert!(world.cluster.tasks.is_empty());
}

#[test]
fn scaling_down_stops_unhealthy_instances_then_balances_racks() {
    let mut world =
        World::running(2, &[app("/web", 4, json!({"constraints": [["rack", "GROUP_BY", "2"]]}))]);
    let task = world.ids("/web").remove(1);
    world.cluster.tasks.get_mut(&task).unwrap().status.healthy = Some(false);
    world.cluster.report(&task, TaskState::TaskRunning);
    world.run(0.0);
    world.change(Change::ScaleGroup(id("/"), 0.5));
    world.run(1.0);
    assert_eq!(world.tasks("/web", |task| (task.index, task.agent)), [(0, 0), (3, 1)]);
}

#[test]
fn scaling_down_follows_kill_selection() {
    for (selection, survivor) in [("YOUNGEST_FIRST", 0), ("OLDEST_FIRST", 1)] {
        let mut world = World::running(1, &[app("/web", 1, json!({"killSelection": selection}))]);
        for instances in [2, 1] {
            world.put(&[json!({"id": "/web", "instances": instances})]);
            world.run(1.0);
        }
        assert_eq!(world.tasks("/web", |task| task.index), [survivor]);
    }
}

#[test]
fn only_apps_from_the_command_line_keep_low_indexes_after_a_restart() {
    let native = json!({
        "progressDeadline": 600, "maxFailures": 3, "onFailure": "rollback", "minHealthyTime": 1,
    });
    for (settings, survivor) in [(native, 0), (json!({"onFailure": "pause"}), 1)] {
        let mut world = World::running(1, &[app("/web", 2, json!({"mezzo": settings}))]);
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        world.run(10.0);

        world.put(&[json!({"id": "/web", "instances": 1})]);
        world.run(5.0);
        assert_eq!(world.tasks("/web", |task| task.index), [survivor]);
    }
}

#[test]
fn indexes_stay_after_kill_with_scale_and_failure() {
    let mut world = World::running(1, &[app("/web", 3, json!({}))]);
    let tasks = world.ids("/web");
    world.change(Change::KillAndScale(vec![InstanceId::parse(&tasks[0]).unwrap()]));
    world.cluster.report(&tasks[2], TaskState::TaskFailed);
    world.run(0.5);
    world.fail_over();
    world.run(5.0);
    assert_eq!(world.tasks("/web", |task| task.index), [1, 2]);
}

#[test]
fn unreachable_instance_is_replaced_then_forgotten_then_killed() {
    let strategy = json!({"inactiveAfterSeconds": 10, "expungeAfterSeconds": 20});
    let mut world = World::running(2, &[app("/web", 1, json!({"unreachableStrategy": strategy}))]);

    world.cluster.set_unreachable(0, true);
    for expected in [&["Unreachable"][..], &["Running", "UnreachableInactive"], &["Running"]] {
        world.run(9.0);
        let mut conditions =
            Vec::from_iter(world.scheduler.all_instances().map(Instance::condition));
        conditions.sort_unstable();
        assert_eq!(conditions, expected);
    }

    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(agents(&world, "/web"), [1]);
}

#[test]
fn drain_waits_for_replacements() {
    let web = app("/web", 2, json!({"upgradeStrategy": {"minimumHealthCapacity": 0}}));
    let mut world =
        World::running(2, &[web, app("/node", 1, json!({"mezzo": {"instances": "every"}}))]);
    world.cluster.set_draining(0, true);
    world.run(0.2);
    assert_eq!((world.checker.published["/web"].len(), world.cluster.declined_drains), (2, 0));
    world.run(0.2);
    assert_eq!((agents(&world, "/web"), agents(&world, "/node")), (vec![1, 1], vec![0, 1]));
    assert_eq!(world.cluster.declined_drains, 1);
}

#[test]
fn every_matching_agent_gets_one_instance() {
    let mut world = World::running(2, &[app("/node", 1, json!({"mezzo": {"instances": "every"}}))]);
    world.cluster.add_agent();
    world.run(1.0);
    world.put(&[json!({"id": "/node", "cmd": "sick"})]);
    world.run(10.0);
    assert_eq!(world.commands("/node"), ["sick", "v1", "v1"]);
    world.put(&[json!({"id": "/node", "cmd": "v2", "constraints": [["rack", "IS", "rack0"]]})]);
    world.run(10.0);
    assert_eq!((agents(&world, "/node"), world.peak_tasks), (vec![0, 2], 3));
    assert_eq!(world.commands("/node"), ["v2"; 2]);
}

#[test]
fn update_with_unique_hosts_needs_no_spare_agent() {
    let fields = json!({"constraints": [["hostname", "UNIQUE"]]});
    let mut world = World::running(2, &[app("/web", 2, fields)]);
    world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    world.run(5.0);
    assert_eq!(world.commands("/web"), ["v2", "v2"]);
    assert_eq!(agents(&world, "/web"), [0, 1]);
}

#[test]
fn remote_region_needs_a_constraint() {
    let mut world = World::new(2);
    world.cluster.agents[0].region = Some("away");
    world.cluster.agents[1].region = Some(REGION);
    let remote = json!({"constraints": [["@region", "LIKE", "aw.*"]]});
    world.put(&[app("/near", 2, json!({})), app("/far", 2, remote)]);
    world.run(1.0);
    assert_eq!([agents(&world, "/near"), agents(&world, "/far")], [[1, 1], [0, 0]]);
}

#[test]
fn scaling_down_balances_racks_and_their_agents() {
    let fields = json!({"constraints": [["rack", "GROUP_BY", "2"]]});
    let mut world = World::running(3, &[app("/web", 24, fields)]);
    world.put(&[json!({"id": "/web", "instances": 4})]);
    world.run(5.0);
    let mut remaining = agents(&world, "/web");
    remaining.sort_unstable();
    assert_eq!(remaining, [0, 1, 1, 2]);
}

#[test]
fn retries_avoid_an_agent_on_which_starts_fail() {
    let mut world = World::new(2);
    world.put(&[app("/web", 4, json!({"cmd": "picky"}))]);
    world.run(5.0);
    assert_eq!((agents(&world, "/web"), world.checker.launches()), (vec![1; 4], 6));
}

#[test]
fn failures_with_one_cause_delay_launches_once() {
    let mut world = World::running(2, &[app("/web", 45, json!({"cpus": 0.1}))]);
    for task in &world.ids("/web") {
        world.cluster.report(task, TaskState::TaskGone);
    }
    world.run(1.5);
    assert_eq!(world.checker.published["/web"].len(), 45);
}

#[test]
fn rare_crashes_do_not_add_up_to_a_long_delay() {
    let mut world = World::running(1, &[app("/web", 1, json!({"backoffFactor": 10}))]);
    for _ in 0..3 {
        world.run(100.0);
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        world.run(1.5);
        assert_eq!(world.checker.published["/web"].len(), 1);
    }
}

#[test]
fn app_without_a_ready_instance_is_down_unless_it_is_stopped() {
    let nowhere = json!({"mezzo": {"instances": "every"}, "mem": 9000});
    for (definition, is_down) in [
        (app("/web", 0, json!({})), false),
        (app("/web", 2, json!({"mem": 6000})), false),
        (job(json!({}), "exit"), false),
        (app("/web", 1, json!({"cmd": "sick"})), true),
        (app("/web", 1, json!({"cmd": "crash"})), true),
        (app("/web", 1, nowhere), true),
    ] {
        let name = id(definition["id"].as_str().unwrap());
        let mut world = World::new(1);
        world.put(&[definition]);
        world.run(10.0);

        let status = world.scheduler.status(world.now(), &name, |_| true).unwrap();
        assert_eq!(status.down, is_down, "{status:?}");
    }
}

#[test]
fn users_kill_does_not_restart_the_drain_time() {
    let mut world =
        World::running(1, &[app("/web", 1, json!({"mezzo": {"preStop": {"wait": 20}}}))]);
    world.put(&[json!({"id": "/web", "instances": 0})]);
    world.run(18.0);
    world.kill(&world.ids("/web")[0], false).unwrap();
    world.run(5.0);
    assert!(world.ids("/web").is_empty());
}
