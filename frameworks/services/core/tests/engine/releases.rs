//! Bad configurations, rollbacks and dry runs.

use mezzo_services_core::api::{NodeAction, NodeState, PlanAction, ServiceState};
use mezzo_services_core::{Command, Error};

use crate::world::{BROKEN, CRASHING, MANIFEST, World, creation};

fn is_ready(world: &World, name: &str) -> bool {
    let mut nodes = world.status().nodes.into_iter();
    nodes.any(|node| node.name == name && node.state == NodeState::Ready)
}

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
        assert!(is_ready(&world, "data-1"));
    }
    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [1; 5]);
    assert_eq!(Vec::from_iter(world.store.keys()), ["framework", "package/db", "service/db"]);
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
