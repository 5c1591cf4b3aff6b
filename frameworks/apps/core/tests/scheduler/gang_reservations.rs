//! The resources that are kept for a gang that has waited long.

use std::time::Duration;

use mezzo_apps_core::{Change, Command, Config, Input, QuotaUsage, Request, Source, WaitingTask};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState::{TaskFailed, TaskFinished};
use mezzo_toolkit::{Demand, Statement};
use mezzo_types::{Resources, Scalar};
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::gangs::{TRAIN, gang};
use crate::run_queue::{finish, named_gang, request, start_with, waits};
use crate::world::{Records, World, app, by_ann, id};
use crate::{mounts, network, operations, projects};

const SMALL: &str = "/small";

/// Returns a cluster in which a reservation lasts five minutes. The default would be slow.
fn cluster(agents: usize) -> World {
    let config = Config { gang_reserve_for: Duration::from_secs(300), ..Config::default() };
    let mut world = World::with(agents, 0, config);
    network::enable(&mut world);
    world
}

/// Returns a job that replaces each of its tasks at once. A task needs half an agent.
fn small_tasks(parallelism: u32) -> Value {
    let job = json!({"completions": 1000, "parallelism": parallelism});
    json!({"id": SMALL, "cmd": "endless", "cpus": 8, "portDefinitions": [], "mezzo": {"job": job}})
}

/// Fills two agents' worth of CPUs with small tasks, and requests a gang that needs as much.
fn starve(mut world: World) -> World {
    request(&mut world, small_tasks(4));
    request(&mut world, gang(2, 0));
    world
}

/// Returns a world whose gang has reserved the CPUs of one small task.
fn reserving() -> World {
    let mut world = starve(cluster(2));
    world.run(600.0);
    end_small_task(&mut world);
    assert_eq!((reserved_cpus(&world), world.ids(SMALL).len()), (8.0, 3));
    world
}

fn end_small_task(world: &mut World) {
    world.cluster.report(&world.ids(SMALL)[0], TaskFinished);
    world.run(10.0);
}

fn reserved_cpus(world: &World) -> f64 {
    world.cluster.unused_reservations().cpus().to_f64()
}

/// Returns the number of the next `seconds` in which no CPU is reserved.
fn seconds_without_reservation(world: &mut World, seconds: usize) -> usize {
    let mut count = 0;
    for _ in 0..seconds {
        world.run(1.0);
        count += usize::from(reserved_cpus(world) == 0.0);
    }
    count
}

/// Returns a waiting node of a service.
fn service_task(cpus: u32) -> WaitingTask {
    let role = "services/db".to_owned();
    let demand = Demand { role, cpus: Scalar::from_units(cpus), ..Demand::default() };
    WaitingTask::new(&demand.role, &Statement::new(&demand).unwrap().into_message(false).unwrap())
}

/// Checks that neither a reservation nor its records remain.
fn assert_no_leak(world: &mut World) {
    world.run(130.0);
    assert_eq!(world.cluster.unused_reservations(), Resources::new());
    let is_left = |key: &&String| key.starts_with("gang:") || key.starts_with("sites:");
    assert_eq!(world.records.keys().find(is_left), None);
}

/// Returns the records of a reservation, and of a run with variables.
pub fn records() -> Records {
    let mut world = reserving();
    world.put(&[json!({"id": "/sweep", "cmd": "endless", "mezzo": {"job": {}}})]);
    start_with(&mut world, "/sweep", &[("RATE", "0.1")]).unwrap();

    let is_of_queue = |key: &str| key.starts_with("gang:") || key.starts_with("sites:");
    world.records.retain(|key, _| is_of_queue(key) || key.contains("sweep"));
    world.records
}

#[test]
fn gang_gets_the_resources_of_small_tasks_after_its_wait() {
    let mut world = starve(cluster(2));
    for _ in 0..8 {
        end_small_task(&mut world);
        assert_eq!((world.ids(SMALL).len(), reserved_cpus(&world)), (4, 0.0));
    }

    world.run(520.0);
    for expected in [8.0, 16.0, 24.0] {
        end_small_task(&mut world);
        assert_eq!(reserved_cpus(&world), expected);
    }
    let wait = &waits(&world, TRAIN)[0];
    assert!(wait.starts_with("1: keeps resources on 2 agents as they become free"), "{wait}");
    assert!(wait.ends_with("complete on 1 agent; the other agents run tasks of /small"), "{wait}");
    assert!(world.explain(SMALL).contains("a waiting gang keeps resources on 2 agents"));

    end_small_task(&mut world);
    assert_eq!((world.ids(TRAIN).len(), world.ids(SMALL).len()), (2, 0));

    // The tasks run on the reservation, which returns long after the gang's turn.
    world.run(600.0);
    world.fail_over();
    finish(&mut world, TRAIN);
    assert_eq!(world.ids(SMALL).len(), 4);
    assert_no_leak(&mut world);
}

#[test]
fn small_tasks_keep_the_resources_that_the_gang_does_not_need() {
    let mut world = cluster(3);
    request(&mut world, small_tasks(6));
    request(&mut world, gang(2, 0));
    world.run(600.0);

    for task in world.ids(SMALL) {
        world.cluster.report(&task, TaskFinished);
        world.run(10.0);
    }
    assert_eq!((world.ids(TRAIN).len(), world.ids(SMALL).len()), (2, 2));
}

#[test]
fn reservation_ends_at_its_limit_also_across_a_failover() {
    let mut world = reserving();
    world.run(200.0);
    world.fail_over();
    world.run(70.0);
    assert_eq!((reserved_cpus(&world), world.ids(SMALL).len()), (8.0, 3));

    world.run(30.0);
    assert_eq!(world.ids(SMALL).len(), 4);
    assert_no_leak(&mut world);

    // The gang gets another turn.
    world.run(480.0);
    end_small_task(&mut world);
    assert_eq!(reserved_cpus(&world), 8.0);
}

#[test]
fn clock_that_is_set_back_does_not_extend_a_reservation_without_bound() {
    let mut world = cluster(2);
    world.clock_error = Duration::from_secs(30 * 86_400);
    let mut world = starve(world);
    world.run(600.0);
    end_small_task(&mut world);

    world.clock_error = Duration::ZERO;
    world.fail_over();
    world.run(310.0);
    assert_no_leak(&mut world);
}

#[test]
fn reservation_gives_way_to_the_replacement_of_an_instance() {
    let mut world = cluster(3);
    request(&mut world, app("/web", 1, json!({"cpus": 16})));
    let mut world = starve(world);
    world.run(600.0);
    for (agent, task) in world.tasks(SMALL, |task| (task.agent, task.id)) {
        if agent == 1 {
            world.cluster.report(&task, TaskFinished);
        }
    }
    world.run(10.0);
    assert_eq!(reserved_cpus(&world), 16.0);

    world.cluster.set_deactivated(0, true);
    world.cluster.report(&world.ids("/web")[0], TaskFailed);
    world.run(5.0);
    assert_eq!(world.tasks("/web", |task| task.agent), [1]);
}

#[test]
fn reservation_ignores_tasks_that_could_not_use_it() {
    let mut world = reserving();
    let misplaced = json!({"constraints": [["hostname", "LIKE", "other.*"]]});
    let huge_job = json!({"id": "/job", "cmd": "endless", "cpus": 64, "mezzo": {"job": {"runOnDeploy": true}}});
    world.put(&[
        app("/huge", 1, json!({"cpus": 64})),
        app("/large", 1, json!({"cpus": 9})),
        app("/misplaced", 1, misplaced),
        app("/port", 1, json!({"portDefinitions": [{"port": 80}], "requirePorts": true})),
        huge_job,
    ]);
    world.service_tasks = vec![service_task(9)];
    assert_eq!(seconds_without_reservation(&mut world, 60), 0);
}

#[test]
fn reservation_gives_way_once_a_waiting_app_would_fit() {
    let mut world = reserving();
    request(&mut world, app("/large", 1, json!({"cpus": 12})));
    world.run(30.0);

    let tasks = world.tasks(SMALL, |task| (task.agent, task.id));
    let is_alone = |agent: usize| tasks.iter().filter(|(other, _)| *other == agent).count() == 1;
    let (_, last) = tasks.iter().find(|(agent, _)| is_alone(*agent)).unwrap();
    world.cluster.report(last, TaskFinished);
    world.run(11.0);
    assert_eq!(world.ids("/large").len(), 1);
}

#[test]
fn reservation_gives_way_to_a_service() {
    let mut world = reserving();
    world.service_tasks = vec![service_task(8)];
    world.run(11.0);
    assert_eq!((reserved_cpus(&world), world.ids(SMALL).len()), (0.0, 3));
    assert!(waits(&world, TRAIN)[0].contains("gives way"));

    world.service_tasks.clear();
    world.run(11.0);
    assert_eq!(reserved_cpus(&world), 8.0);
}

#[test]
fn task_that_does_not_use_its_turns_gets_them_ever_more_rarely() {
    let mut world = reserving();
    world.service_tasks = vec![service_task(8)];
    let unreserved = [110, 60, 100].map(|time| seconds_without_reservation(&mut world, time));
    assert_eq!(unreserved, [30, 30, 0]);
}

#[test]
fn reservation_does_not_refuse_a_release() {
    let mut world = cluster(2);
    for agent in &mut world.cluster.agents {
        agent.container_policy = Some(v1::ContainerPolicy::default());
    }
    request(&mut world, small_tasks(1));
    request(&mut world, gang(2, 0));
    world.run(610.0);
    assert_eq!(reserved_cpus(&world), 24.0);

    let apps = [mounts::service("web", &[], json!({"cpus": 1}))];
    let request = Request { must_start: true, ..by_ann(Source::File) };
    let mut plan = world.plan(projects::file(&world, &apps), request).unwrap();
    world.scheduler.try_out(&mut plan, &world.listing(), false, &|_| true).unwrap();
}

#[test]
fn drain_stops_no_instance_for_the_quota_that_a_reservation_uses() {
    let mut world = cluster(3);
    request(&mut world, app("/web", 1, json!({"cpus": 16})));
    request(&mut world, small_tasks(1));
    request(&mut world, gang(2, 0));
    world.run(610.0);

    // Unlike the real master, the scripted master does not count reservations as consumption.
    let mut quotas = world.cluster.quotas();
    let usage = quotas.roles.get_mut(ROLE).unwrap();
    usage.limits.insert("cpus".to_owned(), 48.0);
    usage.consumed.insert("cpus".to_owned(), 48.0);

    world.cluster.set_draining(world.tasks("/web", |task| task.agent)[0], true);
    world.run(0.5);
    world.deliver(Input::Quotas(quotas));
    assert!(world.scheduler.instances(&id("/web")).all(|instance| !instance.task.stopping));
}

#[test]
fn next_gang_gets_its_reservation_after_a_pause() {
    let mut world = starve(cluster(2));
    let mut other = named_gang("/other/train", 2);
    other["role"] = json!("other");
    request(&mut world, other);
    world.run(600.0);
    end_small_task(&mut world);
    world.run(60.0);
    assert!(!waits(&world, "/other/train")[0].contains("does not fit"));

    let holders = |world: &World| {
        [TRAIN, "/other/train"].map(|gang| waits(world, gang)[0].contains("1: keeps resources"))
    };

    for (seconds, expected) in [(0.0, [true, false]), (810.0, [false; 2]), (90.0, [false, true])] {
        world.run(seconds);
        assert_eq!(holders(&world), expected);
    }
}

#[test]
fn wait_grows_after_each_reservation_in_vain() {
    let config = Config {
        gang_reserve_after: Duration::from_secs(100),
        gang_reserve_for: Duration::from_secs(10),
        ..Config::default()
    };
    let mut world = World::with(2, 0, config);
    network::enable(&mut world);
    let mut world = starve(world);

    let mut turns = Vec::new();
    for step in 1..=100 {
        world.run(10.0);
        if waits(&world, TRAIN)[0].contains("keeps resources") {
            turns.push(step * 10);
        }
    }
    assert_eq!(turns, [100, 210, 420, 830]);
}

#[test]
fn retry_keeps_the_room_of_the_last_attempt() {
    let mut world = cluster(2);
    request(&mut world, gang(2, 1));
    request(&mut world, small_tasks(4));

    world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
    world.run(5.0);
    assert_eq!((world.ids(TRAIN).len(), world.ids(SMALL).len()), (2, 0));
}

#[test]
fn time_behind_an_earlier_run_counts_as_waiting() {
    let mut world = cluster(2);
    request(&mut world, gang(2, 0));
    request(&mut world, small_tasks(4));
    start_with(&mut world, TRAIN, &[]).unwrap();
    world.run(600.0);

    world.cluster.report(&world.ids(TRAIN)[0], TaskFinished);
    world.run(1.0);
    finish(&mut world, TRAIN);
    assert!(waits(&world, TRAIN)[0].contains("keeps resources"));
}

#[test]
fn guaranteed_gang_skips_the_wait_only_if_it_has_victims() {
    let mut world = World::with(2, 0, Config { preempt: true, ..Config::default() });
    network::enable(&mut world);
    world.cluster.cpu_guarantee = Some(64.0);
    let mut world = starve(world);
    world.run(2.0);
    assert!(!waits(&world, TRAIN)[0].contains("keeps resources"));

    let mut quotas = world.cluster.quotas();
    let victims = QuotaUsage { is_preemptible: true, ..quotas.roles[ROLE].clone() };
    quotas.roles.insert("batch".to_owned(), victims);
    world.deliver(Input::Quotas(quotas));
    world.run(1.0);

    let evicting = world.cluster.demands.iter().filter(|demand| demand.preempt());
    assert_eq!(evicting.filter(|demand| demand.agent_id.is_some()).count(), 2);
}

#[test]
fn reservation_outlasts_a_short_absence_of_an_agent() {
    let mut world = reserving();
    let full = (0..2).find(|agent| world.cluster.agents[*agent].free.cpus().is_zero()).unwrap();
    world.cluster.set_deactivated(full, true);
    assert_eq!(seconds_without_reservation(&mut world, 60), 0);

    world.run(60.0);
    assert_eq!(reserved_cpus(&world), 0.0);
}

#[test]
fn holder_chooses_no_agent_in_maintenance() {
    let mut world = starve(cluster(2));
    world.cluster.add_agent();
    let window = v1::Unavailability { start: v1::TimeInfo { nanoseconds: 0 }, duration: None };
    world.cluster.agents[2].unavailability = Some(window);
    world.run(600.0);

    for _ in 0..4 {
        end_small_task(&mut world);
    }
    assert_eq!(world.ids(TRAIN).len(), 2);
}

#[test]
fn reservation_gives_way_to_a_backup() {
    let mut world = operations::shop();
    network::enable(&mut world);
    let home = world.tasks(operations::DB, |task| task.agent)[0];
    let free_cpus = |world: &World| world.cluster.agents[home].free.unreserved().cpus().to_f64();

    let mut definition = gang(3, 0);
    definition["cpus"] = json!(free_cpus(&world));
    request(&mut world, small_tasks(1));
    request(&mut world, definition);
    world.run(610.0);
    assert_eq!(free_cpus(&world), 0.0);

    operations::succeed(&mut world, operations::back_up());
}

#[test]
fn reservation_gives_way_to_an_unmet_guarantee_unless_it_has_its_own() {
    let mut world = reserving();
    world.cluster.cpu_deficit = Some(4.0);
    world.run(21.0);
    assert_eq!(reserved_cpus(&world), 0.0);

    world.cluster.cpu_guarantee = Some(64.0);
    world.run(21.0);
    assert_eq!(reserved_cpus(&world), 8.0);
}

#[test]
fn job_that_has_waited_longer_than_the_gang_goes_first() {
    let mut world = cluster(2);
    request(&mut world, small_tasks(4));
    request(&mut world, json!({"id": "/old", "cmd": "endless", "cpus": 8, "mezzo": {"job": {}}}));
    request(&mut world, gang(2, 0));
    world.run(600.0);

    end_small_task(&mut world);
    assert_eq!(world.ids("/old").len(), 1);
}

#[test]
fn preemptible_gang_keeps_its_part_of_the_limit_without_reserving() {
    let mut world = cluster(3);
    world.cluster.is_preemptible = true;
    request(&mut world, small_tasks(4));
    world.cluster.cpu_limit = Some(32.0);
    request(&mut world, gang(2, 0));
    world.run(600.0);
    assert!(world.explain(TRAIN).contains("a preemptible role does not reserve"));

    for left in (0..4).rev() {
        assert!(world.cluster.unused_reservations().is_empty());
        end_small_task(&mut world);
        assert_eq!(world.ids(SMALL).len(), left);
    }
    assert_eq!(world.tasks(TRAIN, |task| task.resources.unreserved() == task.resources), [true; 2]);
}

#[test]
fn no_end_of_a_gang_leaks_its_reservation_wherever_the_scheduler_crashes() {
    let ends: [fn(&mut World); 2] = [
        |world| world.execute(Command::StopRuns(id(TRAIN))).unwrap(),
        |world| drop(world.change(Change::RemoveApp(id(TRAIN)))),
    ];
    for (end, effects) in ends.into_iter().flat_map(|end| (0..6).map(move |count| (end, count))) {
        let mut world = reserving();
        end(&mut world);
        world.crash_after = Some(effects);
        assert_no_leak(&mut world);
        assert_eq!(world.ids(SMALL).len(), 4);
    }
}

#[test]
fn reservation_on_an_unreachable_agent_is_freed_when_it_returns() {
    let mut world = reserving();
    for agent in 0..2 {
        world.cluster.set_unreachable(agent, true);
    }
    world.change(Change::RemoveApp(id(SMALL)));
    world.change(Change::RemoveApp(id(TRAIN)));
    world.run(600.0);
    world.fail_over();
    world.run(600.0);

    for agent in 0..2 {
        world.cluster.set_unreachable(agent, false);
    }
    assert_no_leak(&mut world);
}

#[test]
fn reservation_that_a_backup_lacks_is_freed() {
    let backup = cluster(2).records;
    let mut world = reserving();
    for task in world.ids(SMALL) {
        world.cluster.report(&task, TaskFinished);
    }

    world.restore(&backup);
    world.run(3600.0);
    assert_no_leak(&mut world);
}
