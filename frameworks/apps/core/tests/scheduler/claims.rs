//! Hosts and TCP ports that stay with their roles after their routes are removed.

use std::time::Duration;

use mezzo_apps_core::{Change, Command, Config, DomainError, Error, Request};
use serde_json::{Value, json};

use crate::names::refusal;
use crate::routes::{allow, labeled, published, restart_with_group, routed};
use crate::world::{World, id};

pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns the app `/ROLE/web`.
pub fn site(role: &str, routes: &[&str]) -> Value {
    let mut app = routed(&format!("/{role}/web"), json!(routes));
    app["role"] = json!(role);
    app
}

/// Returns the same app with labels for `pay.test` and for a service port.
fn labeled_site(role: &str, port: u16) -> Value {
    let mut app = labeled(&format!("/{role}/web"), "pay.test", false);
    app["role"] = json!(role);
    app["portDefinitions"] = json!([{"port": port}]);
    app
}

pub fn free(world: &mut World, name: &str, force: bool) -> Result<(), Error> {
    world.execute(Command::Free { claim: name.parse()?, force })
}

fn assign(world: &mut World, name: &str, role: Option<&str>, force: bool) -> Result<(), Error> {
    world.execute(Command::Assign { name: name.parse()?, role: role.map(str::to_owned), force })
}

#[track_caller]
fn assert_refused(world: &World, app: Value, reason: &str) {
    let refusal = refusal(world, app);
    assert!(refusal.contains(reason), "{refusal}");
}

/// Returns a world in which `bank` has just removed its routes for `pay.test` and the port 1.
fn after_removal() -> World {
    let mut world = World::new(0);
    allow(&mut world, "1-2");
    world.put(&[site("bank", &["https://pay.test/api", "tcp://:1"])]);
    world.change(Change::RemoveGroup(id("/bank")));
    world
}

#[test]
fn removed_route_stays_with_its_role_for_seven_days() {
    let mut world = after_removal();
    world.run(DAY.as_secs_f64());
    world.fail_over();
    world.clock_error = 30 * DAY;
    world.run(6.0 * DAY.as_secs_f64() - 1.0);
    for route in ["pay.test", "grpc://pay.test/other", "tcp://:1"] {
        assert_refused(&world, site("shop", &[route]), "until 2027-01-08T00:00:00.000Z");
        assert_eq!(refusal(&world, site("bank", &[route])), "");
    }

    world.run(1.0);
    assert!(!world.records.keys().any(|key| key.starts_with("claim:")));
    world.put(&[site("shop", &["pay.test", "tcp://:1"])]);
}

#[test]
fn refusal_names_only_a_visible_role() {
    let world = after_removal();
    for is_visible in [false, true] {
        let change = world.define(&[site("shop", &["pay.test"])]);
        let error = world
            .scheduler
            .plan_for(world.now(), change, &Request::default(), &|_| is_visible)
            .unwrap_err();
        assert_eq!(error.to_string().contains("bank"), is_visible, "{error}");
    }
}

#[test]
fn change_of_role_opens_no_host_to_other_groups_of_the_new_role() {
    let mut world = World::new(0);
    let first = world.put(&[site("bank", &["pay.test"])]);
    world.put(&[json!({"id": "/bank/web", "role": "apps"})]);
    world.put(&[routed("/bank/web", json!([]))]);

    assert_refused(&world, routed("/shop/web", json!(["pay.test"])), "stays with another role");
    world.change(world.put_version("/bank/web", &first));
}

#[test]
fn route_moves_between_groups_of_one_role() {
    let mut world = World::new(0);
    world.put(&[routed("/old/web", json!(["web.test"]))]);
    world.change(Change::RemoveGroup(id("/old")));
    world.put(&[routed("/new/web", json!(["web.test"]))]);
}

#[test]
fn removed_routes_count_against_the_share_and_can_return_at_the_limit() {
    for prefix in ["host", "tcp://:"] {
        let mut world = World::with(0, 0, Config { route_hosts_max: 64, ..Config::default() });
        allow(&mut world, "100-163");
        let routes = Vec::from_iter((100..149).map(|number| format!("{prefix}{number}")));
        let routes = Vec::from_iter(routes.iter().map(String::as_str));
        assert_refused(&world, site("bank", &routes), "too many for its role");

        let first = world.put(&[site("bank", &routes[..47])]);
        world.put(&[site("bank", &routes[47..48])]);
        world.fail_over();
        assert_refused(&world, site("bank", &routes[48..]), "too many for its role");

        world.put(&[site("shop", &routes[48..])]);
        world.change(world.put_version("/bank/web", &first));
    }
}

#[test]
fn labels_keep_their_host_and_service_port() {
    let mut world = World::new(0);
    restart_with_group(&mut world, Some("external"));
    allow(&mut world, "10000-20000");
    let first = world.put(&[labeled_site("bank", 15_000)]);
    world.change(Change::RemoveApp(id("/bank/web")));

    assert_refused(&world, labeled_site("shop", 15_000), "mezzo domain free :15000");
    world.put(&[labeled_site("shop", 0)]);
    assert_eq!(published(&world, "/shop/web"), "tcp://:15001");

    world.change(Change::RevertGroup(id("/bank"), first.version));
    assert_eq!(world.scheduler.catalog().published_routes(&id("/bank/web")).count(), 2);

    restart_with_group(&mut world, Some(""));
    assert_refused(&world, site("shop", &["pay.test"]), "stays with another role");
}

#[test]
fn removed_labels_count_against_the_share_of_service_ports() {
    let mut world = World::with(0, 0, Config { service_ports: 100..=163, ..Config::default() });
    restart_with_group(&mut world, Some("external"));
    allow(&mut world, "100-1000");
    for port in 100..148 {
        world.put(&[labeled_site("bank", port)]);
    }

    assert_refused(&world, labeled_site("bank", 148), "cannot have more service ports");
    world.put(&[labeled_site("bank", 100)]);
}

#[test]
fn administrator_frees_or_assigns_an_unused_claim_without_force() {
    for (name, route) in [("pay.test", "pay.test"), (":1", "tcp://:1")] {
        let mut world = after_removal();
        free(&mut world, name, false).unwrap();
        world.fail_over();
        world.put(&[site("shop", &[route])]);

        let mut world = after_removal();
        assign(&mut world, name, Some("shop"), false).unwrap();
        world.fail_over();
        assert!(world.scheduler.claims().all(|claim| claim.name != name));
        assert_refused(&world, site("bank", &[route]), "assigned to another role");
        world.put(&[site("shop", &[route])]);
    }
}

#[test]
fn assignment_that_displaces_a_role_needs_force() {
    let mut world = after_removal();
    world.put(&[site("bank", &["www.bank.org", "tcp://:2"])]);
    assign(&mut world, "bank.org", Some("bank"), false).unwrap();
    assign(&mut world, "org", Some("shop"), false).unwrap();

    for (name, role) in [("test", Some("shop")), (":2", Some("shop")), ("bank.org", None)] {
        let result = assign(&mut world, name, role, false);
        assert!(matches!(result, Err(Error::Domain(DomainError::Displaces { .. }))), "{name}");
        assign(&mut world, name, role, true).unwrap();
    }
    assert_eq!(published(&world, "/bank/web"), "http://www.bank.org tcp://:2");

    world.change(Change::RemoveApp(id("/bank/web")));
    assert_eq!(Vec::from_iter(world.scheduler.claims().map(|claim| claim.name)), [":1"]);
}

#[test]
fn freeing_the_host_of_a_label_needs_force() {
    let mut world = World::new(0);
    restart_with_group(&mut world, Some("external"));
    world.put(&[labeled_site("bank", 0)]);
    let result = free(&mut world, "pay.test", false);
    assert!(matches!(result, Err(Error::Domain(DomainError::InUse { .. }))), "{result:?}");

    free(&mut world, "pay.test", true).unwrap();
    restart_with_group(&mut world, None);
    assert_eq!(published(&world, "/bank/web"), "");
    world.put(&[site("shop", &["pay.test"])]);
}

/// Never change these records: released versions have written them.
#[test]
fn stored_claims_catch_up_with_a_leader_that_ignored_them() {
    let mut world = World::new(0);
    world.put(&[site("shop", &["taken.test"])]);
    allow(&mut world, "1");
    world.records.retain(|key, _| !key.starts_with("claim:"));
    for (name, claim, end) in [
        ("taken.test", json!({"Host": "taken.test"}), json!("2027-01-02T00:00:00.000Z")),
        (":1", json!({"Port": 1}), Value::Null),
    ] {
        let record = json!({"claim": claim, "role": "bank", "tenant": "/bank", "expires_at": end});
        world.records.insert(format!("claim:{name}@bank"), record.to_string().into_bytes());
    }

    world.fail_over();
    let claims = world.scheduler.claims().map(|it| json!([it.name, it.role, it.expires_at]));
    let expected =
        json!([["taken.test", "shop", null], [":1", "bank", "2027-01-08T00:00:00.000Z"]]);
    assert_eq!(Value::from_iter(claims), expected);
}
