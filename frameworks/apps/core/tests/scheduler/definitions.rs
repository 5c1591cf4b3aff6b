//! Groups, versions, rules between apps, and storage.

use mezzo_apps_core::{Change, Config, Error};
use mezzo_apps_model::{Definitions, GroupDefinition};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, job};

fn idle_apps(count: usize) -> Vec<Value> {
    (0..count).map(|number| app(&format!("/shop/app{number}"), 0, json!({}))).collect()
}

fn app_ids(world: &World) -> Vec<&str> {
    world.scheduler.catalog().apps(&id("/")).map(|app| app.id.as_str()).collect()
}

fn group(group: GroupDefinition) -> Change {
    Change::Define(Definitions { groups: vec![group], ..Definitions::default() })
}

#[test]
fn reports_all_conflicts_at_once() {
    let mut world = World::with(0, 0, Config::default());
    let apps = ["/a", "/shop/web", "/web-shop"]
        .map(|name| app(name, 0, json!({"portDefinitions": [{"port": 5}]})));
    let result = world.try_change(world.define(&apps), true);
    let Err(Error::Invalid(invalid)) = result else { panic!("{result:?}") };
    let paths = Vec::from_iter(invalid.details.iter().map(|detail| detail.path.as_str()));
    assert_eq!(paths, ["/portDefinitions(0)", "/portDefinitions(0)", "/id"]);
}

#[test]
fn rejects_conflicts_between_apps() {
    let mut world = World::with(0, 0, Config { service_ports: 100..=101, ..Config::default() });
    let routed = json!({"portDefinitions": [{}], "dependencies": ["/other"], "mezzo": {"routes": ["shop.test"]}});
    world.put(&[app("/shop/web", 0, routed.clone())]);
    world.put(&[app("/shop/next", 0, routed)]);
    world.fail_over();
    let before = world.records.clone();

    for (name, fields, path) in [
        ("/shop", json!({}), "/id"),
        ("/shop/web/child", json!({}), "/id"),
        ("/web-shop", json!({}), "/id"),
        ("/other", json!({"dependencies": ["/shop"]}), "/dependencies"),
        ("/other", json!({"portDefinitions": [{"port": 101}]}), "/portDefinitions(0)"),
        ("/other", json!({"portDefinitions": [{"port": 5}, {}]}), "/portDefinitions(1)"),
        (
            "/other",
            json!({"portDefinitions": [{"port": 5}], "mezzo": {"routes": ["shop.test"]}}),
            "/mezzo/routes(0)",
        ),
    ] {
        let result = world.try_change(world.define(&[app(name, 0, fields)]), true);
        assert!(
            matches!(&result, Err(Error::Invalid(invalid)) if invalid.details[0].path == path),
            "{name}: {result:?}"
        );
    }

    let dependencies = Some([id("/shop/web")].into());
    assert!(
        world
            .try_change(
                group(GroupDefinition { id: id("/shop"), dependencies, ..Default::default() }),
                true
            )
            .is_err()
    );
    assert_eq!(world.records, before);
}

#[test]
fn unchanged_definition_writes_nothing() {
    let apps = [app("/web", 1, json!({}))];
    let mut world = World::running(1, &apps);
    let before = world.records.clone();
    assert!(world.put(&apps).steps.is_empty());
    assert_eq!(world.records, before);
}

#[test]
fn group_returns_to_earlier_version() {
    let mut world = World::new(0);
    let first = world.put(&idle_apps(2));
    world.put(&[app("/shop/eu/web", 0, json!({}))]);
    world.change(group(GroupDefinition {
        id: id("/shop"),
        replaces_apps: true,
        ..Default::default()
    }));
    assert_eq!(app_ids(&world), ["/shop/eu/web"]);

    world.fail_over();
    world.change(Change::RevertGroup(id("/shop"), first.version));
    assert_eq!(app_ids(&world), ["/shop/app0", "/shop/app1"]);

    world.change(Change::RemoveGroup(id("/")));
    assert_eq!((app_ids(&world).len(), world.scheduler.catalog().groups(&id("/")).count()), (0, 1));
}

#[test]
fn history_is_bounded_but_keeps_running_version() {
    let mut world = World::with(1, 0, Config { versions_max: 3, ..Config::default() });
    let first = world.put(&[app("/web", 1, json!({}))]);
    world.run(1.0);
    let before = world.ids("/web");

    for cpus in 20..30 {
        world.put(&[json!({"id": "/web", "cpus": cpus})]);
    }
    world.fail_over();
    assert_eq!(world.scheduler.catalog().versions(&id("/web")).count(), 4);
    let group = world.try_change(Change::RevertGroup(id("/"), first.version), true);
    assert!(matches!(group, Err(Error::UnknownVersion(..))));

    let former = world.scheduler.catalog().app_version(&id("/web"), first.version).unwrap();
    world.change(Change::Define(Definitions {
        apps: vec![(*former).clone()],
        ..Definitions::default()
    }));
    world.run(1.0);
    assert_eq!((world.ids("/web"), world.scheduler.deployments().count()), (before, 0));
}

#[test]
fn large_change_is_atomic_at_every_crash_point() {
    let outcomes = (0..40).map(|writes| {
        let mut world = World::with(0, 0, Config { batch_bytes_max: 1000, ..Config::default() });
        world.crash_after = Some(writes);
        world.put(&idle_apps(3));
        world.fail_over();
        assert!(!world.records.keys().any(|key| key.starts_with("staged") || key == "committed"));
        app_ids(&world).len()
    });
    let mut outcomes = Vec::from_iter(outcomes);
    outcomes.dedup();
    assert_eq!(outcomes, [0, 3]);
}

#[test]
fn change_writes_same_amount_whatever_the_number_of_apps() {
    let [few, many] = [1, 300].map(|count| {
        let mut world = World::running(0, &idle_apps(count));
        world.written_bytes = 0;
        world.put(&[json!({"id": "/shop/app0", "cmd": "v2"})]);
        world.written_bytes
    });
    assert_eq!(few, many);
}

#[test]
fn full_store_accepts_apps_again_after_removal() {
    let mut world = World::with(0, 0, Config { stored_bytes_max: 10_000, ..Config::default() });
    for app in idle_apps(10) {
        _ = world.try_change(world.define(&[app]), false);
    }
    let more = world.define(&[app("/shop/web", 0, json!({}))]);
    assert!(matches!(world.try_change(more.clone(), false), Err(Error::StoreFull { .. })));
    world.change(Change::RemoveGroup(id("/shop")));
    world.change(more);
}

#[test]
fn new_top_level_groups_can_enforce_their_role() {
    let mut world = World::with(0, 0, Config { new_group_enforce_role: true, ..Config::default() });
    world.put(&[app("/shop/eu/web", 0, json!({}))]);
    world.change(group(GroupDefinition { id: id("/bank"), ..Default::default() }));
    let enforcing =
        world.scheduler.catalog().groups(&id("/")).filter(|group| group.settings.enforce_role);
    assert_eq!(Vec::from_iter(enforcing.map(|group| group.id.as_str())), ["/bank", "/shop"]);
}

#[test]
fn scaling_a_group_keeps_its_apps_valid() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    let result = world.try_change(Change::ScaleGroup(id("/"), 100_001.0), true);
    assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
}

#[test]
fn scaling_down_cannot_overflow_the_store() {
    let mut world = World::with(0, 0, Config { stored_bytes_max: 100_000, ..Config::default() });
    world.put(&[app("/web", 5, json!({"cmd": "x".repeat(30_000)}))]);
    let accepted = [4, 3].map(|count| {
        let change = world.define(&[json!({"id": "/web", "instances": count})]);
        world.try_change(change, true).is_ok()
    });
    assert_eq!(accepted, [true, false]);
    world.change(Change::RemoveApp(id("/web")));
}

#[test]
fn full_store_replaces_instances_but_adds_none() {
    let mut world = World::with(2, 0, Config { stored_bytes_max: 20_000, ..Config::default() });
    world.put(&[app("/web", 1, json!({}))]);
    world.run(1.0);
    world.put(&[job(json!({"completions": 40, "parallelism": 40}), "v1")]);
    world.run(1.0);
    let tasks = world.ids("/job").len();
    let before = world.ids("/web");

    world.cluster.add_agent();
    world.kill(&before[0], false).unwrap();
    world.run(5.0);
    assert_eq!((world.ids("/job").len(), world.ids("/web").len()), (tasks, 1));
    assert_ne!(world.ids("/web"), before);
}
