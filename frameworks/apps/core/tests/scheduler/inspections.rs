//! Failed releases of apps with volumes.

use mezzo_apps_core::Source;
use mezzo_apps_model::api::DeploymentState::{Failed, Paused};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::images::with_image;
use crate::projects::{after, file, migration, release, service};
use crate::world::{World, by_ann, id, with_volume};

const WEB: &str = "/shop/web";
const WORKER: &str = "/shop/worker";

/// Returns a service with the volume `media`. `writes` is as in [`crate::watches`].
pub fn user(name: &str, command: &str, writes: &str) -> Value {
    let mut app = service(name, command, &[]);
    app["env"] = json!({"WRITES": writes});
    app["mezzo"]["volumes"] = json!([{"name": "media", "path": "media", "size": 10}]);
    app
}

fn web(command: &str, writes: &str) -> Value {
    user("web", command, writes)
}

fn resident(command: &str, writes: &str) -> Value {
    let mut app = service("web", command, &[]);
    app["env"] = json!({"WRITES": writes});
    app["container"] = with_volume(10);
    app
}

/// Applies a file, and waits until the new release of `web` runs.
fn begin(world: &mut World, apps: &[Value]) {
    world.request(file(world, apps), by_ann(Source::File), true).unwrap();
    world.run(10.0);
    assert_eq!(world.commands(WEB), ["sick"]);
}

#[track_caller]
fn assert_paused(world: &World, phrase: &str) {
    let explanation = world.explain(WEB);
    assert!(explanation.contains("paused") && explanation.contains(phrase), "{explanation}");
    assert!(!world.commands(WEB).contains(&"v1".to_owned()));
}

#[test]
fn release_returns_only_if_it_has_changed_nothing() {
    for app in [web, resident] {
        for command in ["crash", "sick", "hang"] {
            // The old release writes until it has stopped.
            let mut world = after(&[&[app("v1", "always")], &[app(command, "never")]]);
            assert_eq!(world.commands(WEB), ["v1"], "{command}");

            let plan = world.update(WEB, app(command, "never"));
            assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".into()]));
        }

        for (command, writes) in [("crash", "always"), ("sick", "always"), ("sick", "at-stop")] {
            let world = after(&[&[app("v1", "never")], &[app(command, writes)]]);
            assert_paused(&world, "(changed since it started: /data/table)");
        }
    }
}

#[test]
fn instance_that_has_changed_its_volume_is_not_stopped() {
    let mut world = after(&[&[web("v1", "never")]]);
    begin(&mut world, &[web("sick", "always")]);
    let tasks = world.ids(WEB);
    world.run(60.0);
    assert_eq!(world.ids(WEB), tasks);
}

#[test]
fn migration_stores_that_a_release_has_used_the_data() {
    let mut world = after(&[&[resident("v1", "never")]]);
    begin(&mut world, &[resident("sick", "always")]);
    world.run(60.0);

    let key = format!("workload:{WEB}");
    let read = |world: &World| serde_json::from_slice::<Value>(&world.records[&key]).unwrap();
    let mut old = read(&world);
    assert!(old.as_object_mut().unwrap().remove("on_data").is_some());
    world.records.insert(key.clone(), old.to_string().into_bytes());
    world.records.remove("framework:format");

    world.fail_over();
    world.run(1.0);
    assert!(read(&world)["on_data"].is_array());
}

#[test]
fn correction_does_not_return_over_the_changes_of_an_earlier_attempt() {
    let mut world = after(&[&[web("v1", "never")], &[web("crash", "always")]]);
    release(&mut world, &[web("sick", "never")]);
    assert_paused(&world, "/data/table");
}

#[test]
fn changes_of_a_release_that_has_worked_do_not_count_against_the_next() {
    let files: [&[Value]; 3] =
        [&[web("v0", "always")], &[web("v1", "always")], &[web("crash", "never")]];
    assert_eq!(after(&files).commands(WEB), ["v1"]);
}

#[test]
fn services_that_share_a_volume_return_together_or_not_at_all() {
    let old = [web("v1", "always"), user("worker", "v1", "always")];
    let mut quiet = old.clone();
    for app in &mut quiet {
        app["env"]["WRITES"] = json!("never");
    }

    let world = after(&[&quiet, &[web("crash", "never"), user("worker", "v2", "never")]]);
    assert_eq!([world.commands(WEB), world.commands(WORKER)], [["v1"], ["v1"]]);

    let world = after(&[&quiet, &[web("crash", "never"), user("worker", "v2", "at-stop")]]);
    assert_paused(&world, "shared with /shop/worker; changed since it started: /data/table");
    assert_eq!(world.commands(WORKER), ["v2"]);

    // Nothing tells which process has changed a file.
    let world = after(&[&old, &[web("crash", "never"), old[1].clone()]]);
    assert_paused(&world, "/data/table");
}

#[test]
fn migration_that_has_changed_the_volume_keeps_the_old_release_away() {
    for (writes, returns) in [("never", true), ("always", false)] {
        let shop = |schema, command| {
            let mut job = migration("exit", schema);
            let mut web = web(command, "never");
            job["env"]["WRITES"] = json!(writes);
            job["mezzo"]["volumes"] = web["mezzo"]["volumes"].clone();
            web["dependencies"] = json!(["/shop/migrate"]);
            [job, web]
        };
        let mut world = after(&[&shop(1, "v1"), &shop(2, "crash")]);
        assert_eq!(world.commands(WEB) == ["v1"], returns, "{}", world.explain(WEB));

        // A correction of the app alone does not hide the migration.
        let [_, correction] = shop(2, "sick");
        world.request(world.define(&[correction]), by_ann(Source::Command), true).unwrap();
        world.run(120.0);
        assert_eq!(world.commands(WEB) == ["v1"], returns, "{}", world.explain(WEB));
    }
}

#[test]
fn working_writer_is_not_stopped_if_its_agent_would_refuse_the_old_release() {
    for refusal in [None, Some("plugin 'audit' is down")] {
        let shop = |code, worker| [web(code, "never"), user("worker", worker, "never")];
        let mut world = after(&[&shop("v1", "v1")]);
        world.request(file(&world, &shop("v2", "sick")), by_ann(Source::File), true).unwrap();
        world.run(15.0);
        assert_eq!(world.commands(WEB), ["v2"]);

        for agent in &mut world.cluster.agents {
            agent.refusal = refusal;
        }
        let tasks = world.ids(WEB);
        world.run(90.0);

        assert_eq!(world.ids(WEB) == tasks, refusal.is_some(), "{}", world.explain(WEB));
    }
}

#[test]
fn working_writer_is_not_stopped_if_its_agent_cannot_get_the_old_image() {
    for is_down in [false, true] {
        let shop = |code, worker| {
            [web(code, "never"), user("worker", worker, "never")].map(|app| with_image(app, code))
        };
        let mut world = after(&[&shop("v1", "v1")]);
        world.request(file(&world, &shop("v2", "sick")), by_ann(Source::File), true).unwrap();
        world.run(15.0);
        assert_eq!(world.commands(WEB), ["v2"]);

        world.registry.empty_stores();
        world.registry.is_down = is_down;
        let tasks = world.ids(WEB);
        world.run(90.0);

        assert_eq!(world.ids(WEB) == tasks, is_down, "{}", world.explain(WEB));
    }
}

#[test]
fn working_site_is_not_stopped_for_a_failed_worker() {
    let shop = |code, worker| {
        let mut site = web(code, "never");
        site["portDefinitions"] = json!([{}]);
        site["mezzo"]["routes"] = json!(["shop"]);
        site["mezzo"]["overlapWriters"] = json!(true);
        site["upgradeStrategy"] = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1});
        [site, user("worker", worker, "never")]
    };
    let mut world = after(&[&shop("v1", "v1")]);
    world.request(file(&world, &shop("v2", "sick")), by_ann(Source::File), true).unwrap();
    world.run(15.0);
    let tasks = world.ids(WEB);

    world.run(60.0);
    assert_eq!((world.ids(WEB), world.commands(WEB)), (tasks, vec!["v2".into()]));
    assert!(world.explain(WORKER).contains("shared with /shop/web; it keeps running"));
}

#[test]
fn release_pauses_in_doubt() {
    let mut world = after(&[&[web("v1", "never")]]);
    begin(&mut world, &[web("sick", "never")]);
    world.watches.restart_agent(world.views(WEB)[0].0);
    world.run(60.0);
    assert_paused(&world, "because it has restarted");

    // A leader of Mezzo 0.3 drops the list of the watched tasks.
    let mut world = after(&[&[web("v1", "never")]]);
    begin(&mut world, &[web("sick", "never")]);
    let record = world.records.get_mut("workload:/shop/web").unwrap();
    let mut fields: Value = serde_json::from_slice(record).unwrap();
    fields.as_object_mut().unwrap().remove("watched").unwrap();
    *record = fields.to_string().into();
    world.fail_over();
    world.run(60.0);
    assert_paused(&world, "not all of its tasks were watched");

    let with_host_path = |command| {
        let mut app = web(command, "never");
        let volume = json!({"containerPath": "host", "hostPath": "/srv", "mode": "RW"});
        app["container"] = json!({"type": "MESOS", "volumes": [volume]});
        [app]
    };
    let mut world = World::new(1);
    world.cluster.add_ports();
    world.cluster.agents[0].allowed_host_path = Some("/srv");
    release(&mut world, &with_host_path("v1"));
    release(&mut world, &with_host_path("crash"));
    assert_paused(&world, "host paths");
}

#[test]
fn release_pauses_if_the_agent_of_a_failed_task_stays_silent() {
    let mut world = World::running(1, &[web("v1", "never")]);
    let mut broken = web("crash", "never");
    broken["mezzo"]["maxFailures"] = json!(1);
    let plan = world.put(&[broken]);

    let status = |world: &World| world.scheduler.status(world.now(), &id(WEB), |_| true).unwrap();
    while world.commands(WEB) != ["crash"] {
        assert!(world.step(30_000));
    }
    while !world.commands(WEB).is_empty() {
        assert!(world.step(30_000));
    }
    world.cluster.suspect(0, false);
    world.run(30.0);
    assert!(status(&world).deployment.unwrap().reason.unwrap().contains("look for changes"));

    world.run(40.0);
    assert_eq!(world.state(&plan), Paused);
    assert_paused(&world, "did not tell in time");
}

#[test]
fn release_returns_after_a_crash_of_the_scheduler_at_any_step() {
    for effects in 0..40 {
        let mut world = after(&[&[web("v1", "always")]]);
        begin(&mut world, &[web("sick", "never")]);
        world.crash_after = Some(effects);
        world.run(120.0);
        let explanation = world.explain(WEB);
        assert!(world.commands(WEB) == ["v1"], "{effects}: {explanation}");
    }
}

#[test]
fn release_pauses_if_another_writer_is_held() {
    let mut world = after(&[&[web("v1", "never"), user("worker", "v1", "never")]]);
    begin(&mut world, &[web("sick", "never"), user("worker", "v2", "never")]);
    let backup = world.records.clone();
    world.cluster.report(&world.ids(WORKER)[0], TaskState::TaskFailed);
    world.run(4.0);

    world.restore(&backup);
    world.run(120.0);
    assert_eq!(world.held(), [WORKER]);
    assert_paused(&world, "has used the app's data");
}
