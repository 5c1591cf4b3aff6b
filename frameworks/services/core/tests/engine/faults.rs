//! Tasks that kill nodes, and schedules that must keep running.

use std::time::Duration;

use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_services_core::api::{NodeAction, PlanAction};
use mezzo_services_core::{Command, Values};

use crate::cluster::Condition;
use crate::world::{CRASHING, MANIFEST, World};

const DAY_NS: i64 = 86_400 * 1_000_000_000;

/// Returns a service whose plan `backup` runs every ten seconds.
fn with_backups() -> World {
    let plan = "plans:\n  backup: {schedule: '*/10 * * * * *', phases: [{any: data, run: backup}]}";
    let mut world = World::new(0, &MANIFEST.replace("plans:", plan));
    world.finish();
    world
}

#[track_caller]
fn expect_backup_within(world: &mut World, seconds: u64) {
    world.checker.history.clear();
    world.wait(seconds);
    assert!(world.checker.history.iter().any(|line| line.starts_with("backup")));
}

#[test]
fn task_that_overfills_a_volume_is_not_repeated() {
    for first in ["backup", "server"] {
        let mut world = with_backups();
        world.run_until(|world| world.cluster.find("backup", "").is_some());
        let backup = world.cluster.find("backup", "").unwrap();
        let node = world.cluster.tasks[&backup].env["NODE_NAME"].clone();
        world.cluster.overfill(&world.cluster.find(first, &node).unwrap());
        world.checker.deadly.insert("backup".to_owned());
        world.wait(60);
        assert_eq!(world.status().problems, ["backup has failed"]);
        assert!(world.status().reasons[0].contains("Disk limit exceeded"));

        world.checker.deadly.clear();
        world
            .command(Command::Run { plan: "backup".to_owned(), arguments: Values::new() })
            .unwrap();
        expect_backup_within(&mut world, 20);
    }
}

#[test]
fn tasks_that_end_together_count_as_one_failed_start() {
    let sidecars = "sidecars: {a: {run: sidecar, mem: 1}, b: {run: sidecar, mem: 1}}\n    leader:";
    let mut world = World::new(0, &MANIFEST.replace("leader:", sidecars));
    world.finish();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.run_until(|world| world.checker.history.contains(&"restart data-1".to_owned()));
    world.cluster.overfill(&world.cluster.find("server", "data-1").unwrap());
    for _ in 0..30 {
        world.tick();
        assert!(!world.status().problems.contains(&"restart has failed".to_owned()));
    }
}

#[test]
fn schedules_run_during_an_unfinished_update() {
    let mut world = with_backups();
    world.set("version", 2).unwrap();
    world.plans(PlanAction::Pause);
    expect_backup_within(&mut world, 60);

    world.set("version", CRASHING).unwrap();
    world.plans(PlanAction::Resume);
    world.wait_for_failure();
    expect_backup_within(&mut world, 60);

    world.set("version", 3).unwrap();
    world.set_condition(world.agent_of("meta-0"), Condition::Unreachable);
    world.wait(30);
    expect_backup_within(&mut world, 700);
}

#[test]
fn schedules_survive_a_clock_that_jumps_ahead_and_back() {
    let mut world = with_backups();
    world.now.unix_ns += 30 * DAY_NS;
    expect_backup_within(&mut world, 20);
    world.now.unix_ns -= 30 * DAY_NS;
    expect_backup_within(&mut world, 30);
}

#[test]
fn backup_that_does_not_succeed_becomes_overdue() {
    let mut world = with_backups();
    world.exit_codes.insert("backup", 75);
    world.wait(30);
    assert!(world.status().problems.is_empty());
    world.now = world.now.advanced(Duration::from_secs(3600));
    world.run_until(|world| world.status().problems == ["backup is overdue"]);
    world.exit_codes.clear();
    world.finish();
    assert!(world.status().problems.is_empty());
}

#[test]
fn task_that_ends_before_its_victim_is_not_repeated() {
    let plan = "plans:\n  backup: {schedule: '0 0 * * * *', phases: [{any: data, where: node.ready, run: backup}]}";
    let mut world = World::new(0, &MANIFEST.replace("plans:", plan));
    world.finish();

    world
        .command(Command::Run { plan: "backup".to_owned(), arguments: Default::default() })
        .unwrap();
    world.run_until(|world| world.cluster.find("backup", "").is_some());
    let backup = world.cluster.find("backup", "").unwrap();
    let node = world.cluster.tasks[&backup].env["NODE_NAME"].clone();

    world.cluster.exit(&backup, 75, "lost the connection");
    world.crash(&node);
    world.checker.deadly.insert("backup".to_owned());
    world.wait(60);
}

#[test]
fn lack_of_memory_names_the_command_of_the_service() {
    let mut world = World::new(0, MANIFEST);
    world.finish();
    let server = world.cluster.find("server", "data-1").unwrap();
    let status = &mut world.cluster.tasks.get_mut(&server).unwrap().status;
    status.set_reason(Reason::ContainerLimitationMemory);
    world.cluster.report(&server, TaskState::TaskFailed);

    let line = "out of memory; run `mezzo service update";
    world.run_until(|world| format!("{:?}", world.status()).contains(line));
}
