//! The table of defaults in new apps, and in the apps that Mezzo 0.3 has stored.

use std::sync::Arc;

use mezzo_apps_core::{Change, Error, Plan, Source};
use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::{App, HealthProtocol, Parser, Settings, UnkeptVolumes, apply_merge_patch};
use mezzo_proto::v1::master::ImageHealthCheck;
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::world::{Records, World, by_ann, id};

const DB: &str = "/shop/db";

/// A way to define an app.
type Way = (ApplyMode, DefaultSet);

const CREATE: Way = (ApplyMode::Create, DefaultSet::Mezzo);
const UPDATE: Way = (ApplyMode::Update, DefaultSet::Marathon);
const EDIT: Way = (ApplyMode::Edit, DefaultSet::Mezzo);
const COMPOSE: Way = (ApplyMode::Replace, DefaultSet::Compose);
/// Marathon's form, and all requests of Mezzo 0.3.
const FILE: Way = (ApplyMode::Replace, DefaultSet::Marathon);

/// Returns a cluster whose images declare these `VOLUME`s.
fn world_with(volumes: &[&str]) -> World {
    let mut world = World::new(2);
    world.cluster.add_disk(10_000);
    world.cluster.add_ports();
    world.registry.volumes = volumes.iter().map(ToString::to_string).collect();
    world
}

/// Returns a definition with an image. `fields` is a merge patch.
fn db(fields: Value) -> Value {
    let mut app = json!({"id": DB, "container": {"docker": {"image": "db:1"}}});
    apply_merge_patch(&mut app, fields);
    app
}

/// Returns the translation of a Compose service that mounts the named `volumes`.
fn service(volumes: &[&str], fields: Value) -> Value {
    let mounts = volumes.iter().map(|name| json!({"name": name, "path": format!("/{name}")}));
    let mut app = db(json!({
        "labels": {"com.docker.compose.service": "db"}, "cpus": 0.05, "portDefinitions": [],
        "mezzo": {
            "volumes": Vec::from_iter(mounts), "imageVolumes": {}, "healthcheck": {},
            "lifecycle": "compose", "stopFirst": 1,
        },
    }));
    apply_merge_patch(&mut app, fields);
    app
}

fn mounting(path: &str) -> Value {
    json!({"mezzo": {"volumes": [{"name": "data", "path": path}]}})
}

fn change(world: &World, (mode, set): Way, mut body: Value) -> Result<Change, Error> {
    body["id"] = DB.into();
    let settings = Settings { default_role: ROLE.to_owned(), ..Settings::default() };
    let parser = Parser::new(&settings, &world.scheduler).with_defaults(set);
    Ok(Change::Define(parser.apply(body, mode)?))
}

fn try_send(world: &mut World, way: Way, body: Value) -> Result<Arc<Plan>, Error> {
    let change = change(world, way, body)?;
    let source = if way.0 == ApplyMode::Replace { Source::File } else { Source::Command };
    let plan = world.request(change, by_ann(source), true)?;
    world.run(90.0);
    Ok(plan)
}

fn send(world: &mut World, way: Way, body: Value) -> Arc<Plan> {
    try_send(world, way, body).unwrap()
}

fn stored(world: &World) -> App {
    App::clone(world.scheduler.catalog().app(&id(DB)).unwrap())
}

fn grace(world: &World) -> Option<u32> {
    stored(world).task_kill_grace_period_seconds
}

fn mounted_paths(world: &World) -> Vec<String> {
    stored(world).mounts().iter().map(|mount| mount.path.clone()).collect()
}

/// Returns the records of an app that follows all defaults.
pub fn records() -> Records {
    let mut world = world_with(&[]);
    send(&mut world, CREATE, db(json!({})));
    world.records.retain(|key, _| key.starts_with("version") && key.contains("shop"));
    world.records
}

#[test]
fn image_volume_survives_updates_and_the_removal_of_its_app() {
    let mut world = world_with(&["/data"]);
    send(&mut world, CREATE, db(json!({})));
    let views = world.views(DB);
    assert_eq!((views[0].1.len(), grace(&world)), (1, Some(30)));

    for change in [json!({"mem": 200}), json!({"container": {"docker": {"image": "db:2"}}})] {
        let tasks = world.ids(DB);
        send(&mut world, UPDATE, change);
        assert_ne!(world.ids(DB), tasks);
        assert_eq!((&world.views(DB), grace(&world)), (&views, Some(30)));
    }

    world.change(Change::RemoveApp(id(DB)));
    world.run(90.0);
    send(&mut world, CREATE, db(json!({"instances": 2})));
    assert_eq!(world.views(DB)[0], views[0]);
    assert_ne!(world.views(DB)[1].1, views[0].1);
}

#[test]
fn later_image_gets_volumes_too_but_a_job_gets_none() {
    let mut world = world_with(&["/data"]);
    send(&mut world, CREATE, json!({"cmd": "v1"}));
    assert_eq!(grace(&world), Some(10));
    send(&mut world, UPDATE, db(json!({})));
    assert_eq!((mounted_paths(&world), grace(&world)), (vec!["/data".to_owned()], Some(30)));

    let mut world = world_with(&["/data"]);
    send(&mut world, CREATE, db(json!({"mezzo": {"job": {}}})));
    assert!(mounted_paths(&world).is_empty());
}

#[test]
fn app_that_could_lose_a_volume_is_refused_unless_its_user_gives_the_files_up() {
    let autoscale = json!({"min": 1, "max": 2, "target": {"cpu": 50}});
    for settings in [json!({"instances": "every"}), json!({"autoscale": autoscale})] {
        let mut world = world_with(&["/data"]);
        let mut app = db(json!({"mezzo": settings}));
        let refusal = try_send(&mut world, CREATE, app.clone()).unwrap_err().to_string();
        assert!(refusal.contains("--temporary"), "{refusal}");

        app["mezzo"]["imageVolumes"] = json!({"temporary": ["/data"]});
        send(&mut world, CREATE, app);
        assert_eq!((mounted_paths(&world).len(), grace(&world)), (0, Some(10)));
    }

    let mut world = world_with(&["/data"]);
    world.registry.is_down = true;
    let refusal = try_send(&mut world, CREATE, db(json!({}))).unwrap_err().to_string();
    assert!(refusal.contains("only the image shows which paths need volumes"), "{refusal}");
    send(&mut world, CREATE, db(json!({"mezzo": {"imageVolumes": null}})));
}

#[test]
fn image_volume_never_hides_data_in_a_mount_of_the_user() {
    let mut world = world_with(&["/var/db/data"]);
    send(&mut world, CREATE, db(mounting("/var/db")));
    assert_eq!(mounted_paths(&world), ["/var/db"]);

    // A volume that exists already has the data, also in a backup.
    let mut world = world_with(&["/var/db/data"]);
    send(&mut world, CREATE, db(json!({})));
    send(&mut world, UPDATE, mounting("/var/db"));
    assert_eq!(mounted_paths(&world), ["/var/db", "/var/db/data"]);

    let mut restored = world_with(&["/var/db/data"]);
    send(&mut restored, FILE, stored(&world).to_json(true).into());
    assert_eq!(stored(&restored).mounts(), stored(&world).mounts());
}

#[test]
fn later_volume_lengthens_the_stop_unless_the_user_has_set_its_time() {
    for (own, expected) in [(None, 30), (Some(10), 10), (Some(5), 5)] {
        let fields = json!({"taskKillGracePeriodSeconds": own});
        let mut world = world_with(&[]);
        send(&mut world, CREATE, db(fields.clone()));
        send(&mut world, UPDATE, mounting("/data"));
        assert_eq!(grace(&world), Some(expected), "flags with {own:?}");

        let mut world = world_with(&[]);
        send(&mut world, CREATE, db(fields.clone()));
        let mut edited = Value::from(stored(&world).to_json(true));
        apply_merge_patch(&mut edited, mounting("/data"));
        send(&mut world, EDIT, edited);
        assert_eq!(grace(&world), Some(expected), "the form with {own:?}");

        let mut world = world_with(&[]);
        send(&mut world, COMPOSE, service(&[], fields.clone()));
        send(&mut world, COMPOSE, service(&["data"], fields.clone()));
        assert_eq!(grace(&world), Some(expected), "Compose with {own:?}");
        assert!(send(&mut world, COMPOSE, service(&["data"], fields)).is_empty());
    }

    let mut world = world_with(&[]);
    send(&mut world, CREATE, db(json!({})));
    send(&mut world, UPDATE, json!({"taskKillGracePeriodSeconds": 10}));
    send(&mut world, UPDATE, mounting("/data"));
    assert_eq!(grace(&world), Some(10));
    send(&mut world, UPDATE, json!({"taskKillGracePeriodSeconds": null}));
    assert_eq!(grace(&world), Some(30));
}

#[test]
fn default_check_is_that_of_the_image_or_else_of_the_first_port() {
    let port = json!({"portDefinitions": [{}]});
    for (has_check, fields, expected) in [
        (true, port.clone(), Some(HealthProtocol::Command)),
        (false, port, Some(HealthProtocol::MesosTcp)),
        (true, json!({"args": ["worker"]}), None),
        (true, json!({"healthChecks": null}), None),
    ] {
        let mut world = world_with(&[]);
        let test = vec!["CMD".to_owned(), "ready".to_owned()];
        world.registry.health_check =
            has_check.then(|| ImageHealthCheck { test, ..ImageHealthCheck::default() });

        send(&mut world, CREATE, db(fields));
        send(&mut world, UPDATE, json!({"mem": 200}));

        assert_eq!(stored(&world).health_checks.first().map(|check| check.protocol), expected);
    }
}

#[test]
fn worker_gets_no_port_and_no_check_on_any_network() {
    for modes in [["container/bridge", "host"], ["host", "container/bridge"]] {
        let mut world = world_with(&[]);
        for (way, mode) in [CREATE, UPDATE].into_iter().zip(modes) {
            send(&mut world, way, json!({"cmd": "work", "networks": [{"mode": mode}]}));

            let app = stored(&world);
            assert_eq!((app.ports().count(), app.health_checks.len()), (0, 0), "{modes:?}");
        }
    }
}

#[test]
fn replicas_that_share_a_volume_start_first() {
    let stop_first = json!({"maximumOverCapacity": 0, "minimumHealthCapacity": 0.5});
    for (fields, peak) in [
        (json!({"instances": 2}), 4),
        (json!({"instances": 1}), 1),
        (json!({"instances": 2, "upgradeStrategy": stop_first}), 2),
    ] {
        let mut world = world_with(&[]);
        let mut app = db(mounting("/data"));
        apply_merge_patch(&mut app, fields.clone());
        send(&mut world, CREATE, app);
        send(&mut world, UPDATE, json!({"mem": 200}));
        assert_eq!(world.peak_tasks, peak, "flags with {fields}");

        let mut world = world_with(&[]);
        for command in ["v1", "v2"] {
            let mut app = service(&["data"], fields.clone());
            app["cmd"] = command.into();
            send(&mut world, COMPOSE, app);
        }
        assert_eq!(world.peak_tasks, peak, "Compose with {fields}");
    }
}

#[test]
fn writer_of_an_agents_path_stops_first() {
    for (mode, peak) in [("RW", 1), ("RO", 2)] {
        let volume = json!({"containerPath": "/data", "hostPath": "/srv", "mode": mode});
        let mut world = world_with(&[]);
        send(&mut world, CREATE, db(json!({"container": {"volumes": [volume]}})));
        send(&mut world, UPDATE, json!({"mem": 200}));
        assert_eq!(world.peak_tasks, peak, "{mode}");
    }
}

#[test]
fn gang_gets_memory_for_each_gpu_but_no_volume() {
    for (gpus, mem, expected) in [(8, None, 32768.0), (8, Some(512), 512.0), (0, None, 128.0)] {
        let gang = db(json!({"gpus": gpus, "mem": mem, "mezzo": {"job": {"gang": {"size": 2}}}}));
        let settings = Settings::default();
        let parser = Parser::new(&settings, &None).with_defaults(DefaultSet::Mezzo);

        let app = parser.replace(None, gang).unwrap();

        assert_eq!((app.mem, app.mezzo.image_volumes), (expected, None));
    }
}

#[test]
fn app_stops_first_again_with_one_replica_or_a_volume_for_each() {
    let mut world = world_with(&[]);
    send(&mut world, COMPOSE, service(&["data"], json!({"instances": 2})));
    world.change(Change::ScaleGroup(id("/shop"), 0.5));
    assert!(stored(&world).writes_mounts_alone());

    let mut world = world_with(&["/cache"]);
    send(&mut world, COMPOSE, service(&["data"], json!({"instances": 2})));
    assert!(stored(&world).writes_mounts_alone());
}

#[test]
fn marathons_form_keeps_marathons_defaults_and_repeats_a_definition_without_a_change() {
    let mut world = world_with(&["/data"]);
    send(&mut world, FILE, db(json!({})));
    let app = stored(&world);
    assert_eq!((app.cpus, app.ports().count(), grace(&world)), (1.0, 1, None));
    assert!(!app.has_mounts() && app.health_checks.is_empty());

    let mut world = world_with(&["/data"]);
    send(&mut world, CREATE, db(json!({"portDefinitions": [{}]})));
    let mut exported = stored(&world).to_json(true);
    exported.shift_remove("defaulted");
    assert!(send(&mut world, FILE, exported.clone().into()).is_empty());
    assert!(send(&mut world, EDIT, exported.into()).is_empty());
}

#[test]
fn service_of_0_3_keeps_its_values() {
    let mut world = world_with(&[]);
    let fields = json!({"instances": 2, "taskKillGracePeriodSeconds": 10});
    send(&mut world, FILE, service(&["data"], fields));

    assert!(send(&mut world, COMPOSE, service(&["data"], json!({"instances": 2}))).is_empty());
    for _ in 0..2 {
        send(&mut world, COMPOSE, service(&["data"], json!({"instances": 2, "cmd": "v2"})));
        assert_eq!((grace(&world), world.peak_tasks), (Some(10), 2));
    }
}

#[test]
fn app_of_0_3_keeps_its_values_until_it_gets_a_volume() {
    let mut world = world_with(&["/data"]);
    send(&mut world, FILE, db(json!({"cpus": 0.1, "portDefinitions": []})));
    let before = stored(&world);
    let tasks = world.ids(DB);

    assert!(send(&mut world, UPDATE, json!({"instances": 1})).is_empty());
    assert!(send(&mut world, EDIT, before.to_json(true).into()).is_empty());
    send(&mut world, UPDATE, json!({"mezzo": {"imageVolumes": {"temporary": ["/data"]}}}));
    assert_eq!(world.ids(DB), tasks);

    send(&mut world, UPDATE, json!({"mem": 200, "mezzo": {"imageVolumes": null}}));
    assert!(stored(&world).same_definition(&App { mem: 200.0, ..before }));

    send(&mut world, UPDATE, json!({"mezzo": {"imageVolumes": {}}}));
    let repaired = stored(&world);
    let image = repaired.declared_image().unwrap();
    assert_eq!((UnkeptVolumes::of(&repaired, image), grace(&world)), (None, Some(30)));

    // After a rollback, the app is named again, and the same command repairs it.
    let mut roll_back =
        |force| world.request(Change::RollBackApp(id(DB), None), by_ann(Source::Command), force);
    assert!(matches!(roll_back(false), Err(Error::Unconfirmed(_))));
    roll_back(true).unwrap();
    world.run(90.0);
    assert_eq!(UnkeptVolumes::of(&stored(&world), image).unwrap().paths, ["/data"]);
    send(&mut world, UPDATE, json!({"mezzo": {"imageVolumes": {}}}));
    assert_eq!(mounted_paths(&world), ["/data"]);
}

#[test]
fn change_that_leaves_the_data_of_a_volume_behind_needs_a_confirmation() {
    let next_image = json!({"container": {"docker": {"image": "db:2"}}});
    let temporary = json!({"mezzo": {"imageVolumes": {"temporary": ["/data"]}}});
    for (way, body, declared, is_refused) in [
        (UPDATE, next_image.clone(), "/moved", true),
        (UPDATE, mounting("/data"), "/data", true),
        (FILE, db(json!({"mezzo": {}})), "/data", true),
        (UPDATE, next_image, "/data", false),
        (UPDATE, temporary, "/data", false),
    ] {
        let mut world = world_with(&["/data"]);
        send(&mut world, CREATE, db(json!({})));
        world.registry.volumes = vec![declared.to_owned()];

        let change = change(&world, way, body.clone()).unwrap();
        let outcome = world.request(change, by_ann(Source::Command), false);
        assert_eq!(matches!(outcome, Err(Error::Unconfirmed(_))), is_refused, "{body}");
    }
}

#[test]
fn mount_that_ends_with_its_task_keeps_no_volume() {
    let sandbox = json!({"containerPath": "/data", "hostPath": "data", "mode": "RW"});
    let mut world = world_with(&["/data"]);
    let app = db(json!({"container": {"volumes": [sandbox]}}));
    let refusal = try_send(&mut world, CREATE, app).unwrap_err().to_string();
    assert!(refusal.contains("ends with each task"), "{refusal}");

    let persistent = json!({"containerPath": "data", "persistent": {"size": 10}, "mode": "RW"});
    send(&mut world, CREATE, db(json!({"container": {"volumes": [persistent, sandbox]}})));
    assert!(stored(&world).unkept_paths().is_empty());
}
