//! Autoscaling and sleep, under a load that the routed instances share evenly.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_core::{Change, Command, Config, Input, RequestLoad, TaskUsage, Usage};
use mezzo_apps_model::api::{AppStatus, DeploymentState};
use mezzo_apps_model::{AppState, Timestamp};
use mezzo_types::AgentId;
use serde_json::{Value, json};

use crate::cluster::{Cluster, ClusterExt};
use crate::simulation::{pick, random_task};
use crate::world::{World, app, id};

/// The load of `/web`, as routers and agents measure it.
#[derive(Default)]
pub struct Load {
    /// Number of CPUs that the work needs. An instance uses at most one CPU, and the rest of its
    /// work waits.
    cpus: f64,
    requests: f64,
    has_silent_router: bool,
    silent_agent: Option<usize>,
    active_at_ms: u64,
    counters: Usage,
    readings: usize,
}

impl Load {
    pub fn read_requests(&mut self, cluster: &Cluster) -> RequestLoad {
        self.readings += 1;
        if self.requests > 0.0 {
            self.active_at_ms = cluster.now_ms;
        }
        let idle_for = Duration::from_millis(cluster.now_ms - self.active_at_ms);
        RequestLoad { concurrency: self.requests, idle_for, is_complete: !self.has_silent_router }
    }

    pub fn read_usage(&mut self, cluster: &Cluster, routed: &BTreeSet<String>) -> Usage {
        self.readings += 1;
        let time = Duration::from_millis(cluster.now_ms);
        let share = self.cpus / routed.len() as f64;

        let mut usage = Usage::new();
        for task in cluster.live_tasks().filter(|task| routed.contains(&task.id)) {
            let key = (AgentId::from(&cluster.agents[task.agent].id), task.id.clone().into());
            let new = TaskUsage { time, cpu_time: None, run_queue_delay: None };
            let counters = self.counters.entry(key.clone()).or_insert(new);

            let elapsed = time - std::mem::replace(&mut counters.time, time);
            *counters.cpu_time.get_or_insert_default() += elapsed.mul_f64(share.min(1.0));
            *counters.run_queue_delay.get_or_insert_default() +=
                elapsed.mul_f64((share - 1.0).max(0.0));
            if self.silent_agent != Some(task.agent) {
                usage.insert(key, *counters);
            }
        }
        usage
    }
}

fn settings(min: u32, max: u32, target: &Value) -> Value {
    let idle_after = (min == 0).then_some(60);
    let autoscale = json!({"min": min, "max": max, "target": target, "idleAfter": idle_after, "scaleDownAfter": 60});
    json!({"autoscale": autoscale, "routes": ["web"], "maxFailures": 2})
}

fn web(min: u32, max: u32, target: Value) -> Value {
    app("/web", 1, json!({"portDefinitions": [{}], "mezzo": settings(min, max, &target)}))
}

fn start(seed: u64, definition: Value) -> World {
    let mut world = World::with(3, seed, Config::default());
    world.cluster.add_ports();
    world.put(&[definition]);
    world.run(5.0);
    world
}

fn status(world: &World) -> AppStatus {
    world.scheduler.status(world.now(), &id("/web"), |_| true).unwrap()
}

fn decisions(world: &World) -> Vec<u32> {
    status(world).autoscale.unwrap().decisions.iter().map(|decision| decision.to).collect()
}

fn tasks_after(world: &mut World, seconds: f64) -> usize {
    world.run(seconds);
    world.ids("/web").len()
}

fn with_four_instances() -> World {
    let mut world = start(0, web(1, 10, json!({"concurrency": 10})));
    world.load.requests = 40.0;
    assert_eq!(tasks_after(&mut world, 10.0), 4);
    world
}

fn sleeping() -> World {
    let mut world = start(0, web(0, 5, json!({"cpu": 50})));
    assert_eq!(tasks_after(&mut world, 50.0), 1);
    assert_eq!(tasks_after(&mut world, 15.0), 0);
    world
}

#[test]
fn count_rises_at_once_and_falls_after_the_delay() {
    let mut world = start(0, web(2, 20, json!({"cpu": 50})));
    world.load.cpus = 3.2;
    assert_eq!(tasks_after(&mut world, 20.0), 7);

    world.load.cpus = 1.2;
    assert_eq!(tasks_after(&mut world, 55.0), 7);
    assert_eq!(tasks_after(&mut world, 20.0), 3);
    assert_eq!(BTreeSet::from_iter(world.tasks("/web", |task| task.agent)).len(), 3);

    world.run(300.0);
    assert_eq!(decisions(&world), [4, 7, 3]);
    let first = status(&world).autoscale.unwrap().decisions.remove(0);
    assert_eq!(first.reason, "cpu averages 100% on 2 instances (target 50%)");
    assert_eq!(world.scheduler.catalog().versions(&id("/web")).count(), 1);
}

#[test]
fn app_that_grows_is_starting_for_two_minutes_unless_it_loses_an_earlier_instance() {
    let world = with_four_instances();
    let state = |ready, seconds| {
        let time = Timestamp::from(world.now()).plus(Duration::from_secs(seconds));
        AppStatus { ready, ..status(&world) }.judged(time).state.unwrap()
    };

    assert_eq!([state(4, 0), state(3, 0)], [AppState::Running, AppState::Starting]);
    assert_eq!([state(3, 120), state(0, 0)], [AppState::Degraded; 2]);
}

#[test]
fn app_that_is_down_keeps_its_obstacle_as_the_hidden_state() {
    let world = sleeping();
    let states = |down, held| {
        let status = AppStatus { down, held, ..status(&world) }.judged(world.now().into());
        (status.state.unwrap(), status.hidden_state)
    };

    assert_eq!(states(false, false), (AppState::Sleeping, None));
    assert_eq!(states(false, true), (AppState::Held, None));
    assert_eq!(states(true, true), (AppState::Down, Some(AppState::Held)));
}

#[test]
fn count_settles_within_its_bounds_after_random_steps_and_faults() {
    for seed in 0..30 {
        let target = [json!({"cpu": 50}), json!({"concurrency": 5})][seed as usize % 2].clone();
        let mut world = start(seed, web(2, 9, target));
        for step in 0..8 {
            world.load.cpus = pick(&mut world, &[0.0, 1.2, 2.7, 30.0]);
            world.load.requests = 10.0 * world.load.cpus;

            let count = status(&world).target;
            match world.below(6) {
                0 => {
                    world.fail_over();
                    assert_eq!(status(&world).target, count, "seed {seed}");
                }
                1 => world.crash_after = Some(world.below(12)),
                2 => world.reconnect(),
                3 => {
                    world.put(&[json!({"id": "/web", "cmd": format!("v{step}")})]);
                }
                4 => _ = world.execute(Command::Rebalance(id("/web"))),
                _ => {
                    if let Some(task) = random_task(&mut world) {
                        _ = world.kill(&task, false);
                    }
                }
            }

            let seconds = pick(&mut world, &[0.2, 7.0, 20.0, 70.0]);
            world.run(seconds);
            assert!((2..=9).contains(&status(&world).target), "seed {seed}");
        }

        world.crash_after = None;
        let needed = ((2.0 * world.load.cpus).ceil() as usize).clamp(2, 9);
        assert_eq!(tasks_after(&mut world, 100.0), needed, "seed {seed}");

        // A failover does not disturb the settled instances.
        let settled = world.ids("/web");
        world.fail_over();
        world.run(100.0);
        assert_eq!(world.ids("/web"), settled, "seed {seed}");
    }
}

#[test]
fn run_queue_delay_adds_instances_until_the_work_fits() {
    let mut world = start(0, web(1, 20, json!({"runQueueDelay": 20})));
    world.load.cpus = 3.5;
    assert_eq!(tasks_after(&mut world, 20.0), 5);
    world.run(600.0);
    assert_eq!(decisions(&world), [5, 4, 3]);
}

#[test]
fn missing_data_allows_only_growth() {
    for target in [json!({"cpu": 25}), json!({"concurrency": 10})] {
        let mut world = start(0, web(0, 3, target));
        world.load = Load { cpus: 9.0, requests: 90.0, ..Load::default() };
        world.load.has_silent_router = true;
        world.load.silent_agent = Some(2);
        assert_eq!(tasks_after(&mut world, 20.0), 3);

        world.load.cpus = 0.0;
        world.load.requests = 0.0;
        assert_eq!(tasks_after(&mut world, 300.0), 3);

        world.load = Load::default();
        assert_eq!(tasks_after(&mut world, 50.0), 3);
        assert_eq!(tasks_after(&mut world, 20.0), 0);
    }
}

#[test]
fn count_stays_through_apply_deployment_and_rollback() {
    let mut world = with_four_instances();
    let tasks = world.ids("/web");
    let mut definition = web(1, 12, json!({"concurrency": 10}));
    world.try_change(world.define(&[definition.clone()]), false).unwrap();
    definition["cmd"] = json!("sick");
    world.try_change(world.define(&[definition]), false).unwrap();

    for requests in [0.0, 100.0, 40.0] {
        world.load.requests = requests;
        world.run(100.0);
        assert_eq!(status(&world).target, 4);
    }

    world.change(Change::RollBackApp(id("/web"), None));
    world.run(10.0);
    assert_eq!(world.ids("/web"), tasks);
}

#[test]
fn count_stays_when_autoscaling_ends_or_begins() {
    let mut world = with_four_instances();
    world.put(&[json!({"id": "/web", "mezzo": {}})]);
    assert_eq!(tasks_after(&mut world, 10.0), 4);
    world.put(&[web(1, 10, json!({"concurrency": 5}))]);
    assert_eq!(status(&world).target, 4);
    assert_eq!(tasks_after(&mut world, 10.0), 8);
}

#[test]
fn instances_without_room_do_not_block_a_deployment() {
    let mut world = with_four_instances();
    world.cluster.cpu_limit = Some(4.0);
    world.load.requests = 1000.0;
    world.run(60.0);
    assert_eq!(status(&world).target, 8);
    let plan = world.put(&[web(1, 9, json!({"concurrency": 10}))]);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn new_bounds_apply_although_an_instance_is_unhealthy() {
    let mut world = with_four_instances();
    world.probe(&world.ids("/web")[0], false);
    world.run(0.0);
    world.load.requests = 120.0;
    let plan = world.put(&[web(4, 20, json!({"concurrency": 10}))]);
    assert_eq!(tasks_after(&mut world, 10.0), 12);
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
    assert!(world.try_change(Change::ScaleGroup(id("/"), 2.0), true).is_err());
}

#[test]
fn adoption_keeps_the_instances_of_later_decisions() {
    let mut world = with_four_instances();
    let backup = world.records.clone();
    world.load.requests = 70.0;
    world.run(10.0);
    world.restore(&backup);
    world.load.requests = 0.0;
    assert_eq!(tasks_after(&mut world, 100.0), 7);
    world.execute(Command::Adopt(id("/web"))).unwrap();
    assert_eq!(tasks_after(&mut world, 20.0), 7);
}

#[test]
fn sleeping_app_is_not_measured_and_wakes_under_a_new_leader() {
    let mut world = sleeping();
    let readings = world.load.readings;
    world.run(100.0);
    world.fail_over();
    world.run(100.0);
    assert_eq!((world.load.readings, world.explain("/web")), (readings, "sleeping".to_owned()));
    world.deliver(Input::Wake(id("/web")));
    assert_eq!(tasks_after(&mut world, 0.0), 1);
    world.load.requests = 1.0;
    assert_eq!(tasks_after(&mut world, 300.0), 1);
}

#[test]
fn wake_up_waits_for_the_stopping_task_only_in_a_singleton() {
    for (spare, tasks) in [(None, 2), (Some(false), 1)] {
        let mut definition = web(0, 1, json!({}));
        definition["upgradeStrategy"] =
            json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
        definition["mezzo"]["spare"] = json!(spare);
        let mut world = start(0, definition);
        while !status(&world).sleeping {
            assert!(world.step(100_000));
        }

        world.deliver(Input::Wake(id("/web")));
        world.run(10.0);
        assert_eq!((world.peak_tasks, status(&world).ready), (tasks, 1));
    }
}

#[test]
fn deployment_of_a_sleeping_app_tries_each_new_configuration() {
    let mut world = sleeping();
    let plan = world.put(&[web(0, 6, json!({"cpu": 50}))]);
    assert!(world.state(&plan) == DeploymentState::Succeeded && status(&world).sleeping);
    for (command, state) in [("crash", DeploymentState::Failed), ("v2", DeploymentState::Succeeded)]
    {
        let plan = world.put(&[json!({"id": "/web", "cmd": command})]);
        world.run(90.0);
        assert_eq!((world.state(&plan), status(&world).sleeping), (state, true));
    }
}

#[test]
fn repeated_wake_ups_wait_only_for_the_task() {
    let mut definition = web(0, 1, json!({}));
    definition["backoffSeconds"] = json!(300);
    definition["mezzo"]["minHealthyTime"] = json!(10);
    let mut world = start(0, definition);
    // This app declines all offers, so the master filters them.
    world.put(&[app("/huge", 1, json!({"cpus": 99}))]);

    for _ in 0..3 {
        assert_eq!(tasks_after(&mut world, 70.0), 0);
        world.deliver(Input::Wake(id("/web")));
        world.run(0.31);
        assert_eq!((world.checker.published["/web"].len(), status(&world).last_failure), (1, None));
    }
}

#[test]
fn idle_time_begins_when_the_woken_instance_is_ready() {
    let mut world = sleeping();
    world.deliver(Input::Wake(id("/web")));
    world.run(0.0);
    let task = world.ids("/web").remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().next_step_ms = Some(world.cluster.now_ms + 100_000);
    assert_eq!(tasks_after(&mut world, 150.0), 1);
    assert_eq!(tasks_after(&mut world, 20.0), 0);
}

#[test]
fn stopped_app_does_not_wake() {
    let mut world = sleeping();
    world.put(&[json!({"id": "/web", "instances": 0})]);
    world.deliver(Input::Wake(id("/web")));
    assert_eq!((tasks_after(&mut world, 10.0), status(&world).sleeping), (0, false));
    world.put(&[json!({"id": "/web", "instances": 9})]);
    assert_eq!(tasks_after(&mut world, 10.0), 5);
}

#[test]
fn sleeping_app_is_down_only_if_it_wakes_too_slowly() {
    let mut world = sleeping();
    assert!(!status(&world).down);

    world.deliver(Input::Wake(id("/web")));
    world.run(0.0);
    for task in world.cluster.tasks.values_mut() {
        task.next_step_ms = None;
    }
    world.run(50.0);
    assert_eq!((status(&world).ready, status(&world).down), (0, false));

    world.run(15.0);
    assert!(status(&world).down);
}

#[test]
fn request_wakes_an_app_that_has_slept_through_a_restore() {
    let mut world = sleeping();
    world.restore(&world.records.clone());
    world.run(35.0);
    world.deliver(Input::Wake(id("/web")));
    assert_eq!(tasks_after(&mut world, 5.0), 1);
}

#[test]
fn start_of_a_worker_is_no_load() {
    let autoscale = json!({"min": 1, "max": 4, "target": {"cpu": 50}});
    let mut world = start(0, app("/web", 1, json!({"mezzo": {"autoscale": autoscale}})));
    world.load.cpus = 1.0;
    assert_eq!(tasks_after(&mut world, 45.0), 1);
    assert_eq!(tasks_after(&mut world, 30.0), 2);
}
