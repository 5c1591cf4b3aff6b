//! The entries of the journal.

use std::time::Duration;

use mezzo_journal::Kind;

use crate::cluster::Condition;
use crate::world::{CRASHING, MANIFEST, World};

const OPEN: &str = "(open)";

/// Returns the kind and the resolution of each problem.
fn problems(world: &World) -> Vec<(Kind, &str)> {
    let problems = world.scheduler.journal().after(0).filter_map(|entry| {
        Some((entry.kind, entry.problem.as_ref()?.resolution.as_deref().unwrap_or(OPEN)))
    });
    problems.collect()
}

/// Checks that no problem outlasts the recovery of a ready service.
pub fn check_at_rest(world: &mut World) {
    let failover_percent = std::mem::take(&mut world.failover_percent);
    world.wait(3);
    world.now = world.now.advanced(Duration::from_secs(300));
    world.tick();
    assert_eq!(world.scheduler.journal().open_problems().next(), None);
    world.failover_percent = failover_percent;
}

#[test]
fn update_names_no_value_and_is_no_outage() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();
    world.fail_over();

    let summaries = Vec::from_iter(world.scheduler.journal().after(0).map(|entry| &*entry.summary));
    assert_eq!(summaries, ["created", "deploy succeeded", "updated: version", "update succeeded"]);
}

#[test]
fn failed_update_is_one_problem() {
    let mut world = World::deployed();
    world.set("version", CRASHING).unwrap();
    world.wait_for_failure();
    world.wait(400);

    world.set("version", 2).unwrap();
    world.finish();
    assert_eq!(problems(&world), [(Kind::PlanFailed, "update succeeded")]);
}

#[test]
fn drained_node_is_one_problem_across_a_failover() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-1");
    world.set_condition(agent, Condition::Draining);
    world.wait(60);
    world.fail_over();
    world.wait(60);
    assert_eq!(problems(&world), [(Kind::Down, OPEN)]);

    world.set_condition(agent, Condition::Up);
    world.finish();
    world.wait(31);
    assert_eq!(problems(&world), [(Kind::Down, "running again")]);
}

#[test]
fn crashing_node_is_one_problem() {
    let mut world = World::deployed();
    world.crash_times("data-1", 8);
    world.finish();
    check_at_rest(&mut world);
    assert_eq!(problems(&world), [(Kind::CrashLoop, "running again")]);
}

#[test]
fn backup_is_one_problem_until_it_succeeds_and_quotes_no_output() {
    let plan = "plans:\n  backup: {schedule: '*/10 * * * * *', phases: [{any: data, run: backup}]}";
    for (exit_code, kind) in [(1, Kind::PlanFailed), (75, Kind::PlanMissed)] {
        let mut world = World::new(0, &MANIFEST.replace("plans:", plan));
        world.finish();
        world.exit_codes.insert("backup", exit_code);
        world.wait(30);
        world.now = world.now.advanced(Duration::from_secs(3600));
        world.fail_over();
        world.wait(30);
        assert_eq!(problems(&world), [(kind, OPEN)]);
        assert!(world.scheduler.journal().after(0).all(|entry| !entry.summary.contains("not now")));

        world.exit_codes.clear();
        world.finish();
        assert_eq!(problems(&world), [(kind, "backup succeeded")]);
    }
}

#[test]
fn lasting_hold_is_a_problem() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("version", 2).unwrap();
    world.finish();
    world.restore(&backup);
    world.wait(400);

    let problem = world.scheduler.journal().open_problems().next().unwrap();
    assert!(problem.summary.starts_with("held after a restore"), "{problem:?}");
}
