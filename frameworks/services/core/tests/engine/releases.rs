//! Bad configurations, rollbacks and dry runs.

use mezzo_proto::v1::TaskState;
use mezzo_services_core::api::{NewNodes, NodeAction, PlanAction, ServiceState};
use mezzo_services_core::{Command, Error};

use crate::world::{BROKEN, CRASHING, MANIFEST, World, creation};

#[test]
fn crashed_node_keeps_its_package_and_parameters_during_a_bad_update() {
    let mut world = World::deployed();
    let package = MANIFEST.replace("{{ parameters.version }}", &CRASHING.to_string());
    world.command(Command::Update(creation(&package))).unwrap();
    world.checker.allows_any_version = true;
    world.wait_for_failure();

    for action in [PlanAction::Pause, PlanAction::Cancel] {
        world.plans(action);
        world.fail_over();
        world.crash("data-1");
        world.wait(20);
        world.expect_ready("data-1");
    }

    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [1; 5]);
    assert_eq!(world.keys(), ["framework", "framework/ids", "package/db", "service/db"]);
}

#[test]
fn server_that_crashes_or_hangs_fails_its_step() {
    for (version, reason) in [(CRASHING, "bad setting"), (BROKEN, "not ready after 15 minutes")] {
        let mut world = World::deployed();
        world.set("version", version).unwrap();
        world.wait_for_failure();
        let status = world.status();
        let reasons = status.reasons.join("\n");
        assert!(reasons.contains(reason) && reasons.contains("service rollback db"), "{reasons}");
        assert_eq!(status.problems[0], "update has failed");
    }
}

#[test]
fn failed_step_continues_when_its_server_becomes_ready() {
    let mut world = World::deployed();
    world.set("version", BROKEN).unwrap();
    world.wait_for_failure();
    world.cluster.check(&world.cluster.find("server", "meta-0").unwrap(), 0);
    world.run_until(|world| world.status().state == ServiceState::Busy);
}

#[test]
fn rollback_skips_all_failed_releases_and_keeps_the_scale() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();

    world.set("version", CRASHING).unwrap();
    world.wait_for_failure();
    world.set("nodes", 4).unwrap();
    world.set("version", BROKEN).unwrap();
    world.wait(20);

    world.command(Command::Rollback).unwrap();
    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [2; 6]);
    assert!(matches!(world.command(Command::Rollback), Err(Error::NoRelease(_))));
}

#[test]
fn rollback_undoes_a_finished_update_once() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();
    world.set("nodes", 4).unwrap();
    world.finish();
    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [1; 6]);
    assert!(matches!(world.command(Command::Rollback), Err(Error::NoRelease(_))));
}

#[test]
fn scaling_does_not_continue_a_cancelled_update() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.plans(PlanAction::Cancel);
    world.set("nodes", 2).unwrap();
    world.run_until(|world| world.status().state == ServiceState::Ready);
    assert!(world.versions().contains(&1));
}

#[test]
fn stopped_node_starts_with_the_release_that_its_peers_have_proven() {
    let mut world = World::deployed();
    world.act(NodeAction::Stop, "data-1").unwrap();
    world.wait(20);
    world.set("version", 2).unwrap();
    world.run_until(|world| world.status().state == ServiceState::Ready);
    world.checker.history.clear();
    world.act(NodeAction::Start, "data-1").unwrap();
    assert_eq!(world.finish(), "restart data-1, after_start data-1");
    assert_eq!(world.versions(), [2; 5]);
}

#[test]
fn dry_run_lists_parameters_growth_and_deletions() {
    let world = World::deployed();
    let mut changes = creation(MANIFEST);
    changes.parameters = [("nodes".to_owned(), 2.into()), ("disk".to_owned(), 2048.into())].into();

    let draft = world.scheduler.draft("db", Command::Update(changes), &mut || 0).unwrap();
    let effects = world.scheduler.preview(&draft).effects;
    for effect in [
        "change nodes from 3 to 2",
        "enlarge the volume of data-0 from 1024 MiB to 2048 MiB",
        "delete data-2 with its volume",
    ] {
        assert!(effects.iter().any(|listed| listed == effect), "{effects:?}");
    }
}

#[test]
fn release_that_fails_on_the_last_node_is_not_stable() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.run_until(|world| world.version("data-0") == Some(2));
    world.crash_times("data-0", 3);
    world.wait_for_failure();
    let reasons = world.status().reasons;
    world.set("version", CRASHING).unwrap();
    world.wait(30);
    world.command(Command::Rollback).unwrap();
    assert_eq!(world.status().parameters["version"], 1, "{reasons:?}");
}

#[test]
fn hanging_release_stays_on_one_node() {
    let mut world = World::deployed();
    world.set("version", BROKEN).unwrap();
    world.wait_for_failure();
    world.crash_times("data-1", 3);
    world.wait(60);
    assert_eq!(world.version("data-1"), Some(1));
}

#[test]
fn failed_rollback_can_be_rolled_back() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();
    world.command(Command::Rollback).unwrap();
    world.run_until(|world| world.version("meta-0") == Some(1));
    world.crash_times("meta-0", 3);
    world.wait_for_failure();
    let reasons = world.status().reasons;
    world.command(Command::Rollback).unwrap();
    assert_eq!(world.status().parameters["version"], 2, "{reasons:?}");
}

#[test]
fn update_does_not_kill_a_joining_node() {
    let mut world = World::deployed();
    world.set("nodes", 4).unwrap();
    world.run_until(|world| world.version("data-3").is_some());
    let id = world.cluster.find("server", "data-3").unwrap();
    world.tick();
    world.set("mem", 128).unwrap();
    assert_ne!(world.cluster.tasks[&id].status.state(), TaskState::TaskKilling);
}

#[test]
fn rollback_after_a_bad_new_node_keeps_the_release_of_its_peers() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();

    let parameters = [("version".to_owned(), CRASHING.into())].into();
    let new = NewNodes { r#type: "data".to_owned(), parameters, ..NewNodes::default() };
    world.command(Command::AddNodes(new)).unwrap();
    world.wait_for_failure();

    world.command(Command::Rollback).unwrap();
    let status = world.status();
    assert_eq!(status.parameters["version"], 2, "{:?}", status.nodes.last().unwrap().settings);

    world.finish();
    assert_eq!(world.versions(), [2; 6]);
}

#[test]
fn new_node_does_not_get_a_cancelled_release() {
    let mut world = World::deployed();
    world.set("version", CRASHING).unwrap();
    world.wait_for_failure();
    world.plans(PlanAction::Cancel);
    world.wait(5);
    world.set("nodes", 4).unwrap();
    world.run_until(|world| world.version("data-3").is_some());
    assert_eq!(world.version("data-3"), Some(1));
}

#[test]
fn hook_gets_the_release_of_its_node() {
    let mut world = World::deployed();
    world.set("version", CRASHING).unwrap();
    world.wait_for_failure();
    world.plans(PlanAction::Cancel);
    world.wait(5);
    // The node of an aborted step is like a crashed node, which only the package's gate considers.
    world.checker.stopped.clear();

    world.act(NodeAction::Replace, "data-1").unwrap();
    world.run_until(|world| world.cluster.find("init", "data-1").is_some());
    let init =
        world.cluster.tasks[&world.cluster.find("init", "data-1").unwrap()].env["VERSION"].clone();
    world.run_until(|world| world.version("data-1").is_some());
    assert_eq!(init, world.version("data-1").unwrap().to_string());
}

#[test]
fn one_cancel_ends_a_failed_update_and_node_settings_do_not_continue_it() {
    let mut world = World::deployed();
    world.set("version", CRASHING).unwrap();
    world.wait_for_failure();
    world.plans(PlanAction::Cancel);
    assert_eq!(world.status().state, ServiceState::Degraded);
    assert!(matches!(world.act(NodeAction::Update, "data-1"), Err(Error::Cancelled(_))));
}

#[test]
fn repeated_rollback_does_not_return_to_the_rejected_release() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    world.finish();
    world.command(Command::Rollback).unwrap();
    world.wait(5);
    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [1; 5]);
}

#[test]
fn step_that_fails_before_join_continues_when_its_server_runs() {
    let mut world =
        World::new(0, &MANIFEST.replace("after_start:", "join: join\n      after_start:"));
    world.finish();
    world.set("nodes", 4).unwrap();
    world.exit_codes.insert("join", 75);
    world.crash_times("data-3", 8);
    world.wait_for_failure();
    world.exit_codes.clear();
    assert!(world.finish().contains("after_start data-3"));
}
