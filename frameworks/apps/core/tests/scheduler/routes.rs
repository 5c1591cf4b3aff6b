//! Shared routes, TCP ports, and routes from the labels of marathon-lb.

use mezzo_apps_core::{Command, Error};
use mezzo_apps_model::routing::RouterSettings;
use serde_json::{Value, json};

use crate::claims::site;
use crate::names::{assign, refusal};
use crate::world::{World, app, id};

pub fn routed(name: &str, routes: Value) -> Value {
    app(name, 0, json!({"portDefinitions": [{}], "mezzo": {"routes": routes}}))
}

pub fn labeled(name: &str, hosts: &str, redirects: bool) -> Value {
    let labels = json!({
        "HAPROXY_GROUP": "external",
        "HAPROXY_0_VHOST": hosts,
        "HAPROXY_0_REDIRECT_TO_HTTPS": redirects.to_string(),
    });
    app(name, 0, json!({"portDefinitions": [{}], "labels": labels}))
}

pub fn allow(world: &mut World, ports: &str) {
    let settings = RouterSettings { tcp_ports: ports.parse().unwrap(), domain: None };
    world.execute(Command::ConfigureRouters { settings, force: false }).unwrap();
}

fn set_domain(world: &mut World, name: &str, force: bool) -> Result<(), Error> {
    let settings = RouterSettings { domain: Some(name.to_owned()), ..RouterSettings::default() };
    world.execute(Command::ConfigureRouters { settings, force })
}

pub fn restart_with_group(world: &mut World, group: Option<&str>) {
    world.config.haproxy_group = group.map(str::to_owned);
    world.fail_over();
    world.scheduler.set_master_hosts(["master.test".to_owned()].into());
    world.scheduler.decide_labels();
    world.put(&[]);
}

pub fn published(world: &World, name: &str) -> String {
    let routes = world.scheduler.catalog().published_routes(&id(name));
    Vec::from_iter(routes.map(ToString::to_string)).join(" ")
}

#[test]
fn apps_share_a_host_only_within_a_group_and_with_equal_settings() {
    let secure = |path: &str, secret: &str| json!({"host": "shop", "protocol": "https", "path": path, "certificate": secret});
    let mut world = World::new(0);
    allow(&mut world, "1-2");
    world.put(&[routed("/shop/web", json!([secure("", "a"), "tcp://:1"]))]);
    world.fail_over();

    for (name, route, reason) in [
        ("/shop/api", json!("https://shop"), ""),
        ("/shop/api", json!("shop/api"), ""),
        ("/shop/api", secure("/api", "a"), ""),
        ("/shop/api", secure("/api", "b"), "another certificate"),
        ("/shop/api", json!("shop"), "another protocol"),
        ("/shop/api", json!("tcp://:1"), "another app"),
        ("/shop/api", json!("tcp://:3"), "allowed TCP ports (1-2)"),
        ("/bank/api", json!("https://shop/pay"), "another group"),
        ("/shop/web", secure("", "b"), ""),
    ] {
        let refusal = refusal(&world, routed(name, json!([route])));
        assert!(
            refusal.contains(reason) && refusal.is_empty() == reason.is_empty(),
            "{route}: {refusal}"
        );
    }

    let rivals = ["/a", "/b"].map(|name| routed(name, json!(["tcp://:2"])));
    assert!(world.try_change(world.define(&rivals), true).is_err());
}

#[test]
fn passed_host_is_claimed_whole() {
    let mut world = World::new(0);
    world.put(&[routed("/shop/proxy", json!(["tls://shop", "shop", "https://other/api"]))]);
    world.fail_over();
    assert_eq!(published(&world, "/shop/proxy"), "tls://shop http://shop https://other/api");

    for (name, route, reason) in [
        ("/shop/api", "shop/api", "passed through"),
        ("/shop/api", "https://shop", "passed through"),
        ("/shop/api", "tls://other", "passed through"),
        ("/bank/api", "tls://shop", "another group"),
    ] {
        let refusal = refusal(&world, routed(name, json!([route])));
        assert!(refusal.contains(reason), "{route}: {refusal}");
    }
    assert_eq!(refusal(&world, routed("/shop/green", json!(["tls://shop", "shop"]))), "");
}

#[test]
fn wildcard_domain_gives_each_role_its_own_names() {
    let mut world = World::new(0);
    assign(&mut world, "test", "ops").unwrap();
    world.put(&[site("ops", &["www.apps.test"])]);
    assert!(set_domain(&mut world, "apps.test", false).is_err());
    set_domain(&mut world, "apps.test", true).unwrap();
    world.fail_over();

    assert_eq!(published(&world, "/ops/web"), "http://www.apps.test");
    assert_eq!(refusal(&world, site("shop", &["web.shop.apps.test"])), "");
    for host in ["web.shop.apps.test", "shop.apps.test", "bank.shop.apps.test"] {
        assert!(refusal(&world, site("bank", &[host])).contains("assigned to another role"));
    }

    assign(&mut world, "pay.apps.test", "bank").unwrap();
    assert_eq!(refusal(&world, site("bank", &["pay.apps.test"])), "");
}

#[test]
fn ports_are_closed_if_they_are_not_allowed_or_belong_to_another_project() {
    let mut world = World::new(0);
    allow(&mut world, "1-5");
    assign(&mut world, ":4", "bank").unwrap();
    world.put(&[site("bank", &["tcp://:1", "tcp://:2"]), site("shop", &["tcp://:3"])]);
    world.put(&[site("bank", &["tcp://:1"])]);

    let ports = (1..=6).collect();
    let closed = |name| world.scheduler.catalog().closed_ports(&id(name), "shop", &ports);
    assert_eq!(Vec::from_iter(closed("/shop/api")), [1, 2, 4, 6]);
    assert_eq!(Vec::from_iter(closed("/shop/staging/web")), [1, 2, 3, 4, 6]);
}

#[test]
fn closed_port_blocks_no_update_but_cannot_return_by_a_rollback() {
    let mut world = World::new(0);
    allow(&mut world, "1-2");
    let first = world.put(&[routed("/db", json!(["tcp://:1", "tcp://:2"]))]);
    allow(&mut world, "2");
    world.put(&[json!({"id": "/db", "cmd": "v2"})]);
    assert_eq!(published(&world, "/db"), "tcp://:2");

    world.put(&[routed("/db", json!([]))]);
    assert!(world.try_change(world.put_version("/db", &first), true).is_err());
}

#[test]
fn labels_from_before_the_flag_take_no_names_of_other_owners() {
    let mut world = World::new(0);
    world.put(&[labeled("/a/web", "free.test,shop.test,bank.test,master.test", false)]);
    world.put(&[routed("/shop/web", json!(["shop.test"]))]);
    assign(&mut world, "bank.test", "bank").unwrap();
    restart_with_group(&mut world, Some("external"));
    restart_with_group(&mut world, None);
    assert_eq!(published(&world, "/a/web"), "http://free.test");
    assert!(refusal(&world, routed("/b/web", json!(["free.test"]))).contains("another group"));

    restart_with_group(&mut world, Some(""));
    assert_eq!(published(&world, "/a/web"), "");
}

#[test]
fn first_labels_keep_their_host_after_labels_were_turned_off() {
    let mut world = World::new(0);
    restart_with_group(&mut world, Some("external"));
    world.put(&[labeled("/z/web", "web", false)]);
    let rival = [labeled("/a/web", "web", false)];
    let plan = world.scheduler.plan(world.now(), world.define(&rival)).unwrap();
    assert!(world.scheduler.effects(&plan, false).concat().contains("not published at http://web"));
    world.put(&rival);
    world.put(&[json!({"id": "/z/web", "cmd": "v2"})]);
    restart_with_group(&mut world, Some(""));
    restart_with_group(&mut world, Some("external"));
    assert_eq!(["/a/web", "/z/web"].map(|name| published(&world, name)), ["", "http://web"]);
}

#[test]
fn apps_with_a_shared_label_can_move_to_https_one_by_one() {
    let mut world = World::new(0);
    restart_with_group(&mut world, Some("external"));
    let names = ["/blue", "/green"];
    for redirects in [false, true] {
        for name in names {
            world.put(&[labeled(name, "web", redirects)]);
        }
    }
    assert_eq!(names.map(|name| published(&world, name)), ["https://web"; 2]);
}

/// Never change these records: released versions have written them.
#[test]
fn reads_stored_settings_and_decisions() {
    let mut world = World::new(0);
    let version = world.put(&[labeled("/web", "web", false)]).version;
    let tcp = json!({"host": "", "portIndex": 0, "protocol": "tcp", "port": 5});
    let grpc = json!({"host": "a", "portIndex": 0, "protocol": "grpc", "path": "/b", "certificate": "c", "timeout": 1});
    let labels = json!({"app": "/web", "version": version, "group": "external", "accepted": [tcp, grpc], "refused": [[tcp, "is taken"]]});
    for (key, value) in [
        ("router:settings", json!({"tcpPorts": "1,4-6"})),
        ("haproxy:group", json!("external")),
        ("labels:/web", labels),
    ] {
        world.records.insert(key.to_owned(), value.to_string().into_bytes());
    }

    restart_with_group(&mut world, None);
    assert_eq!(published(&world, "/web"), "tcp://:5 grpc://a/b");
}

/// Never change these records either.
#[test]
fn reads_stored_domain_and_remembered_tls_route() {
    let route = r#"{"host":"a","portIndex":0,"protocol":"tls","remembered":true}"#;
    let mut world = World::new(0);
    world.put(&[routed("/web", json!([serde_json::from_str::<Value>(route).unwrap()]))]);
    assert!(world.records.values().any(|record| String::from_utf8_lossy(record).contains(route)));

    let settings = br#"{"tcpPorts":"none","domain":"apps.test"}"#;
    world.records.insert("router:settings".to_owned(), settings.to_vec());
    world.fail_over();
    assert_eq!(published(&world, "/web"), "tls://a");
    assert_eq!(world.scheduler.catalog().router_settings().domain.as_deref(), Some("apps.test"));
}
