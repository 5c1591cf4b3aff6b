//! The shares of tenants, the master's limits, and the way out for apps that are older than these
//! limits.

use mezzo_apps_core::{Change, Config, Error};
use mezzo_apps_model::{Definitions, GroupDefinition};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, resident};

fn try_put(world: &mut World, apps: &[Value]) -> Result<(), Error> {
    world.try_change(world.define(apps), true).map(drop)
}

/// Creates the apps that `numbered` returns until the scheduler refuses an app.
fn fill(world: &mut World, numbered: impl Fn(usize) -> Value) -> Error {
    (0..1000).find_map(|number| try_put(world, &[numbered(number)]).err()).unwrap()
}

/// Gives each stored version of an app 100 references to a long secret, which the limits would
/// refuse.
fn inflate_stored_versions(world: &mut World) {
    for (_, record) in world.records.iter_mut().filter(|(key, _)| key.starts_with("version:")) {
        let mut version: Value = serde_json::from_slice(record).unwrap();
        version[2]["secrets"] = json!({"s": {"source": "x".repeat(125_000)}});
        version[2]["env"] =
            (0..100).map(|number| (format!("V{number}"), json!({"secret": "s"}))).collect();
        *record = version.to_string().into_bytes();
    }
    world.fail_over();
}

#[test]
fn group_cannot_take_all_service_ports() {
    let mut world = World::new(0);
    let ports = |count| json!({"portDefinitions": vec![json!({}); count]});
    // Subgroups have no shares of their own.
    let error = fill(&mut world, |number| app(&format!("/shop/g{number}/app"), 0, ports(250)));
    assert!(error.to_string().contains("would hold 7750, and its share is 7500"), "{error}");
    world.fail_over();
    world.put(&[app("/bank/web", 0, ports(250))]);
    let named = app("/shop/more", 0, json!({"portDefinitions": [{"port": 14_999}]}));
    assert!(matches!(try_put(&mut world, &[named]), Err(Error::TooManyPorts { .. })));
}

#[test]
fn rollback_cannot_exceed_the_share_of_ports() {
    let mut world = World::with(0, 0, Config { service_ports: 1..=100, ..Config::default() });
    let ports = |first: u16| {
        let ports = Value::from_iter((first..first + 50).map(|port| json!({"port": port})));
        json!({"portDefinitions": ports})
    };
    let first = world.put(&[app("/shop/a", 0, ports(1))]);
    world.put(&[app("/shop/a", 0, json!({})), app("/shop/b", 0, ports(51))]);
    let result = world.try_change(Change::RollBackApp(id("/shop/a"), Some(first.version)), true);
    assert!(matches!(result, Err(Error::TooManyPorts { .. })), "{result:?}");
}

#[test]
fn group_cannot_take_all_storage() {
    let mut world = World::with(0, 0, Config { stored_bytes_max: 200_000, ..Config::default() });
    let large = |name: &str| app(name, 2, json!({"cmd": "x".repeat(10_000)}));
    let error = fill(&mut world, |number| large(&format!("/shop/g{number}/app")));
    assert!(matches!(error, Error::StoreFull { group, .. } if group == id("/shop")));
    world.fail_over();
    assert!(try_put(&mut world, &[large("/shop/more")]).is_err());
    let groups = (0..20).map(|number| id(&format!("/shop/empty{number}")));
    let groups = groups.map(|id| GroupDefinition { id, ..Default::default() }).collect();
    let groups = Change::Define(Definitions { groups, ..Definitions::default() });
    assert!(matches!(world.try_change(groups, true), Err(Error::StoreFull { .. })));

    world.put(&[large("/bank/web")]);
    world.put(&[json!({"id": "/shop/g0/app", "instances": 1})]);
    world.put(&[json!({"id": "/shop/g1/app", "cmd": "x".repeat(9_000)})]);
    for name in ["/shop/g0", "/shop/g1"] {
        world.change(Change::RemoveGroup(id(name)));
    }
    world.put(&[large("/shop/more")]);
}

#[test]
fn group_cannot_take_all_deployments() {
    let mut world = World::with(0, 0, Config { deployments_max: 4, ..Config::default() });
    world.put(&[app("/shop/idle", 0, json!({}))]);
    let error = fill(&mut world, |number| app(&format!("/shop/app{number}"), 1, json!({})));
    assert!(matches!(error, Error::TooManyDeployments(4)));
    world.fail_over();
    world.put(&[app("/bank/web", 1, json!({}))]);
    world.change(Change::RemoveApp(id("/shop/idle")));
}

#[test]
fn roles_of_all_apps_fit_the_framework_info() {
    let mut world = World::new(0);
    let in_own_role = |number: usize| {
        let role = format!("{number:0>40}");
        app(&format!("/{role}/a"), 0, json!({"role": role}))
    };
    world.put(&Vec::from_iter((1..1000).map(in_own_role)));
    assert!(matches!(try_put(&mut world, &[in_own_role(0)]), Err(Error::TooManyRoles(_))));
    world.put(&[app("/web", 0, json!({}))]);
    world.change(Change::RemoveGroup(id(&format!("/{:0>40}", 1))));
    world.put(&[in_own_role(0)]);
}

#[test]
fn rejects_app_whose_task_the_master_would_refuse() {
    let mut world = World::new(0);
    let result = try_put(&mut world, &[app("/web", 1, json!({"user": "x".repeat(2000)}))]);
    assert!(matches!(result, Err(Error::TooLarge(..))), "{result:?}");
}

#[test]
fn stored_app_that_expands_too_far_is_not_launched_and_can_shrink() {
    let mut world = World::new(0);
    let first = world.put(&[app("/web", 4, json!({}))]);
    inflate_stored_versions(&mut world);
    world.cluster.add_agent();
    world.run(1.0);
    assert_eq!(world.checker.launches(), 0);
    assert!(world.explain("/web").contains("cannot be launched"), "{}", world.explain("/web"));

    world.put(&[json!({"id": "/web", "instances": 2})]);
    world.change(Change::ScaleGroup(id("/"), 0.5));
    assert!(world.try_change(Change::Restart(vec![id("/web")]), true).is_err());
    world.put(&[json!({"id": "/web", "env": {}})]);
    world.run(5.0);
    assert_eq!(world.ids("/web").len(), 1);
    let result = world.try_change(Change::RollBackApp(id("/web"), Some(first.version)), true);
    assert!(matches!(result, Err(Error::TooLarge(..))), "{result:?}");
}

#[test]
fn large_launches_are_spread_over_rounds() {
    let mut world = World::new(12);
    let env =
        Value::from_iter((0..30).map(|number| (format!("V{number}"), json!({"secret": "s"}))));
    let secrets = json!({"s": {"source": "x".repeat(100_000)}});
    world.put(&[app("/web", 12, json!({"env": env, "secrets": secrets}))]);
    while world.checker.launches() == 0 {
        assert!(world.step(1000));
    }
    let at_once = world.checker.launches();
    world.run(5.0);
    assert_eq!((at_once, world.ids("/web").len()), (6, 12));
}

#[test]
fn scheduler_without_launches_only_removes() {
    let mut world = World::running(2, &[resident("/db", 1), resident("/bad", 1)]);
    let before = world.ids("/db");
    let launches = world.checker.launches();

    world.config.no_launches = true;
    world.fail_over();
    world.put(&[json!({"id": "/db", "cmd": "v2"}), app("/web", 1, json!({}))]);
    world.checker.wiped.extend(world.checker.volumes_of("/bad"));
    world.change(Change::RemoveApp(id("/bad")));
    world.run(60.0);
    assert_eq!((world.ids("/db"), world.checker.launches()), (before, launches));
    assert!(world.ids("/bad").is_empty());
    assert!(world.explain("/web").starts_with("launches are off"));

    world.config.no_launches = false;
    world.fail_over();
    world.run(5.0);
    assert_eq!([world.commands("/db"), world.commands("/web")], [["v2"], ["v1"]]);
}
