//! The versions of secrets in deployments.

use mezzo_apps_core::{Change, Command};
use mezzo_apps_model::api::SecretUseKind::{self, Earlier, Explicit, Login, Pinned};
use mezzo_apps_model::{Definitions, Launch};
use serde_json::{Value, json};

use crate::cluster::ROLE;
use crate::world::{World, app, id, job};

const WEB: &str = "/shop/web";

fn with_secret(mut definition: Value, source: &str) -> Value {
    definition["secrets"] = json!({"entry": {"source": source}, "unused": {"source": "absent"}});
    definition["env"] = json!({"KEY": {"secret": "entry"}});
    definition
}

/// Returns a world in which an app runs with version 1 of a secret that also has version 2.
fn outdated(settings: Value) -> World {
    let mut world = World::new(2);
    world.secrets.agents_may_resolve = false;
    world.set_secret(ROLE, "/key", 1);
    world.put(&[with_secret(app(WEB, 1, json!({"mezzo": settings})), "/key")]);
    world.run(5.0);
    world.set_secret(ROLE, "/key", 2);
    world
}

/// Lets the deployments end, and returns the references of the app's tasks.
fn references(world: &mut World, app: &str) -> Vec<String> {
    world.run(60.0);
    world.tasks(app, |task| task.secrets).concat()
}

fn uses(world: &World) -> Vec<(Option<u64>, SecretUseKind)> {
    world.scheduler.secret_uses(ROLE).iter().map(|entry| (entry.version, entry.kind)).collect()
}

fn restart() -> Change {
    Change::Restart(vec![id(WEB)])
}

#[test]
fn scaling_resizing_and_replacements_keep_the_version() {
    let mut world = outdated(json!({"resizeInPlace": true}));
    world.fail_over();
    world.put(&[json!({"id": WEB, "instances": 2, "secretVersions": {"key": 2}})]);
    world.change(Change::ScaleGroup(id("/shop"), 1.5));
    world.run(5.0);
    world.kill(&world.ids(WEB)[0], false).unwrap();
    assert_eq!(references(&mut world, WEB), ["/key@1"; 3]);
    world.put(&[json!({"id": WEB, "mem": 200})]);
    assert_eq!(uses(&world), [(Some(1), Pinned)]);
}

#[test]
fn writing_a_definition_back_only_reports_the_newer_version() {
    let mut world = outdated(json!({}));
    let read = world.scheduler.catalog().app(&id(WEB)).unwrap().to_json(false);
    assert_eq!(read["secrets"]["entry"], json!({"source": "/key"}));
    assert!(!read.contains_key("secretVersions"));
    let plan = world.put(&[read.into()]);
    assert!(plan.apps.is_empty());
    assert!(plan.warnings[0].ends_with("deploys version 2"), "{:?}", plan.warnings);
}

#[test]
fn every_kind_of_rollback_restores_the_version() {
    for kind in ["app", "group", "definition"] {
        let mut world = outdated(json!({}));
        let first = (**world.scheduler.catalog().app(&id(WEB)).unwrap()).clone();
        world.change(restart());
        assert_eq!(references(&mut world, WEB), ["/key@2"]);

        world.change(match kind {
            "app" => Change::RollBackApp(id(WEB), None),
            "group" => Change::RevertGroup(id("/shop"), first.version),
            _ => Change::Define(Definitions { apps: vec![first], ..Definitions::default() }),
        });
        assert_eq!(references(&mut world, WEB), ["/key@1"], "{kind}");
    }
}

#[test]
fn undoing_an_update_keeps_the_old_tasks_even_without_the_secret() {
    for kind in ["automatic", "deployment", "definition"] {
        let mut world = outdated(json!({"maxFailures": 1}));
        let tasks = world.ids(WEB);
        let update = world.put(&[json!({"id": WEB, "cmd": "crash"})]);
        assert_eq!(uses(&world), [(Some(1), Earlier), (Some(2), Pinned)]);

        world.secrets.versions.clear();
        match kind {
            "deployment" => {
                world.change(Change::RollBack(update.id));
            }
            "definition" => {
                world.put(&[json!({"id": WEB, "cmd": "v1"})]);
            }
            _ => {}
        }
        world.run(60.0);
        assert_eq!(world.ids(WEB), tasks, "{kind}");
        assert_eq!(uses(&world), [(Some(1), Pinned)], "{kind}");
    }
}

#[test]
fn missing_secret_prevents_only_the_replacement_of_instances() {
    let mut world = outdated(json!({}));
    world.change(restart());
    world.run(60.0);
    world.secrets.versions.clear();
    let error = world.try_change(restart(), true).unwrap_err().to_string();
    assert!(error.contains(&format!("`mezzo secret set key --role {ROLE}`")), "{error}");

    let scaling = world.define(&[json!({"id": WEB, "instances": 2}), app("/other", 1, json!({}))]);
    assert!(!world.scheduler.plan(world.now(), scaling.clone()).unwrap().requires_secrets());
    assert!(world.change(scaling).warnings[0].contains("cannot start new instances"));
    for change in [world.define(&[json!({"id": WEB, "instances": 0})]), Change::RemoveApp(id(WEB))]
    {
        assert!(world.scheduler.plan(world.now(), change).unwrap().secret_query().is_empty());
    }

    // An agent may have the secret, but none of its versions.
    world.secrets.agents_may_resolve = true;
    world.run(60.0);
    let error = world.try_change(Change::RollBackApp(id(WEB), None), true).unwrap_err();
    assert!(error.to_string().contains("has no version 1 of"), "{error}");
    assert!(world.change(restart()).warnings[0].contains("relies on the agents"));
    assert_eq!(references(&mut world, WEB), ["/key"; 2]);
    world.set_secret(ROLE, "/key", 3);
    assert!(world.put(&[json!({"id": WEB})]).warnings[0].contains("gives each new task"));
}

#[test]
fn new_role_needs_its_own_secret() {
    let mut world = outdated(json!({}));
    let change = world.define(&[json!({"id": WEB, "role": "shop"})]);
    assert!(world.try_change(change.clone(), true).is_err());
    world.set_secret("shop", "/key", 7);
    let plan = world.change(change);
    assert_eq!(plan.apps[&id(WEB)].new.as_ref().unwrap().secret_versions["key"], 7);
    assert_eq!(uses(&world), [(Some(1), Earlier)]);
}

#[test]
fn explicit_version_must_exist_and_survives_a_restart() {
    let mut world = outdated(json!({}));
    let missing = world.define(&[with_secret(json!({"id": WEB}), "/key@3")]);
    assert!(world.try_change(missing, true).is_err());
    world.put(&[with_secret(json!({"id": WEB}), "/key@1")]);
    world.change(restart());
    assert_eq!(references(&mut world, WEB), ["/key@1"]);
    assert_eq!(uses(&world), [(Some(1), Explicit)]);
}

#[test]
fn restart_of_a_job_changes_only_later_tasks() {
    let mut world = outdated(json!({}));
    world.put(&[with_secret(job(json!({}), "endless"), "/key")]);
    world.run(5.0);
    world.set_secret(ROLE, "/key", 3);
    world.change(Change::Restart(vec![id("/job")]));
    assert_eq!(references(&mut world, "/job"), ["/key@2"]);
    world.execute(Command::StopRuns(id("/job"))).unwrap();
    world.start_run("/job").unwrap();
    assert_eq!(references(&mut world, "/job"), ["/key@3"]);
}

#[test]
fn pod_pins_variables_volumes_and_pull_configs() {
    let mut world = World::new(0);
    let resources = json!({"cpus": 1, "mem": 64});
    let mut pod = json!({
        "id": "/pod", "volumes": [{"name": "key", "secret": "b"}],
        "containers": [
            {
                "name": "server", "resources": resources, "environment": {"A": {"secret": "a"}},
                "volumeMounts": [{"name": "key", "mountPath": "key"}],
                "image": {"kind": "DOCKER", "id": "ghcr.io/shop", "pullConfig": {"secret": "c"}},
            },
            {"name": "proxy", "resources": resources, "image": {"kind": "DOCKER", "id": "nginx"}},
        ],
    });
    for name in ["a", "b", "c"] {
        pod["secrets"][name] = json!({"source": name});
        world.set_secret(ROLE, name, 4);
    }

    world.put(&[pod]);
    let pod = world.scheduler.catalog().app(&id("/pod")).unwrap();
    let launch = format!("{:?}", pod.task_group(&Launch::default(), str::to_owned));
    assert!(["a@4", "b@4", "c@4"].iter().all(|name| launch.contains(name)), "{launch}");
    assert_eq!(uses(&world)[2..], [(Some(4), Pinned), (None, Login)]);
}

#[test]
fn reference_to_a_service_needs_a_stored_value_and_names_no_version() {
    const SOURCE: &str = "service://db/password";
    let mut world = World::new(2);
    world.secrets.agents_may_resolve = true;
    let definition = [with_secret(app(WEB, 1, json!({})), SOURCE)];
    let refusal = world.try_change(world.define(&definition), false).unwrap_err().to_string();
    assert!(refusal.contains("--set role="), "{refusal}");

    world.set_secret(ROLE, SOURCE, 1);
    world.put(&definition);
    // The endpoint is in the reference's key.
    assert_eq!(references(&mut world, WEB), ["service://db"]);
    assert_eq!(uses(&world), [(Some(1), Pinned)]);
}
