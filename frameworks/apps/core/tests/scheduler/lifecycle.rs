//! The rules of Compose: checks that only report, completions, conditions and the order of updates.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, Source};
use mezzo_apps_model::api::{AppStatus, DeploymentState};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::master::ImageHealthCheck;
use mezzo_proto::v1::task_status::Reason;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::images::with_image;
use crate::projects::{after, migration, release, releases};
use crate::world::{Records, World, app, by_ann, id};

pub const DB: &str = "/shop/db";
pub const SEED: &str = "/shop/seed";
pub const WORKER: &str = "/shop/worker";
const MIGRATE: &str = "/shop/migrate";

/// Returns a service with a health check, as the translation of a Compose file writes it.
pub fn service(name: &str, command: &str) -> Value {
    let settings = json!({
        "lifecycle": "compose", "mayComplete": true, "stopFirst": 1,
        "healthcheck": {"command": {"value": "true"}},
        "maxFailures": 3, "progressDeadline": 20,
    });
    json!({"id": name, "cmd": command, "portDefinitions": [], "mezzo": settings})
}

/// Returns a service that exits with 0 after two seconds, without ever being healthy.
pub fn seed(version: usize) -> Value {
    let mut app = service(SEED, "exit");
    app["env"] = json!({"VERSION": version.to_string()});
    app
}

pub fn database(command: &str) -> Value {
    let mut app = service(DB, command);
    app["mezzo"]["volumes"] = json!([{"name": "data", "path": "data", "size": 10}]);
    app
}

pub fn with(mut app: Value, field: &str, value: Value) -> Value {
    app[field] = value;
    app
}

pub fn after_start_of(mut app: Value, dependency: &str) -> Value {
    app["mezzo"]["awaitOnlyStart"] = json!([dependency]);
    with(app, "dependencies", json!([dependency]))
}

fn routed(command: &str) -> Value {
    let mut app = service("/shop/web", command);
    app["mezzo"]["routes"] = json!(["shop"]);
    with(app, "portDefinitions", json!([{}]))
}

pub fn status(world: &World, app: &str) -> AppStatus {
    world.scheduler.status(world.now(), &id(app), |_| true).unwrap()
}

fn backends(world: &World, app: &str) -> Vec<String> {
    world.scheduler.backends(&id(app)).map(|backend| backend.task_id().to_string()).collect()
}

/// Applies a file, and returns the number of tasks that this launches.
fn launches_of(world: &mut World, apps: &[Value]) -> usize {
    let before = world.checker.launches();
    release(world, apps);
    world.checker.launches() - before
}

fn image_check() -> ImageHealthCheck {
    ImageHealthCheck {
        test: vec!["CMD-SHELL".to_owned(), "ready".to_owned()],
        interval_ns: 7_000_000_000,
        timeout_ns: 1_500_000_000,
        start_period_ns: 1,
        start_interval_ns: 1,
        retries: 2,
    }
}

/// Returns the records of a completed service whose check comes from its image.
pub fn records() -> Records {
    let check = json!({
        "command": {"value": "true", "shell": false}, "intervalSeconds": 1, "timeoutSeconds": 1,
        "startPeriodSeconds": 1, "startIntervalSeconds": 1, "retries": 1, "disabled": true,
    });
    let mut app = after_start_of(with_image(seed(1), "seed"), DB);
    app["mezzo"]["healthcheck"] = check;
    app["mezzo"]["overlapWriters"] = json!(true);
    app["mezzo"]["imageVolumes"] = json!({});

    let mut world = World::new(1);
    let test = vec!["CMD".to_owned(), "ready".to_owned()];
    world.registry.health_check = Some(ImageHealthCheck { test, ..image_check() });
    release(&mut world, &[database("v1"), app]);
    world.records.retain(|key, _| key.contains("seed"));
    world.records
}

#[test]
fn unhealthy_release_fails_the_wait_but_keeps_running_and_may_still_succeed() {
    let shop =
        |db, worker| [service(DB, db), with(service(WORKER, worker), "dependencies", json!([DB]))];
    let mut world = after(&[&shop("v1", "v1")]);
    let query = world.apply(&shop("sick", "v2")).unwrap();
    world.run(10.0);
    let task = world.ids(DB);

    assert_eq!(world.wait(&query), DeploymentState::Failed);
    world.fail_over();
    world.run(600.0);
    assert_eq!((world.ids(DB), world.commands(DB)), (task.clone(), vec!["sick".to_owned()]));
    assert!(status(&world, DB).down && world.explain(DB).contains("unhealthy"));
    assert_eq!(world.commands(WORKER), ["v1"]);

    world.probe(&task[0], true);
    world.run(30.0);
    assert_eq!((world.ids(DB), world.commands(WORKER)), (task, vec!["v2".to_owned()]));
    assert_eq!(world.scheduler.journal().open_problems().count(), 0);
}

#[test]
fn crashing_release_still_returns() {
    let world = after(&[&[service(WORKER, "v1")], &[service(WORKER, "crash")]]);
    assert_eq!(world.commands(WORKER), ["v1"]);
}

#[test]
fn traffic_reaches_unhealthy_instances_only_while_no_instance_is_healthy() {
    let mut world = after(&[&[with(service(DB, "sick"), "instances", json!(2))]]);
    let tasks = world.ids(DB);
    let listed = |world: &World| world.scheduler.dns_records(&id(DB)).unwrap().task_ids.len();
    assert_eq!((backends(&world, DB), listed(&world)), (tasks.clone(), 2));

    world.probe(&tasks[1], true);
    world.run(1.0);
    assert_eq!((backends(&world, DB), listed(&world)), (tasks[1..].to_vec(), 1));

    world.put(&[app("/marathon", 1, json!({"cmd": "sick"}))]);
    world.run(5.0);
    assert!(backends(&world, "/marathon").is_empty());
}

#[test]
fn image_completes_the_check_and_scaling_needs_no_registry() {
    let mut app = with_image(service(DB, "v1"), "db");
    app["mezzo"]["healthcheck"] = json!({"intervalSeconds": 3});
    app["mezzo"]["imageVolumes"] = json!({});
    let mut world = World::new(1);
    world.registry.health_check = Some(image_check());
    release(&mut world, &[app.clone()]);

    let stored = status(&world, DB).app;
    let check = &stored.health_checks[0];
    assert_eq!(check.command.as_ref().unwrap().value, "ready");
    assert_eq!((check.interval_seconds, check.timeout_seconds), (3, 2));
    assert_eq!(check.max_consecutive_failures, 0);
    assert_eq!(launches_of(&mut world, &[app]), 0);

    world.registry.is_down = true;
    world.update(DB, json!({"instances": 2}));
    assert_eq!(status(&world, DB).app.config_version(), stored.config_version());
}

#[test]
fn routed_port_must_open_if_nothing_else_is_checked() {
    let mut app = routed("v1");
    app["mezzo"]["healthcheck"] = json!({});
    let mut world = after(&[&[app]]);
    assert!(world.explain("/shop/web").contains("accepts no connections on its port"));

    let task = world.ids("/shop/web").remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().status.ready = Some(true);
    world.cluster.report(&task, TaskState::TaskRunning);
    world.run(1.0);
    assert_eq!(status(&world, "/shop/web").ready, 1);
}

#[test]
fn completed_service_is_deployed_and_stays_completed() {
    let shop = |version, worker| [seed(version), after_start_of(service(WORKER, worker), SEED)];
    let mut world = after(&[&shop(1, "v1")]);
    let query = world.apply(&shop(2, "v2")).unwrap();
    assert_eq!(world.wait(&query), DeploymentState::Succeeded);
    assert_eq!(world.commands(WORKER), ["v2"]);

    world.fail_over();
    world.restore(&world.records.clone());
    let launches = world.checker.launches();
    world.run(600.0);
    release(&mut world, &shop(2, "v2"));
    assert_eq!((world.checker.launches(), world.held()), (launches, Vec::new()));

    let AppStatus { target, completed, down, waiting, .. } = status(&world, SEED);
    assert_eq!((target, completed, down, waiting), (0, 1, false, None));
    assert!(world.explain(SEED).starts_with("completed"));
    assert_eq!(world.scheduler.journal().open_problems().count(), 0);
}

#[test]
fn exit_of_a_routed_service_is_a_failure_that_names_the_route() {
    let mut world = World::new(1);
    world.cluster.add_ports();
    world.put(&[routed("exit")]);
    world.run(5.0);

    let message = status(&world, "/shop/web").last_failure.unwrap().message;
    assert!(message.ends_with("must keep running, because it has a route"), "{message}");
}

#[test]
fn completed_service_runs_again_on_request() {
    let mut world = after(&[&[seed(1)]]);
    world.change(Change::Restart(vec![id(SEED)]));
    world.run(30.0);
    assert_eq!(world.checker.launches(), 2);

    world.update(SEED, json!({"instances": 2}));
    assert_eq!((world.checker.launches(), status(&world, SEED).completed), (3, 2));

    let mut server = seed(1);
    server["mezzo"]["mayComplete"] = json!(false);
    assert!(launches_of(&mut world, &[server]) > 2);
}

#[test]
fn exit_on_a_machine_that_shuts_down_is_neither_a_completion_nor_a_failure() {
    for state in [TaskState::TaskFinished, TaskState::TaskFailed] {
        let mut app = service(WORKER, "v1");
        app["mezzo"]["restart"] = json!({"attempts": 0});
        let mut world = after(&[&[app]]);

        let (task, agent) = world.tasks(WORKER, |task| (task.id, task.agent)).remove(0);
        world.cluster.set_shutting_down(agent, true);
        world.cluster.report(&task, state);
        world.run(30.0);
        assert!(!status(&world, WORKER).gave_up);
        assert_eq!(world.commands(WORKER), ["v1"]);
    }
}

#[test]
fn container_that_vanishes_without_an_exit_uses_up_no_restart() {
    let mut app = service(WORKER, "v1");
    app["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = after(&[&[app]]);

    let task = world.tasks(WORKER, |task| task.id).remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().status.set_reason(Reason::ExecutorTerminated);
    world.cluster.report(&task, TaskState::TaskFailed);
    world.run(30.0);

    assert!(!status(&world, WORKER).gave_up);
    assert_eq!(world.commands(WORKER), ["v1"]);
}

#[test]
fn failed_download_uses_up_no_restart() {
    let mut app = with_image(service(WORKER, "v1"), "worker");
    app["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = after(&[&[app]]);

    world.registry.is_down = true;
    world.cluster.rejoin(0);
    world.cluster.rejoin(1);
    world.run(10.0);
    assert!(status(&world, WORKER).down);

    world.registry.is_down = false;
    world.run(30.0);
    assert_eq!(world.commands(WORKER), ["v1"]);
}

#[test]
fn failed_release_returns_without_repeating_a_completion() {
    let mut world = after(&[&[seed(1)]]);
    assert_eq!(launches_of(&mut world, &[with(seed(2), "cmd", json!("crash"))]), 3);
    let seed_status = status(&world, SEED);
    assert_eq!((seed_status.app.cmd.as_deref(), seed_status.completed), (Some("exit"), 1));

    let worker = |command| with(service(WORKER, command), "dependencies", json!([SEED]));
    release(&mut world, &[seed(1), worker("v1")]);
    release(&mut world, &[seed(3), worker("crash")]);
    assert!(releases(&world)[0].stayed.contains_key(&id(SEED)));
}

#[test]
fn service_without_restarts_waits_for_the_next_file_after_a_failure() {
    let mut app = service(WORKER, "v1");
    app["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = after(&[&[app.clone()]]);

    for (state, tasks) in [(TaskState::TaskGone, 1), (TaskState::TaskFailed, 0)] {
        world.cluster.report(&world.ids(WORKER)[0], state);
        world.run(60.0);
        assert_eq!(world.ids(WORKER).len(), tasks);
    }
    assert!(status(&world, WORKER).down);
    assert_eq!(launches_of(&mut world, &[app]), 1);
}

#[test]
fn next_file_repeats_completions_whose_dependency_or_volume_has_changed() {
    let shop = |db| {
        let mut job = with(migration("exit", 1), "dependencies", json!([DB]));
        job["mezzo"]["lifecycle"] = json!("compose");
        [database(db), job, with(seed(1), "dependencies", json!([MIGRATE]))]
    };
    let mut world = after(&[&shop("v1")]);
    world.request(Change::Restart(vec![id(DB)]), by_ann(Source::Command), false).unwrap();
    world.run(30.0);
    world.update(DB, json!({"mem": 256}));
    assert_eq!(launches_of(&mut world, &shop("v1")), 0);
    assert_eq!(launches_of(&mut world, &shop("v2")), 3);

    world.checker.killed.push("shop_db".to_owned());
    world.execute(Command::Replace { app: id(DB), index: 0 }).unwrap();
    world.run(40.0);
    world.fail_over();
    assert_eq!(launches_of(&mut world, &shop("v2")), 2);
    assert_eq!(launches_of(&mut world, &shop("v2")), 0);
    assert_eq!(world.scheduler.runs(&id(MIGRATE)).len(), 3);
}

#[test]
fn dependent_starts_before_a_dependency_is_healthy_and_is_not_blamed_meanwhile() {
    let mut db = service(DB, "sick");
    db["mezzo"]["progressDeadline"] = json!(600);
    let mut world = World::new(1);
    let query = world.apply(&[db, after_start_of(service(WORKER, "v1"), DB)]).unwrap();

    for _ in 0..5 {
        world.run(5.0);
        world.cluster.report(&world.ids(WORKER)[0], TaskState::TaskFailed);
    }
    world.run(5.0);
    world.probe(&world.ids(DB)[0], true);
    assert_eq!(world.wait(&query), DeploymentState::Succeeded);
}

#[test]
fn update_stops_one_instance_first_unless_the_service_has_a_route() {
    let worker: fn(&str) -> Value = |command| service(WORKER, command);
    for (define, peak, lowest) in [(worker, 3, 2), (routed, 6, 3)] {
        let app = |command| with(define(command), "instances", json!(3));
        let mut world = after(&[&[app("v1")]]);
        let name = app("v1")["id"].as_str().unwrap().to_owned();
        world.apply(&[app("v2")]).unwrap();

        let end_ms = world.cluster.now_ms + 60_000;
        let mut counts = BTreeSet::new();
        while world.step(end_ms) {
            counts.insert(backends(&world, &name).len());
        }
        assert_eq!((world.peak_tasks, counts.first()), (peak, Some(&lowest)), "{name}");
        assert_eq!(world.commands(&name), ["v2"; 3]);
    }
}

#[test]
fn routed_writer_starts_first_only_on_request() {
    for (starts_first, peak) in [(false, 1), (true, 2)] {
        let web = |command| {
            let mut app = routed(command);
            app["mezzo"]["volumes"] = database(command)["mezzo"]["volumes"].clone();
            app["mezzo"]["stopFirst"] = Value::Null;
            app["mezzo"]["overlapWriters"] = json!(starts_first);
            app
        };
        let world = after(&[&[web("v1")], &[web("v2")]]);
        assert_eq!((world.peak_tasks, world.commands("/shop/web")), (peak, vec!["v2".to_owned()]));
    }
}

#[test]
fn failed_release_with_a_new_route_repeats_no_completion() {
    let mut world = after(&[&[with(seed(1), "id", json!("/shop/web"))]]);
    assert_eq!(launches_of(&mut world, &[routed("crash")]), 3);
    assert_eq!(status(&world, "/shop/web").completed, 1);
}

#[test]
fn status_reports_a_crash_loop_while_the_instance_is_up() {
    let mut world = after(&[&[service(WORKER, "v1")]]);
    for _ in 0..4 {
        world.cluster.report(&world.ids(WORKER)[0], TaskState::TaskFailed);
        world.run(5.0);
    }
    assert!(status(&world, WORKER).crash_warning.is_some());
    assert!(world.explain(WORKER).contains("ready; the app keeps crashing, with 4 failures"));

    world.run(600.0);
    assert_eq!(status(&world, WORKER).crash_warning, None);
}

#[test]
fn only_instance_that_stops_first_gets_no_spare() {
    let mut world = after(&[&[service(WORKER, "v1")]]);
    let agent = world.tasks(WORKER, |task| task.agent)[0];
    world.cluster.unconfirm(agent);
    world.cluster.suspect(agent, true);
    world.run(60.0);
    assert_eq!(world.checker.launches(), 1);
}

#[test]
fn plain_app_completes_despite_its_default_port() {
    let world = after(&[&[json!({"id": SEED, "cmd": "exit", "mezzo": {"mayComplete": true}})]]);
    assert_eq!((world.checker.launches(), status(&world, SEED).completed), (1, 1));
}
