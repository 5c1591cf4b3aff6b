//! One-off and scheduled jobs.

use std::time::Duration;

use mezzo_marathon_core::Command;
use mezzo_marathon_model::api::RunState::{self, Active, Failed, Stopped, Succeeded};
use serde_json::json;

use crate::world::{World, id, job};

fn runs(world: &World) -> Vec<RunState> {
    world.scheduler.runs(&id("/job")).iter().map(|run| run.state).collect()
}

#[test]
fn run_completes_each_index_once_across_failover() {
    let mut world = World::new(1);
    world.put(&[job(json!({"completions": 5, "parallelism": 2}), "exit")]);
    world.run(3.0);
    assert_eq!(world.tasks("/job", |task| task.index), [2, 3]);
    world.fail_over();
    world.run(60.0);
    assert_eq!((runs(&world), world.checker.launches(), world.peak_tasks), (vec![Succeeded], 5, 2));
}

#[test]
fn run_fails_after_its_retries() {
    let mut world = World::running(1, &[job(json!({"retries": 2}), "crash")]);
    assert_eq!((runs(&world), world.checker.launches()), (vec![Failed], 3));
    world.execute(Command::StartRun(id("/job"))).unwrap();
    world.run(0.1);
    world.execute(Command::StopRuns(id("/job"))).unwrap();
    world.run(60.0);
    assert_eq!((runs(&world), world.checker.launches()), (vec![Failed, Stopped], 4));
}

#[test]
fn schedule_follows_overlap_rule() {
    for (overlap, expected, tasks) in [
        ("forbid", vec![Active], 1),
        ("allow", vec![Active, Active], 2),
        ("replace", vec![Stopped, Active], 1),
    ] {
        let schedule = json!({"schedule": {"cron": "0 * * * *", "overlap": overlap}});
        let mut world = World::running(1, &[job(schedule, "endless")]);
        world.run(7200.0);
        assert_eq!((runs(&world), world.ids("/job").len()), (expected, tasks));
    }
}

#[test]
fn missed_times_cause_one_run_and_history_is_bounded() {
    let mut world = World::running(1, &[job(json!({"schedule": {"cron": "* * * * *"}}), "exit")]);
    world.cluster.advance_to(600_000);
    world.fail_over();
    world.run(30.0);
    assert_eq!(runs(&world), [Succeeded]);
    world.run(1800.0);
    assert_eq!(runs(&world), [Succeeded; 20]);
}

#[test]
fn schedule_continues_after_the_clock_returns_from_the_future() {
    for fails_over in [false, true] {
        let schedule = json!({"schedule": {"cron": "* * * * *"}});
        let mut world = World::running(1, &[job(schedule, "exit")]);
        world.clock_error = Duration::from_secs(30 * 86_400);
        world.run(60.0);
        world.clock_error = Duration::ZERO;
        if fails_over {
            world.fail_over();
        }
        let before = runs(&world).len();
        world.run(180.0);
        assert!(runs(&world).len() >= before + 2, "{:?}", runs(&world));
    }
}
