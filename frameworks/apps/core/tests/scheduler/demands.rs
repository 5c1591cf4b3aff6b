//! The demands that the scheduler states, and the evictions that the demands of other frameworks
//! cause.

use mezzo_apps_core::{Change, Config};
use mezzo_apps_model::api::RunState;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use serde_json::{Value, json};

use crate::world::{World, app, id, job, resident, with_volume};

fn preempting(agents: usize) -> World {
    World::with(agents, 0, Config { preempt: true, ..Config::default() })
}

fn deploy(world: &mut World, apps: &[Value]) {
    world.put(apps);
    world.run(5.0);
}

/// Returns the CPUs of each stated demand, and whether that demand preempts.
fn demands(world: &World) -> Vec<(f64, bool)> {
    let demands = world.cluster.demands.iter();
    demands.map(|demand| (demand.quantities["cpus"].value, demand.preempt())).collect()
}

fn end(world: &mut World, task: &str, state: TaskState, reason: Reason) {
    world.cluster.tasks.get_mut(task).unwrap().status.set_reason(reason);
    world.cluster.report(task, state);
}

#[test]
fn demand_describes_waiting_instance_and_survives_failover() {
    let mut world = World::new(1);
    deploy(&mut world, &[app("/big", 2, json!({"cpus": 20}))]);
    assert_eq!(demands(&world), [(20.0, false)]);
    let demand = &world.cluster.demands[0];
    assert_eq!((demand.maintenance_margin_seconds(), demand.local_region_only()), (300.0, true));
    assert_eq!(demand.reservation_labels, None);

    for fail in [World::reconnect, World::fail_over] {
        fail(&mut world);
        world.run(1.0);
        assert_eq!(demands(&world), [(20.0, false)]);
    }
    world.change(Change::RemoveApp(id("/big")));
    world.run(1.0);
    assert_eq!(demands(&world), []);
}

#[test]
fn demand_ends_before_launch_that_satisfies_it() {
    let mut world = preempting(1);
    world.put(&[app("/web", 1, json!({}))]);
    while world.ids("/web").is_empty() {
        assert!(world.step(1000));
    }
    assert_eq!(demands(&world), []);
}

#[test]
fn waiters_without_needs_do_not_prevent_preemption() {
    let mut world = preempting(1);
    let every_agent = json!({"mezzo": {"instances": "every"}});
    let crashing = json!({"cmd": "crash", "backoffSeconds": 100});
    let apps = [app("/logs", 1, every_agent), resident("/db", 1), app("/crash", 1, crashing)];
    deploy(&mut world, &apps);
    world.checker.wiped.push("db.".to_owned());
    world.change(Change::RemoveApp(id("/db")));
    deploy(&mut world, &[app("/api", 1, json!({"cpus": 20}))]);
    assert_eq!(demands(&world), [(1.0, true), (20.0, true)]);
    // The demand of the app on every agent is for agents that the scheduler has not been offered.
    assert_eq!(world.cluster.demands[0].excluded_agent_ids, [world.cluster.agents[0].id.clone()]);
}

#[test]
fn app_on_every_agent_demands_room_on_full_agent() {
    let mut world = preempting(2);
    deploy(&mut world, &[app("/full", 1, json!({"cpus": 16}))]);
    deploy(&mut world, &[app("/logs", 1, json!({"mezzo": {"instances": "every"}}))]);
    let covered = world.tasks("/logs", |task| world.cluster.agents[task.agent].id.clone());
    assert_eq!(demands(&world), [(1.0, true)]);
    assert_eq!(world.cluster.demands[0].excluded_agent_ids, covered);
}

#[test]
fn instance_with_volume_demands_its_own_reservation() {
    let mut world = preempting(1);
    deploy(&mut world, &[resident("/db", 1)]);
    deploy(&mut world, &[app("/db", 1, json!({"cpus": 20, "container": with_volume(10)}))]);
    assert_eq!(demands(&world), [(19.0, true)], "the running task keeps its share");

    world.cluster.agents[0].is_draining = true;
    world.cluster.report(&world.ids("/db")[0], TaskState::TaskFailed);
    world.run(5.0);
    assert_eq!(demands(&world), [(1.0, true)], "the old size is enough for a restart");
    let demand = &world.cluster.demands[0];
    assert_eq!(demand.agent_id.as_ref(), Some(&world.cluster.agents[0].id));
    assert!(demand.reservation_labels.is_some());
    assert_eq!(demand.quantities["disk"].value, 10.0);
}

#[test]
fn app_does_not_preempt_where_its_starts_fail() {
    let mut world = preempting(1);
    deploy(&mut world, &[app("/web", 1, json!({"cmd": "picky"}))]);
    world.cluster.agents[0].is_draining = true;
    world.run(30.0);
    assert_eq!(demands(&world), [(1.0, false), (1.0, true)]);
    assert_eq!(world.cluster.demands[1].excluded_agent_ids, [world.cluster.agents[0].id.clone()]);
    world.run(1200.0);
    assert_eq!(demands(&world), [(1.0, true)]);
}

#[test]
fn eviction_uses_no_retry_and_index_runs_again() {
    for reason in [Reason::ContainerPreempted, Reason::Reconciliation] {
        let settings = json!({"completions": 2, "parallelism": 2});
        let mut world = World::running(1, &[job(settings, "endless")]);
        let before = world.ids("/job");
        end(&mut world, &before[1], TaskState::TaskGone, reason);
        world.run(0.5);
        let run = &world.scheduler.runs(&id("/job"))[0];
        assert_eq!((run.state, run.failed), (RunState::Active, 0));
        assert_eq!(world.tasks("/job", |task| task.index), [0, 1]);
        assert_eq!(world.ids("/job")[0], before[0]);
    }
}

#[test]
fn eviction_and_rescinded_offer_are_no_failures_of_app() {
    for (state, reason) in [
        (TaskState::TaskGone, Reason::ContainerPreempted),
        (TaskState::TaskDropped, Reason::InvalidOffers),
    ] {
        let mut world = World::running(1, &[app("/web", 1, json!({"backoffSeconds": 100}))]);
        let task = world.ids("/web").remove(0);
        end(&mut world, &task, state, reason);
        world.run(1.0);
        assert_eq!(world.ids("/web").len(), 1);
        assert_eq!(world.scheduler.last_failure(&id("/web")), None);
    }
}

#[test]
fn widespread_app_also_demands_agents_without_its_instances() {
    let mut world = World::running(40, &[app("/web", 40, json!({"cpus": 10}))]);
    deploy(&mut world, &[app("/web", 42, json!({"cpus": 10}))]);

    let demands = world.cluster.demands.iter();
    let demands = demands.map(|demand| (demand.excluded_agent_ids.len(), demand.max_offers()));
    assert_eq!(Vec::from_iter(demands), [(40, 34), (0, 34)]);
}
