//! Shared routes, TCP ports, and routes from the labels of marathon-lb.

use mezzo_apps_core::Command;
use mezzo_apps_model::routing::RouterSettings;
use serde_json::{Value, json};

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
    let settings = RouterSettings { tcp_ports: ports.parse().unwrap() };
    world.execute(Command::ConfigureRouters(settings)).unwrap();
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
