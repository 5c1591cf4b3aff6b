//! The owners of DNS names and routes.

use mezzo_apps_core::{Change, Command, DomainError, Error};
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::world::{World, app, id};

/// Returns the change that gives `/web` a role and a route. The parser would accept only a few
/// roles.
fn routed(world: &World, role: &str, host: &str) -> Change {
    let fields = json!({"portDefinitions": [{}], "mezzo": {"routes": [host]}});
    let Change::Define(mut definitions) = world.define(&[app("/web", 0, fields)]) else {
        unreachable!()
    };
    definitions.apps[0].role = role.to_owned();
    Change::Define(definitions)
}

/// Returns the reason why a change is refused, or an empty text.
fn refusal_of(world: &World, change: Change) -> String {
    let planned = world.scheduler.plan(world.now(), change);
    planned.err().map(|error| error.to_string()).unwrap_or_default()
}

pub fn refusal(world: &World, definition: Value) -> String {
    refusal_of(world, world.define(&[definition]))
}

fn route_refusal(world: &World, role: &str, host: &str) -> String {
    refusal_of(world, routed(world, role, host))
}

pub fn assign(world: &mut World, name: &str, role: &str) -> Result<(), Error> {
    world.execute(Command::Assign { name: name.parse()?, role: Some(role.to_owned()), force: true })
}

fn unassign(world: &mut World, name: &str) -> Result<(), Error> {
    world.execute(Command::Assign { name: name.parse()?, role: None, force: false })
}

#[test]
fn rejects_new_dns_name_outside_its_group() {
    let mut world = World::new(0);
    world.put(&[app("/eu-shop/web", 0, json!({})), app("/shop/web", 0, json!({}))]);

    let cut = format!("pay-bank{}x", "-".repeat(54));
    let container = json!({"name": cut, "resources": {"cpus": 1, "mem": 64}, "exec": {"command": {"shell": "v1"}}});
    for (definition, reason) in [
        (app(&format!("/shop/{cut}"), 0, json!({})), "would lose the group '/shop'"),
        (app(&format!("/shop/{}", "a".repeat(59)), 0, json!({})), "64 characters"),
        (json!({"id": "/shop/pod", "containers": [container]}), "would lose the group '/shop'"),
        (app("/shop/pay-eu", 0, json!({})), "belongs to the group '/eu-shop'"),
    ] {
        let refusal = refusal(&world, definition);
        assert!(refusal.contains(reason), "{refusal}");
    }

    for valid in
        [format!("/shop/{}", "a".repeat(58)), format!("/{cut}y"), "/eu-shop/pay".to_owned()]
    {
        assert_eq!(refusal(&world, app(&valid, 0, json!({}))), "");
    }
}

#[test]
fn stored_app_keeps_a_dns_name_that_is_now_refused() {
    let mut world = World::new(1);
    let long = "a".repeat(70);
    world.put(&[app("/shop/short", 0, json!({}))]);

    let records = std::mem::take(&mut world.records).into_iter();
    world.records = records
        .map(|(key, value)| {
            let value = String::from_utf8(value).unwrap().replace("/short", &format!("/{long}"));
            (key.replace("/short", &format!("/{long}")), value.into_bytes())
        })
        .collect();
    world.fail_over();

    assert!(world.scheduler.catalog().app(&id(&format!("/shop/{long}"))).is_some());
    assert_eq!(refusal(&world, json!({"id": format!("/shop/{long}"), "instances": 1})), "");
}

#[test]
fn rejects_routes_that_share_cookies_with_the_masters() {
    let mut world = World::new(0);
    world.scheduler.set_master_hosts(["m1.example.org", "10.0.0.1", "m2"].map(String::from).into());
    for domain in ["example.org", "apps.m1.example.org", "10.0.0.1", "10.0.0.9"] {
        assign(&mut world, domain, "shop").unwrap();
    }

    for host in [
        "m1.example.org",
        "m2",
        "10.0.0.1",
        "leader.mesos",
        "a.m1.example.org",
        "10.0.0.2",
        "localhost",
    ] {
        let refusal = route_refusal(&world, "shop", host);
        assert!(refusal.contains("of the masters"), "{host}: {refusal}");
    }

    for host in ["web.example.org", "web.m2", "web.localhost", "a.apps.m1.example.org", "10.0.0.9"]
    {
        assert_eq!(route_refusal(&world, "shop", host), "");
    }
}

#[test]
fn assigned_domain_is_only_for_its_role_and_sub_roles() {
    let mut world = World::new(0);
    assign(&mut world, "example.org", "shop").unwrap();
    assign(&mut world, "bank.example.org", "bank").unwrap();
    world.fail_over();

    for (role, host, is_allowed) in [
        ("shop", "example.org", true),
        ("shop/eu", "a.b.example.org", true),
        ("shopping", "example.org", false),
        ("shop", "www.bank.example.org", false),
        ("bank", "www.bank.example.org", true),
        ("bank", "mybank.example.org", false),
        ("bank", "myexample.org", true),
    ] {
        let refusal = route_refusal(&world, role, host);
        assert_eq!(refusal.is_empty(), is_allowed, "{role} {host}: {refusal}");
    }

    unassign(&mut world, "example.org").unwrap();
    world.fail_over();
    assert_eq!(route_refusal(&world, "bank", "example.org"), "");
}

#[test]
fn earlier_route_of_another_role_is_listed_and_cannot_return() {
    let mut world = World::new(0);
    let first = world.change(routed(&world, "shop", "pay.bank.test"));
    assign(&mut world, "bank.test", "bank").unwrap();
    world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    let foreign = world.scheduler.domains().remove(0).foreign_routes;
    assert_eq!(json!(foreign), json!([{"host": "pay.bank.test", "app": "/web"}]));
    assert_ne!(route_refusal(&world, "other", "pay.bank.test"), "");

    world.change(routed(&world, "shop", "shop.test"));
    assert!(world.scheduler.domains()[0].foreign_routes.is_empty());
    let rollback = world.try_change(world.put_version("/web", &first), true);
    assert!(matches!(rollback, Err(Error::Invalid(_))), "{rollback:?}");
}

#[test]
fn rejects_invalid_assignments() {
    let mut world = World::new(0);
    for (name, role) in [("*.example.org", "shop"), ("Example.org", "shop"), ("example.org", "")] {
        assert!(matches!(assign(&mut world, name, role), Err(Error::Domain(_))), "{name} {role}");
    }
    let released = unassign(&mut world, "example.org");
    assert!(matches!(released, Err(Error::Domain(DomainError::Unassigned(_)))));
}

/// Never change this record: released versions have written it.
#[test]
fn reads_stored_domain() {
    let mut world = World::new(0);
    world
        .records
        .insert("domain:a.test".to_owned(), br#"{"name":"a.test","role":"shop"}"#.to_vec());
    world.fail_over();
    assert_eq!(world.scheduler.domains()[0].role, "shop");
}

#[test]
fn failed_update_says_why_it_cannot_bring_back_a_route() {
    let routes = |host: &str| json!({"maxFailures": 2, "routes": [host]});
    let fields = json!({"portDefinitions": [{}], "mezzo": routes("www.bank.example")});
    let mut world = World::new(1);
    world.cluster.agents[0].free += "ports:[31000-31009]".parse::<Resources>().unwrap();
    world.put(&[app("/web", 1, fields)]);
    world.run(5.0);

    assign(&mut world, "bank.example", "bank").unwrap();
    let plan = world.put(&[json!({"id": "/web", "cmd": "crash", "mezzo": routes("shop.example")})]);
    world.run(30.0);
    let reason = world.scheduler.deployment_status(plan.id).unwrap().reason.unwrap();
    assert!(
        reason.contains("cannot be rolled back") && reason.contains("bank.example"),
        "{reason}"
    );
}
