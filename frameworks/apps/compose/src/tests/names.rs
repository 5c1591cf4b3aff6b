//! The names of services.

use std::collections::BTreeSet;

use mezzo_apps_model::api::RunCommand;
use serde_json::json;

use super::{app, apps, read};

#[test]
fn service_has_the_names_of_docker_in_each_network() {
    let translation = read(
        "networks: {proxy: {external: true}}
services:
  My_db:
    image: a
    container_name: pg
    hostname: web
    networks: {default: , proxy: {aliases: [api.Example.com]}}
  web: {image: a, deploy: {replicas: 2}, links: ['My_db:sql'], external_links: ['blog-db-1:old']}",
    );
    assert_eq!(translation.messages.warnings, BTreeSet::new());
    let apps = apps(&translation);

    let db = &apps[0].mezzo;
    let in_proxy = ["api.example.com", "my_db", "pg", "shop_my_db", "web"];
    assert_eq!(json!(db.segment_names), json!({"proxy": in_proxy, "shop_default": in_proxy[1..]}));
    assert_eq!(json!(db.aliases), json!(["my_db", "pg"]));
    assert_eq!(
        json!(db.links),
        json!({"api.example.com": ".", "my-db": ".", "my_db": ".", "pg": "."})
    );

    let web = &apps[1].mezzo;
    let names = ["shop-web-{number}", "shop_web", "shop_web_{number}", "web", "web-{index}"];
    assert_eq!(json!(web.segment_names), json!({"shop_default": names}));
    assert_eq!(json!(web.links), json!({"old": "blog-db-1", "sql": "my-db"}));
}

#[test]
fn default_bridge_has_only_the_names_of_containers() {
    let names = json!({"bridge": ["shop-a-{number}", "shop_a_{number}"]});
    assert_eq!(json!(app("network_mode: bridge").mezzo.segment_names), names);
}

#[test]
fn one_off_reaches_its_service_by_name() {
    let request = RunCommand { command: vec!["true".to_owned()], ..RunCommand::default() };
    let one_off =
        app("container_name: b").to_one_off("/shop/run".parse().unwrap(), request).unwrap();
    assert!(one_off.mezzo.segment_names.is_empty() && one_off.mezzo.links.is_empty());
    assert_ne!(one_off.container_request().unwrap().hostname.as_deref(), Some("a"));
}

#[test]
fn service_may_have_16_aliases() {
    let aliases = Vec::from_iter((0..16).map(|number| format!("n{number}")));
    let app = app(&format!("networks: {{default: {{aliases: {aliases:?}}}}}"));
    assert!(app.mezzo.segment_names["shop_default"].is_superset(&aliases.into_iter().collect()));
    assert!(app.validate().is_ok());
}

#[test]
fn service_reaches_itself_by_name_before_it_is_ready() {
    assert_eq!(app("").container_request().unwrap().hostname.as_deref(), Some("a"));

    let replicated = app("scale: 2, healthcheck: {test: 'curl http://a/'}");
    assert_eq!(replicated.container_request().unwrap().hostname.as_deref(), Some("a-0"));
    assert_eq!(json!(replicated.mezzo.links), json!({"a": "."}));
}

#[test]
fn long_names_end_with_a_hash() {
    let long = "x".repeat(60);
    let ids = |project: &str| {
        let services = format!("{{{long}1: {{image: a}}, {long}2: {{image: a}}}}");
        let apps = apps(&read(&format!("name: {project}\nservices: {services}")));
        assert!(
            apps[0].mezzo.segment_names.values().flatten().any(|name| *name == format!("{long}1"))
        );
        Vec::from_iter(apps.iter().map(|app| app.id.discovery_name()))
    };

    assert_eq!(ids("shop")[0], format!("{}-e24b704c.shop", &long[..49]));
    for names in [ids("shop"), ids(&long)] {
        assert_ne!(names[0], names[1]);
        assert!(names.iter().all(|name| name.len() == 63), "{names:?}");
    }
}
