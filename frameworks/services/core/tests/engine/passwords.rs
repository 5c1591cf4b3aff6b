//! Changes of passwords.

use mezzo_services_core::api::{Changes, PlanAction};
use mezzo_services_core::{Command, Error, PasswordError};
use serde_json::{Value, json};

use crate::world::{CRASHING, MANIFEST, World, creation};

const PASSWORD: &str = "password: {type: password, default: old, plan: set, overlap: true}";
const RULES: &str = "rules: [{require: parameters.password != 'x', message: too short}]";

fn manifest() -> String {
    MANIFEST
        .replace("password: {type: password}", PASSWORD)
        .replace(
            "env: {VERSION",
            "env: {ACCEPTED: '{{ passwords.password | join(\" \") }}', VERSION",
        )
        .replace("plans:", "plans:\n  set: {phases: [{each: data, run: set}]}")
        + RULES
}

fn deployed(seed: u64) -> World {
    let mut world = World::new(seed, &manifest());
    world.finish();
    world
}

fn update(changes: Value) -> Command {
    Command::Update(serde_json::from_value(changes).unwrap())
}

fn published(world: &World) -> String {
    let service = world.scheduler.service("db").unwrap();
    world.scheduler.endpoints(service, true).unwrap().endpoints["password"].clone()
}

/// Waits for the plan's task on a node, and returns its arguments.
fn next_task(world: &mut World, node: &str) -> [String; 4] {
    world.run_until(|world| world.cluster.find("set", node).is_some());
    let task = &world.cluster.tasks[&world.cluster.find("set", node).unwrap()];
    ["NEW_PASSWORD", "OLD_PASSWORD", "KEEP_OLD_PASSWORD", "ACCEPTED"]
        .map(|name| task.env[name].clone())
}

#[test]
fn password_is_published_after_its_plan_despite_failovers() {
    for seed in 0..4 {
        let mut world = deployed(seed);
        world.failover_percent = 20;
        world.set("password", "new").unwrap();
        assert_eq!(next_task(&mut world, "data-2"), ["new", "old", "true", "new old"]);
        assert_eq!(published(&world), "old");
        assert!(!world.finish().contains("stop"));
        assert_eq!(published(&world), "new");

        let refusal = world.set("password", "third");
        assert!(matches!(refusal, Err(Error::Password(PasswordError::Overlapping(_)))));
        world.command(update(json!({ "retire": ["password"] }))).unwrap();
        assert_eq!(next_task(&mut world, "data-0"), ["new", "old", "false", "new"]);
        assert!(!world.finish().contains("stop"));
    }
}

#[test]
fn apps_receive_only_the_listed_url_with_the_published_password() {
    let endpoints = "app_secrets: [url]
endpoints: {url: &url 'db://app:{{ parameters.password | urlencode }}@db', unlisted: *url, ";
    let mut world = World::new(0, &manifest().replace("endpoints: {", endpoints));
    world.finish();
    let reference = |world: &World, endpoint: &str| {
        let key = ("services".to_owned(), format!("service://db/{endpoint}"));
        world.scheduler.references("db").unwrap().remove(&key)
    };

    world.set("password", "a/b@c:d é%").unwrap();
    next_task(&mut world, "data-2");
    assert_eq!(reference(&world, "url").unwrap(), "db://app:old@db");

    world.finish();
    assert_eq!(reference(&world, "url").unwrap(), "db://app:a%2Fb%40c%3Ad%20%C3%A9%25@db");
    assert_eq!(reference(&world, "unlisted"), None);

    let masked = world.scheduler.endpoints(world.scheduler.service("db").unwrap(), false);
    assert_eq!(masked.unwrap().endpoints["url"], "db://app:********@db");
}

#[test]
fn cancel_and_rollback_remove_the_unpublished_password() {
    let cancel = Command::Plan { action: PlanAction::Cancel, plan: None, force: false };
    for undo in [cancel, Command::Rollback] {
        let mut world = deployed(0);
        world.set("version", 2).unwrap();
        world.finish();

        world.set("password", "new").unwrap();
        next_task(&mut world, "data-1");

        world.command(undo).unwrap();
        assert_eq!(next_task(&mut world, "data-0"), ["old", "new", "false", "old"]);
        assert_eq!(world.cluster.find("set", "data-1"), None);

        world.finish();
        assert_eq!(published(&world), "old");
        assert_eq!(world.versions(), [2; 5]);
    }
}

#[test]
fn rollback_keeps_a_published_password() {
    let mut world = deployed(0);
    world.set("version", 2).unwrap();
    world.command(update(json!({ "generate": ["password"], "retire": ["password"] }))).unwrap();
    let [generated, _, keeps_old, _] = next_task(&mut world, "data-0");
    assert_eq!((generated.len(), keeps_old.as_str()), (32, "true"));

    world.run_until(|world| published(world) == generated);
    assert_eq!(next_task(&mut world, "data-0")[1..3], ["old", "false"]);
    world.finish();

    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(world.versions(), [1; 5]);
    assert_eq!(published(&world), generated);
}

#[test]
fn new_password_obeys_the_rules_and_is_masked() {
    let mut world = deployed(0);
    assert!(world.set("password", "x").unwrap_err().to_string().contains("too short"));
    // A failing hook prints "not now".
    world.exit_codes.insert("set", 1);
    world.set("password", "now").unwrap();
    world.wait_because("not ********");
    let refusal = world.set("password", "other");
    assert!(matches!(refusal, Err(Error::Password(PasswordError::Unfinished(_)))));
}

#[test]
fn password_changes_only_after_all_nodes_have_the_new_package() {
    let mut world = World::deployed();
    world.command(Command::Update(creation(&manifest()))).unwrap();
    let refusal = world.set("password", "new");
    assert!(matches!(refusal, Err(Error::Password(PasswordError::OldPackage(_)))));
    world.finish();
    world.set("password", "new").unwrap();
    world.finish();
    let refusal = world.command(Command::Rollback);
    assert!(matches!(refusal, Err(Error::Password(PasswordError::Overlapping(_)))));
}

#[test]
fn rollback_saves_the_password_that_the_old_package_lacks() {
    let manifest = MANIFEST
        .replace("parameters:", "parameters:\n  peer: {type: password}")
        .replace("parameters.password", "parameters.peer");
    let parameters =
        serde_json::from_value(json!({ "peer": "first", "version": CRASHING })).unwrap();

    let mut world = World::deployed();
    world.command(Command::Update(Changes { parameters, ..creation(&manifest) })).unwrap();
    world.wait_for_failure();

    world.command(Command::Rollback).unwrap();
    world.finish();

    world.fail_over();
    world.command(Command::Update(creation(&manifest))).unwrap();
    assert_eq!(published(&world), "first");
}

/// Returns the passwords with which a node's server has started.
fn accepted(world: &World, node: &str) -> String {
    world.cluster.tasks[&world.cluster.find("server", node).unwrap()].env["ACCEPTED"].clone()
}

fn without_overlap() -> World {
    let mut world = World::new(0, &manifest().replace(", overlap: true", ""));
    world.finish();
    world
}

#[test]
fn server_keeps_the_published_password_until_the_plan_reaches_its_node() {
    let mut world = without_overlap();
    world.command(update(json!({ "parameters": { "version": 2, "password": "new" } }))).unwrap();
    next_task(&mut world, "data-1");
    assert_eq!(world.versions(), [2; 5]);
    assert_eq!(accepted(&world, "data-2"), "old");

    world.plans(PlanAction::Pause);
    world.crash("data-0");
    world.wait(60);
    assert_eq!([published(&world), accepted(&world, "data-0")], ["old", "new"]);
}

#[test]
fn retirement_neither_overtakes_an_update_nor_absorbs_a_rollback() {
    let mut world = deployed(0);
    world.set("password", "new").unwrap();
    world.finish();
    world
        .command(update(json!({ "parameters": { "version": 2 }, "retire": ["password"] })))
        .unwrap();
    next_task(&mut world, "data-0");
    assert_eq!(accepted(&world, "data-2"), "new old");
    let refusal = world.command(Command::Rollback);
    assert!(matches!(refusal, Err(Error::Password(PasswordError::Unfinished(_)))));
}

#[test]
fn cancelled_undo_warns_that_the_published_password_may_fail() {
    let mut world = without_overlap();
    world.set("password", "new").unwrap();
    for node in ["data-1", "data-0"] {
        next_task(&mut world, node);
        world.plans(PlanAction::Cancel);
    }
    let service = world.scheduler.service("db").unwrap();
    let warnings = world.scheduler.endpoints(service, false).unwrap().warnings;
    assert!(warnings[0].starts_with("nodes may refuse password"), "{warnings:?}");
}

#[test]
fn restored_service_sets_no_password_until_it_is_adopted() {
    let mut world = deployed(0);
    world.set("password", "cancelled").unwrap();
    let backup = world.store.clone();
    world.plans(PlanAction::Cancel);
    world.finish();

    world.restore(&backup);
    world.wait(60);
    assert_eq!(published(&world), "old");
    world.wait_because("password may have changed after the backup");

    world.set("password", "old").unwrap();
    world.adopt(false).unwrap();
    assert_eq!(next_task(&mut world, "data-0"), ["old", "old", "false", "old"]);
}

#[test]
fn repeated_change_after_a_restore_does_not_revive_the_retired_password() {
    let mut world = deployed(0);
    let backup = world.store.clone();
    let change = json!({ "parameters": { "password": "new", "version": 2 } });
    world.command(update(change.clone())).unwrap();
    world.finish();
    world.command(update(json!({ "retire": ["password"] }))).unwrap();
    world.finish();

    world.restore(&backup);
    world.wait(60);
    world.command(update(change)).unwrap();
    assert_eq!(published(&world), "new");

    world.adopt(false).unwrap();
    assert_eq!(next_task(&mut world, "data-0"), ["new", "new", "false", "new"]);
    world.finish();
    assert!(!accepted(&world, "data-1").contains("old"));
}

#[test]
fn adoption_with_an_unchanged_password_runs_no_task() {
    let mut world = deployed(0);
    world.restore(&world.store.clone());
    world.wait(60);
    world.set("password", "old").unwrap();
    world.adopt(false).unwrap();
    assert_eq!(world.finish(), "");
}
