//! The plans of apps that mount volumes of their project.

use mezzo_apps_core::{Change, Command, Source};
use mezzo_apps_model::apply_merge_patch;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::projects::{self, file, release};
use crate::world::{World, by_ann, id};

/// Returns a Compose service of `/shop`. `fields` is a merge patch.
pub fn service(name: &str, volumes: &[&str], fields: Value) -> Value {
    let mounts = volumes.iter().map(|name| json!({"name": name, "path": format!("/{name}")}));
    let mut app = projects::service(name, "v1", &[]);
    app["labels"] = json!({"com.docker.compose.service": name});
    app["container"] = json!({"docker": {"image": "db"}});
    app["mezzo"]["volumes"] = mounts.collect();
    app["mezzo"]["imageVolumes"] = json!({});
    apply_merge_patch(&mut app, fields);
    app
}

pub fn with_apps(apps: &[Value]) -> World {
    let mut world = World::new(2);
    world.cluster.add_disk(10_000);
    release(&mut world, apps);
    world
}

/// Returns the lines of a dry run, or its error.
pub fn dry_run(world: &World, apps: &[Value]) -> String {
    match world.plan(file(world, apps), by_ann(Source::File)) {
        Ok(plan) => world.scheduler.effects(&plan, false).join("\n"),
        Err(error) => error.to_string(),
    }
}

/// Returns the fields of a service that mounts `data` with one option.
fn data_with(option: &str, value: impl Into<Value>) -> Value {
    json!({"mezzo": {"volumes": [{"name": "data", "path": "/data", option: value.into()}]}})
}

fn on_agent(world: &World, agent: usize) -> Value {
    json!({"constraints": [["hostname", "IS", world.cluster.agents[agent].hostname]]})
}

#[test]
fn plan_lists_volumes_and_ties_once() {
    let mut world = with_apps(&[service("db", &["data", "old"], json!({}))]);
    world.registry.volumes = vec!["/cache".to_owned()];
    let apps = [
        service("db", &[], data_with("size", 100)),
        service("web", &["files"], json!({"instances": 2})),
    ];

    let expected = [
        "new volumes of /shop: files, web:/cache[0], web:/cache[1]",
        "kept volumes of /shop: data",
        "no longer mounted: old;",
        "the volume data keeps its size of 256 MiB",
        "without spares: /shop/web",
        "stopped before an update: /shop/web",
        "has changed no file in a volume: /shop/web",
        "x-mezzo.temporary: web:/cache",
        "and thus one agent: /shop/web;",
    ];
    let plan = dry_run(&world, &apps);
    assert_eq!(plan.lines().count(), expected.len(), "{plan}");
    assert!(plan.lines().zip(expected).all(|(line, part)| line.contains(part)), "{plan}");
}

#[test]
fn plan_refuses_mounts_that_cannot_work_or_would_hide_data() {
    let mut world = with_apps(&[]);
    let db = service("db", &["data"], on_agent(&world, 0));
    let web = service("web", &["files"], on_agent(&world, 1));
    release(&mut world, &[db.clone(), web.clone()]);

    let external = json!({"name": "dump", "path": "/dump", "external": true});
    for (volumes, fields, error) in [
        (&["data", "files"][..], json!({}), "on one agent"),
        (&["data"], on_agent(&world, 1), "must run with its volumes on"),
        (&["data"], json!({"role": "shop"}), "another role"),
        (&["data"], json!({"container": {"docker": {"privileged": true}}}), "privileged"),
        (&["new"], json!({"instances": 2, "constraints": [["hostname", "UNIQUE"]]}), "only 1 per"),
        (&[], json!({"mezzo": {"volumes": [external]}}), "volumes import /shop dump"),
        (&[], data_with("perReplica", true), "no longer see the data"),
        (&[], data_with("size", 500), "disagree about the size"),
        (&["a", "b", "c", "d", "e", "f", "g", "h"], json!({"instances": 1024}), "8192 mounts"),
    ] {
        let plan = dry_run(&world, &[db.clone(), web.clone(), service("x", volumes, fields)]);
        assert!(plan.starts_with("/mezzo/volumes: ") && plan.contains(error), "{error}: {plan}");
    }
}

#[test]
fn rollback_cannot_bring_back_a_privileged_sharer() {
    let privileged = json!({"container": {"docker": {"privileged": true}}});
    let mut world = with_apps(&[service("db", &["data"], privileged)]);
    release(&mut world, &["db", "web"].map(|name| service(name, &["data"], json!({}))));

    let error = world.try_change(Change::RollBackApp(id("/shop/db"), None), false).unwrap_err();
    assert!(error.to_string().contains("cannot share the volume data"), "{error}");
}

#[test]
fn image_volume_outlasts_its_image_and_needs_an_answer() {
    let mut world = with_apps(&[]);
    world.registry.volumes = vec!["/data".to_owned()];
    let with_image =
        |image| [service("db", &[], json!({"container": {"docker": {"image": image}}}))];
    release(&mut world, &with_image("db:1"));
    let views = world.views("/shop/db");
    let tasks = world.ids("/shop/db");
    assert_eq!(views[0].1.len(), 1);

    world.registry.is_down = true;
    release(&mut world, &with_image("db:1"));
    assert_eq!(world.ids("/shop/db"), tasks);
    let refusal = dry_run(&world, &with_image("db:2"));
    assert!(refusal.contains("db:2: the registry is down; only the image shows"), "{refusal}");

    world.registry.is_down = false;
    release(&mut world, &with_image("db:2"));
    assert_ne!(world.ids("/shop/db"), tasks);
    assert_eq!(world.views("/shop/db"), views);

    for (settings, text) in [
        (json!({"instances": "every"}), "each task loses its files in /data"),
        (json!({"canary": 1}), "cannot keep the data of its image's VOLUME /data"),
    ] {
        let plan = dry_run(&world, &[service("x", &[], json!({"mezzo": settings}))]);
        assert!(plan.contains(text), "{plan}");
    }
}

#[test]
fn old_release_never_starts_by_itself_on_used_data() {
    let mut world = with_apps(&[service("db", &["data"], json!({}))]);
    release(&mut world, &[service("db", &["data"], json!({"cmd": "sick"}))]);
    assert_eq!(world.commands("/shop/db"), ["sick"]);

    projects::roll_back(&mut world, None, true).unwrap();
    assert_eq!(world.commands("/shop/db"), ["v1"]);
    assert_eq!(world.peak_tasks, 1);
}

#[test]
fn renamed_service_ends_before_its_successor_starts() {
    let mut world = with_apps(&[service("db", &["data"], json!({}))]);
    let views = world.views("/shop/db");

    release(&mut world, &[service("postgres", &["data"], json!({}))]);
    assert_eq!(world.views("/shop/postgres"), views);
    assert_eq!(world.peak_tasks, 1);
}

#[test]
fn restored_service_does_not_start_beside_its_renamed_successor() {
    let mut world = with_apps(&[service("db", &["data"], json!({}))]);
    let views = world.views("/shop/db");
    let backup = world.records.clone();
    release(&mut world, &[service("postgres", &["data"], json!({}))]);

    world.restore(&backup);
    world.run(60.0);
    world.execute(Command::Adopt(id("/shop/db"))).unwrap();
    world.run(60.0);
    assert!(world.ids("/shop/db").is_empty());
    let explanation = world.explain("/shop/db");
    assert!(explanation.ends_with("held apps, which `mezzo app ls` lists"), "{explanation}");

    world.execute(Command::Discard(id("/shop/postgres"))).unwrap();
    world.run(120.0);
    assert_eq!(world.views("/shop/db"), views);
    assert_eq!(world.peak_tasks, 1);
}

#[test]
fn update_stops_no_writer_whose_replacement_would_wait_for_a_stray() {
    let db =
        |cmd| service("db", &["data"], json!({"cmd": cmd, "mezzo": {"progressDeadline": 900}}));
    let mut world = with_apps(&[db("v1")]);
    let tasks = world.ids("/shop/db");
    let backup = world.records.clone();
    release(&mut world, &[db("v1"), service("reports", &["data"], data_with("readOnly", true))]);
    world.restore(&backup);
    world.run(60.0);

    world.put(&[db("v2")]);
    world.run(60.0);
    assert_eq!(world.ids("/shop/db"), tasks);
    let explanation = world.explain("/shop/db");
    assert!(explanation.contains("held apps, which `mezzo app ls` lists"), "{explanation}");

    world.execute(Command::Discard(id("/shop/reports"))).unwrap();
    world.run(120.0);
    assert_eq!(world.commands("/shop/db"), ["v2"]);
}

#[test]
fn writer_keeps_running_until_its_agent_allows_a_new_host_path() {
    let mut world = with_apps(&[service("db", &["data"], json!({}))]);
    let tasks = world.ids("/shop/db");
    let views = world.views("/shop/db");

    let volume = json!({"containerPath": "/backups", "hostPath": "/srv/backups", "mode": "RW"});
    let with_path =
        |cmd| [service("db", &["data"], json!({"cmd": cmd, "container": {"volumes": [volume]}}))];
    release(&mut world, &with_path("v2"));
    assert_eq!(world.ids("/shop/db"), tasks);

    world.cluster.agents[views[0].0].allowed_host_path = Some("/srv");
    release(&mut world, &with_path("v3"));
    assert_eq!(world.commands("/shop/db"), ["v3"]);
    assert_eq!(world.views("/shop/db"), views);
}
