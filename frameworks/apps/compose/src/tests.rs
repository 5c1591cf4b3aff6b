//! The meaning of translations, and their messages. The suite `compose` compares the notations with
//! Docker Compose.

mod builds;
mod container;
mod copies;
mod defaults;
mod lifecycle;
mod messages;
mod names;
mod networks;
mod ports;
mod volumes;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::{App, Detail, Launch, Parser, Route, Settings};
use serde_json::json;

use crate::{KeyMessage, Options, Translation, translate, yaml_documents};

fn read_in(directory: &Path, text: &str) -> Translation {
    let options = Options { directory: directory.to_owned(), ..Options::default() };
    translate(yaml_documents(text).unwrap(), &options)
}

fn read(text: &str) -> Translation {
    read_in(Path::new("/nowhere/shop"), text)
}

/// Returns the apps as the scheduler reads them.
fn apps(translation: &Translation) -> Vec<App> {
    assert_eq!(translation.messages.errors, BTreeSet::new());
    let settings = Settings { default_role: "shop".to_owned(), ..Settings::default() };
    Parser::new(&settings, &None)
        .with_defaults(DefaultSet::Compose)
        .apply(json!(translation.definitions), ApplyMode::Replace)
        .unwrap()
        .apps
}

fn app(keys: &str) -> App {
    apps(&read(&format!("services: {{a: {{image: a, {keys}}}}}"))).remove(0)
}

fn paths(messages: &BTreeSet<KeyMessage>) -> String {
    Vec::from_iter(messages.iter().map(|message| message.path.trim_start_matches("services.")))
        .join(" ")
}

#[test]
fn reports_all_errors_with_their_paths() {
    let translation = read(
        r#"
        volume: {}
        volumes: {data: }
        services:
          a: {build: ., ports: ["80:80", 70000], enviroment: [], volumes: ["data:/a"], cap_add: [FLY]}
          b:
            image: ${TAG:?set it}
            command: one && two
            depends_on: [c]
            deploy: {resources: {limits: {memory: much, cpu: 1}}}
            volumes: ["data:/a", "/run/docker.sock:/b", "./missing.pem:/c", "other:/d"]
            x-mezzo: {route: [a.example]}
        "#,
    );

    assert_eq!(
        paths(&translation.messages.errors),
        "a.build a.cap_add[0] a.enviroment a.ports[1] b.command b.depends_on[0] \
         b.deploy.resources.limits.cpu b.deploy.resources.limits.memory b.image \
         b.volumes[2] b.volumes[3] b.x-mezzo.route volume"
    );
    assert!(translation.messages.errors.iter().any(|error| error.text.ends_with("'environment'?")));
}

#[test]
fn warns_about_settings_that_do_less_than_in_docker() {
    let translation = read(
        "networks: {back: }\n\
         services: {a: {image: a$TAG, sysctls: [vm.swappiness=1], dns: 192.0.2.1, logging: {driver: gelf}}, \
         b: {image: b, networks: [back]}}",
    );
    assert_eq!(apps(&translation).len(), 2);
    assert_eq!(paths(&translation.messages.warnings), "a.dns a.logging.driver a.sysctls variables");
}

#[test]
fn group_is_below_the_role() {
    for (base, group, expected) in [
        ("/", None, "/my-shop"),
        ("/team", None, "/team/my-shop"),
        ("/my-shop", None, "/my-shop"),
        ("/team", Some("staging"), "/team/staging"),
        ("/team", Some("/other"), "/other"),
    ] {
        let options = Options {
            base: base.parse().unwrap(),
            group: group.map(str::to_owned),
            ..Options::default()
        };
        assert_eq!(
            translate(vec![json!({ "name": "my_shop" })], &options).group.as_str(),
            expected
        );
    }
}

#[test]
fn routes_only_public_tcp_ports() {
    let app = app(
        r#"ports: ["127.0.0.1:1:1", "8000:80", "8001:80", "53:53/udp", {target: 53, published: 53, mode: host}]"#,
    );
    assert_eq!(Vec::from_iter(app.ports().map(|port| port.host_port)), [None, Some(0), Some(53)]);
    assert_eq!(app.mezzo.routes, [Route::tcp(8000, 1), Route::tcp(8001, 1)]);
    assert_eq!(app.upgrade_strategy.minimum_health_capacity, 0.5);
    assert!(app.frees_host_port_first());
}

#[test]
fn extension_adds_routes_and_fields() {
    let app = app("ports: ['90:90'], expose: [80], \
         x-mezzo: {routes: [{host: a.example, portIndex: 1, certificate: ''}], disk: 5}");
    assert_eq!((app.mezzo.routes.len(), app.disk), (2, 5.0));
    assert!(app.ports().all(|port| port.host_port == Some(0)));
}

#[test]
fn exec_check_needs_no_shell() {
    let task =
        app(r#"healthcheck: {test: [CMD, /ready, "it's #1", ""]}"#).task_info(&Launch::default());
    let command = task.health_check.unwrap().command.unwrap();
    assert!(!command.shell());
    assert_eq!(command.arguments, ["/ready", "it's #1", ""]);
}

#[test]
fn update_replaces_as_many_instances_as_parallelism_says() {
    for replicas in 3..50 {
        let strategy = |order| {
            let config = format!("update_config: {{parallelism: 3, order: {order}}}");
            app(&format!("deploy: {{replicas: {replicas}, {config}}}")).upgrade_strategy
        };
        let count = f64::from(replicas);
        assert_eq!((count * strategy("stop-first").minimum_health_capacity).ceil(), count - 3.0);
        assert_eq!((count * strategy("start-first").maximum_over_capacity).floor(), 3.0);
    }
}

#[test]
fn translates_placement() {
    let app = app("deploy: {placement: {constraints: [node.role==worker, node.hostname != a.b]}}");
    assert_eq!(app.constraints, [["@name", "UNLIKE", r"a\.b"]]);
}

#[test]
fn translates_constraints_into_fields_that_agents_have() {
    let placement =
        |constraint| format!("deploy: {{placement: {{constraints: ['{constraint}']}}}}");
    for (constraint, expected) in [
        ("node.hostname == A1", "@name IS a1"),
        ("node.id == a-S3", "@agent IS a-S3"),
        ("node.id == S3", "@agent LIKE (.*-)?S3"),
        ("node.id != S3", "@agent UNLIKE (.*-)?S3"),
        ("node.platform.arch == arm64", "@arch IS aarch64"),
        ("node.labels.disk == SSD", "disk IS SSD"),
        ("node.platform.os != windows", ""),
        ("node.role != Manager", ""),
    ] {
        assert_eq!(app(&placement(constraint)).constraints.concat().join(" "), expected);
    }

    for constraint in ["node.role == manager", "node.role != worker", "node.platform.os != linux"] {
        let file = format!("services: {{a: {{image: a, {}}}}}", placement(constraint));
        assert_eq!(paths(&read(&file).messages.errors), "a.deploy.placement.constraints[0]");
    }
}

#[test]
fn errors_of_the_scheduler_name_the_keys_of_the_file() {
    let mut translation =
        read("services: {my_db: {image: a, mem_reservation: 1g, x-mezzo: {gpus: 1}}}");
    for path in ["/(/shop/my-db)/mem", "/(/shop/my-db)/cpus", "/(0)/gpus"] {
        translation.add_error(&Detail { path: path.to_owned(), errors: Vec::new() });
    }
    assert_eq!(paths(&translation.messages.errors), "my_db my_db (/gpus) my_db.mem_reservation");

    let mut translation =
        read("services: {a: {image: a, deploy: {placement: {constraints: [node.labels.x==y]}}}}");
    let errors = vec!["constraint x:IS:y is not met".to_owned()];
    translation.add_error(&Detail { path: "/(/shop/a)/constraints".to_owned(), errors });
    assert_eq!(
        translation.messages.errors.first().unwrap().to_string(),
        "services.a.deploy.placement: constraint 'node.labels.x==y' is not met"
    );
}

#[test]
fn volume_with_a_driver_is_shared_only_by_several_writers() {
    for (mode, is_shared) in [("ro", false), ("rw", true)] {
        let apps = apps(&read(&format!(
            "volumes: {{up: {{driver: rclone}}}}\nservices: {{a: {{image: a, volumes: ['up:/a']}}, \
             b: {{image: a, volumes: ['up:/a:{mode}']}}}}"
        )));
        let volume = apps[0].volumes()[0].external.as_ref().unwrap();
        assert_eq!((volume.name.as_str(), volume.shared), ("shop_up", is_shared));
        assert_eq!(apps[0].upgrade_strategy.minimum_health_capacity, 0.0);
    }
}

#[test]
fn orphans_exclude_inactive_services_and_other_apps() {
    let translation = read("services: {a: {image: a}, b: {profiles: [debug]}}");
    let of_compose = |id: &str| App { id: id.parse().unwrap(), ..app("") };
    assert!(translation.is_orphan(&of_compose("/shop/c")));
    assert!(!translation.is_orphan(&of_compose("/shop/b")));
    assert!(!translation.is_orphan(&of_compose("/shop/staging/c")));
    assert!(!translation.is_orphan(&App { id: "/shop/c".parse().unwrap(), ..App::default() }));
}

#[test]
#[cfg(unix)]
fn refuses_directories_that_cannot_be_copied() {
    let project = tempfile::tempdir().unwrap();
    let path = |name: &str| project.path().join(name);
    for name in ["leak", "loop"] {
        fs::create_dir(path(name)).unwrap();
    }
    std::os::unix::fs::symlink("/etc/passwd", path("leak/link")).unwrap();
    std::os::unix::fs::symlink(".", path("loop/link")).unwrap();

    for (name, reason) in [("leak", "leads out"), ("loop", "links")] {
        let text = format!("services: {{a: {{image: a, volumes: ['./{name}:/a:ro']}}}}");
        let errors = read_in(project.path(), &text).messages.errors;
        assert!(errors.first().unwrap().text.contains(reason), "{errors:?}");
    }
}

#[test]
fn refuses_second_writer_of_a_plugins_volume_that_would_wait_for_ever() {
    let file =
        |services| read(&format!("volumes: {{up: {{driver: rclone}}}}\nservices: {{{services}}}"));
    let mut changed = file(
        "a: {image: a, volumes: ['up:/a'], depends_on: [b]}, b: {image: a, volumes: ['up:/a']}",
    );

    changed.check_volumes(&apps(&file("a: {image: a, volumes: ['up:/a']}")));
    assert_eq!(paths(&changed.messages.errors), "a.volumes");
}

#[test]
fn warns_if_variable_reaches_label() {
    let text = r#"
        services:
          a: {image: a, labels: {url: "db://$KEY", plain: "$$KEY ${UNSET:-a}"}, command: $KEY}
          b: {image: b, deploy: {labels: ["url=${UNSET:-${KEY}}"]}}
        "#;
    let environment = [("KEY".to_owned(), "hunter2".to_owned())].into();
    let options = Options { directory: "/nowhere/shop".into(), environment, ..Options::default() };

    let warnings = translate(yaml_documents(text).unwrap(), &options).messages.warnings;
    assert_eq!(paths(&warnings), "a.labels.url b.deploy.labels[0]");
}
