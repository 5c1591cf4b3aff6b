//! Routes that a change moves or removes.

use mezzo_apps_core::{Change, Command};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id};

fn site(name: &str, command: &str, routes: &[&str]) -> Value {
    let settings = json!({"routes": routes, "maxFailures": 1});
    app(name, 1, json!({"cmd": command, "portDefinitions": [{}], "mezzo": settings}))
}

/// Deploys `/web` with the route `shop`, and then `apps`.
fn after(apps: &[Value]) -> World {
    let mut world = World::new(1);
    world.cluster.add_ports();
    for change in [&[site("/web", "v1", &["shop"])], apps] {
        world.put(change);
        world.run(10.0);
    }
    world.fail_over();
    world.run(1.0);
    world
}

pub fn failed_move() -> World {
    after(&[site("/web", "v1", &[]), site("/next", "crash", &["shop"])])
}

/// Returns the served routes of `/web` and of `/next`.
fn served(world: &World) -> [String; 2] {
    ["/web", "/next"].map(|name| {
        let routes = world.scheduler.catalog().published_routes(&id(name));
        routes.map(|route| route.key().to_string()).collect::<Vec<_>>().join(" ")
    })
}

#[test]
fn route_moves_when_its_new_app_works() {
    let mut world = failed_move();
    assert_eq!(served(&world), ["shop", ""]);
    world.update("/next", json!({"cmd": "v2"}));
    assert_eq!(served(&world), ["", "shop"]);
}

#[test]
fn route_outlasts_its_failed_new_app_until_a_user_decides() {
    let mut world = failed_move();
    world.change(Change::RemoveApp(id("/next")));
    world.run(10.0);
    assert_eq!(served(&world), ["shop", ""]);
    assert_eq!(world.scheduler.claims().next().unwrap().expires_at, None);
    let status = world.scheduler.status(world.now(), &id("/web"), |_| true).unwrap();
    assert!(status.waiting.unwrap().contains("mezzo app promote /web"));

    world.execute(Command::Promote(id("/web"))).unwrap();
    assert_eq!(served(&world), ["", ""]);
}

#[test]
fn failed_app_takes_no_path_of_a_working_host() {
    assert_eq!(served(&after(&[site("/next", "crash", &["shop/api"])])), ["shop", ""]);
}

#[test]
fn failed_release_does_not_change_its_routes() {
    let world = after(&[site("/web", "crash", &["other"])]);
    assert_eq!(served(&world), ["shop", ""]);
    assert_eq!(world.scheduler.catalog().routes(&id("/web"))[0].host, "shop");
}

#[test]
fn rollback_keeps_a_route_that_a_later_setting_has_added() {
    let mut world = after(&[site("/web", "hang", &[])]);
    world.apply(&[site("/web", "hang", &["extra"])]).unwrap();
    world.change(Change::RollBackApp(id("/web"), None));
    world.run(30.0);
    assert_eq!(served(&world), ["shop extra", ""]);
}

#[test]
fn route_moves_to_a_working_app_after_the_failed_app_was_removed() {
    let mut world = after(&[site("/web", "v1", &[]), site("/failed", "crash", &["shop"])]);
    world.change(Change::RemoveApp(id("/failed")));
    world.put(&[site("/next", "v1", &["shop"])]);
    world.run(30.0);
    assert_eq!(served(&world), ["", "shop"]);
}

#[test]
fn unrelated_route_does_not_drop_a_kept_route() {
    let mut world = failed_move();
    world.change(Change::RemoveApp(id("/next")));
    world.put(&[site("/web", "v1", &["extra"])]);
    world.run(10.0);
    assert_eq!(served(&world), ["extra shop", ""]);
}
