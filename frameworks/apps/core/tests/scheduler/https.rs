//! The switch from HTTP to HTTPS.

use std::time::Duration;

use mezzo_apps_core::{Catalog, Input};
use mezzo_apps_model::{PathId, RouteProtocol, Timestamp};
use serde_json::{Value, json};

use crate::simulation::pick;
use crate::world::{World, app, id};

/// The host of `/web` in the simulation.
pub const HOST: &str = "simulated.test";
const LIFETIME: Duration = Duration::from_hours(1);

/// A router's response to a request without TLS.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Response {
    NotFound,
    Page,
    Redirect,
}

/// Checks what the visitors of [`HOST`] get.
#[derive(Default)]
pub struct Site {
    /// `None` at the start, and after a restore of the masters.
    response: Option<Response>,
    has_certificate: bool,
}

impl Site {
    /// Checks the routes of an app at the moment when the routers get them.
    pub fn publish(&mut self, catalog: &Catalog, app: &PathId) {
        if app.as_str() != "/web" {
            return;
        }

        let response = match catalog.routes(app).iter().find(|route| route.host == HOST) {
            None => Response::NotFound,
            Some(route) if route.protocol != RouteProtocol::Https => Response::Page,
            Some(route) if catalog.is_switching(app, &route.key()) => {
                assert!(self.response.is_none_or(|old| old == Response::Page), "https-stays");
                Response::Page
            }
            Some(_) => {
                let is_early = self.response == Some(Response::Page) && !self.has_certificate;
                assert!(!is_early, "certificate-before-redirect");
                Response::Redirect
            }
        };
        self.response = Some(response);
    }
}

/// Returns a random value for `mezzo.routes`.
pub fn random_routes(world: &mut World) -> Value {
    let scheme = pick(world, &["http", "https", "https"]);
    if world.below(8) == 0 { json!([]) } else { json!([format!("{scheme}://{HOST}")]) }
}

/// Gives the routers the certificate of [`HOST`], or takes it away.
pub fn set_certificate(world: &mut World, exists: bool) {
    world.site.has_certificate = exists;
    certify(world, if exists { &[HOST] } else { &[] });
}

fn certify(world: &mut World, hosts: &[&str]) {
    let expiry = Timestamp::from(world.now()).plus(LIFETIME);
    let expiries = hosts.iter().map(|host| ((*host).to_owned(), expiry));
    world.deliver(Input::Certificates(expiries.collect()));
}

fn routed(name: &str, urls: &str) -> Value {
    let routes = Vec::from_iter(urls.split_whitespace());
    app(name, 0, json!({"portDefinitions": [{}, {}], "mezzo": {"routes": routes}}))
}

/// Returns the HTTPS routes of an app that serve HTTP.
pub fn switching(world: &World, name: &str) -> String {
    let catalog = world.scheduler.catalog();
    let routes = catalog.routes(&id(name)).iter();
    let switching = routes.filter(|route| catalog.is_switching(&id(name), &route.key()));
    Vec::from_iter(switching.map(|route| route.key().to_string())).join(" ")
}

#[test]
fn only_routes_that_continue_an_http_site_keep_serving_http() {
    for (old, new, expected) in [
        ("a", "https://a https://b", "a"),
        ("", "https://a", ""),
        ("https://a", "https://a", ""),
        ("a/api", "https://a", "a"),
        ("a/api", "https://a/apis", ""),
        ("a", "a https://a/pay", "a/pay"),
        ("a", "a https://a/admin?portIndex=1", ""),
        ("a https://a/pay", "https://a https://a/pay https://a/pay/now", "a"),
    ] {
        let mut world = World::new(0);
        world.put(&[routed("/web", old)]);
        world.put(&[routed("/web", new)]);
        assert_eq!(switching(&world, "/web"), expected, "from {old} to {new}");
    }
}

#[test]
fn switch_follows_its_route_to_other_apps_and_ends_for_good() {
    let mut world = World::new(0);
    world.put(&[routed("/blue", "a b")]);
    world.put(&[routed("/blue", "https://a https://b")]);
    world.put(&[routed("/green", "https://a https://b https://a/new")]);
    world.put(&[routed("/blue", "")]);
    world.fail_over();
    assert_eq!(switching(&world, "/green"), "a b");

    certify(&mut world, &["a"]);
    world.fail_over();
    assert_eq!(switching(&world, "/green"), "b");

    certify(&mut world, &["b"]);
    assert!(!world.records.keys().any(|key| key.starts_with("switch")));
}

#[test]
fn host_with_certificate_redirects_at_once_unless_it_has_expired() {
    for (age, expected) in [(Duration::ZERO, ""), (LIFETIME, "a")] {
        let mut world = World::new(0);
        world.put(&[routed("/web", "a https://a/pay")]);
        certify(&mut world, &["a"]);
        world.clock_error = age;
        world.put(&[routed("/web", "https://a")]);
        assert_eq!(switching(&world, "/web"), expected);
    }
}

#[test]
fn label_of_marathon_lb_begins_a_switch() {
    let mut world = World::new(0);
    world.config.haproxy_group = Some("external".to_owned());
    for redirects in [false, true] {
        world.fail_over();
        world.put(&[crate::routes::labeled("/web", "a", redirects)]);
    }
    assert_eq!(switching(&world, "/web"), "a");
}
