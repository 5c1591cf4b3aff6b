//! Numbered releases, and their return as a whole.

use mezzo_apps_core::{Change, Command, Error, Request, Source};
use mezzo_apps_model::api::DeploymentState;
use mezzo_apps_model::project::Outcome::{
    self, Failed, PartlyReturned, Replaced, Returned, Running, Succeeded,
};
use mezzo_apps_model::project::{Release, ReleaseId};
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::operations::{self, DB, writer};
use crate::world::{World, app, by_ann, id, with_volume};

/// Returns an app of the project `/shop`.
pub fn service(name: &str, command: &str, dependencies: &[&str]) -> Value {
    let dependencies = Vec::from_iter(dependencies.iter().map(|name| format!("/shop/{name}")));
    let settings = json!({"maxFailures": 3, "progressDeadline": 20});
    app(
        &format!("/shop/{name}"),
        1,
        json!({"cmd": command, "dependencies": dependencies, "mezzo": settings}),
    )
}

pub fn database(command: &str, dependencies: &[&str]) -> Value {
    let mut app = service("db", command, dependencies);
    app["container"] = with_volume(10);
    app
}

pub fn migration(command: &str, schema: usize) -> Value {
    let settings = json!({"job": {"runOnDeploy": true}});
    json!({"id": "/shop/migrate", "cmd": command, "env": {"SCHEMA": schema.to_string()}, "mezzo": settings})
}

pub fn site(name: &str, command: &str) -> Value {
    let mut app = service(name, command, &[]);
    app["portDefinitions"] = json!([{}]);
    app["mezzo"]["routes"] = json!(["shop"]);
    app
}

/// Returns the change of `mezzo app apply --prune`.
pub fn file(world: &World, apps: &[Value]) -> Change {
    let Change::Define(mut definitions) = world.define(apps) else { unreachable!() };
    let stored = world.scheduler.catalog().apps(&id("/shop")).filter(|app| app.one_off().is_none());
    definitions.removed = stored.map(|app| app.id.clone()).collect();
    definitions.removed.retain(|id| definitions.apps.iter().all(|app| app.id != *id));
    Change::Define(definitions)
}

/// Applies one file after the other.
pub fn after(files: &[&[Value]]) -> World {
    let mut world = World::new(2);
    world.cluster.add_ports();
    for apps in files {
        release(&mut world, apps);
    }
    world
}

pub fn release(world: &mut World, apps: &[Value]) {
    world.request(file(world, apps), by_ann(Source::File), true).unwrap();
    world.run(60.0);
}

pub fn roll_back(world: &mut World, release: Option<u64>, with_data: bool) -> Result<(), Error> {
    let change = Change::RollBackProject { id: id("/shop"), release, with_data };
    world.request(change, by_ann(Source::Command), false)?;
    world.run(60.0);
    Ok(())
}

pub fn releases(world: &World) -> Vec<Release> {
    world.scheduler.project(&id("/shop")).releases
}

fn outcomes(world: &World) -> Vec<Outcome> {
    releases(world).iter().rev().map(|release| release.outcome).collect()
}

/// Returns a text such as `web=v1 worker=v2`.
fn running(world: &World) -> String {
    let tasks = world.cluster.live_tasks().map(|task| format!("{}={}", task.app, task.command));
    Vec::from_iter(tasks).join(" ").replace("/shop/", "")
}

fn stay(world: &World, app: &str) -> String {
    let status = world.scheduler.status(world.now(), &id(app), |_| true).unwrap();
    status.stayed.map(|stay| stay.summary).unwrap_or_default()
}

fn serves(world: &World, app: &str) -> bool {
    world.scheduler.catalog().published_routes(&id(app)).next().is_some()
}

fn pair(web: &str, worker: &str) -> [Value; 2] {
    [service("web", web, &[]), service("worker", worker, &[])]
}

#[test]
fn project_names_the_release_that_a_rollback_takes_after_an_automatic_return() {
    let mut world = after(&[&pair("v1", "v1"), &pair("v2", "v2"), &pair("crash", "v3")]);
    let project = world.scheduler.project(&id("/shop"));
    assert_eq!((project.releases[0].returns_to, project.rollback_target), (Some(2), Some(1)));

    roll_back(&mut world, None, false).unwrap();

    let project = world.scheduler.project(&id("/shop"));
    assert_eq!((project.releases[0].returns_to, project.rollback_target), (Some(1), None));
}

#[test]
fn failed_release_returns_as_a_whole_and_keeps_its_migration() {
    let shop = |schema, web, worker| {
        [
            migration("exit", schema),
            service("web", web, &["migrate"]),
            service("worker", worker, &["migrate"]),
        ]
    };
    let mut world = after(&[&shop(1, "v1", "v1"), &shop(2, "crash", "v2")]);
    world.fail_over();
    assert_eq!(running(&world), "web=v1 worker=v1");
    assert_eq!(outcomes(&world), [Succeeded, Returned, Succeeded]);
    assert!(stay(&world, "/shop/migrate").contains("must not be repeated"));

    let failed = &releases(&world)[1];
    assert_eq!((failed.author.as_deref(), failed.returned_by), (Some("ann"), Some(3)));
    assert!(failed.failed_task.as_ref().unwrap().starts_with("shop_web"));

    release(&mut world, &shop(2, "v2", "v2"));
    assert_eq!(running(&world), "web=v2 worker=v2");
    assert_eq!(world.scheduler.runs(&id("/shop/migrate")).len(), 2);
    assert_eq!(stay(&world, "/shop/migrate"), "");
}

#[test]
fn failed_migration_returns_without_a_run() {
    let shop = |job, web| [migration(job, 1), service("web", web, &["migrate"])];
    let world = after(&[&shop("exit", "v1"), &shop("crash", "v2")]);
    assert_eq!(running(&world), "web=v1");
    assert_eq!(outcomes(&world), [Succeeded, Returned, Succeeded]);
    assert!(releases(&world)[0].warnings[0].contains("may be half done"));
    assert_eq!(world.scheduler.runs(&id("/shop/migrate")).len(), 2);
}

#[test]
fn return_lets_a_running_migration_finish() {
    let world = after(&[
        &[service("web", "v1", &[])],
        &[service("web", "crash", &[]), migration("long", 1)],
    ]);
    assert_eq!(running(&world), "migrate=long web=v1");
}

#[test]
fn app_with_data_stays_with_its_dependency_until_a_user_decides() {
    let shop = |code, web| {
        [service("auth", code, &[]), database(code, &["auth"]), service("web", web, &["db"])]
    };
    let mut world = after(&[&shop("v1", "v1"), &shop("v2", "crash")]);
    let volumes = world.volumes("/shop/db");
    assert_eq!(running(&world), "auth=v2 db=v2 web=v1");
    assert_eq!(outcomes(&world), [Succeeded, PartlyReturned, Succeeded]);
    assert!(stay(&world, "/shop/db").contains("rollback /shop --to 1 --with-data"));
    assert!(stay(&world, "/shop/auth").contains("/shop/db depends on it"));

    roll_back(&mut world, None, true).unwrap();
    assert_eq!(running(&world), "auth=v1 db=v1 web=v1");
    assert_eq!((world.volumes("/shop/db"), stay(&world, "/shop/db")), (volumes, String::new()));
}

#[test]
fn dependents_return_first() {
    let shop = |code| [service("api", code, &[]), service("web", code, &["api"])];
    let mut world = after(&[&shop("v1"), &shop("v2")]);
    let change = Change::RollBackProject { id: id("/shop"), release: None, with_data: false };
    world.request(change, by_ann(Source::Command), false).unwrap();

    let end_ms = world.cluster.now_ms + 30_000;
    while world.step(end_ms) {
        assert!(!(running(&world).contains("api=v1") && running(&world).contains("web=v2")));
    }
    assert_eq!(running(&world), "api=v1 web=v1");
}

#[test]
fn added_apps_leave_unless_the_release_is_the_first() {
    let world = after(&[&[service("old", "v1", &[])], &pair("crash", "v2")]);
    assert_eq!(running(&world), "old=v1");
    assert_eq!(world.scheduler.catalog().apps(&id("/shop")).count(), 1);

    let world = after(&[&pair("hang", "v1")]);
    assert_eq!((&*running(&world), outcomes(&world)), ("web=hang worker=v1", vec![Failed]));
}

#[test]
fn pruned_app_keeps_its_route_until_the_release_has_succeeded() {
    let mut world = after(&[&[site("web", "v1")]]);
    world.request(file(&world, &[site("next", "hang")]), by_ann(Source::File), false).unwrap();
    for seconds in [5.0, 60.0] {
        world.fail_over();
        world.run(seconds);
        assert!(serves(&world, "/shop/web") && !serves(&world, "/shop/next"));
    }
    assert_eq!(running(&world), "web=v1");

    release(&mut world, &[site("next", "v2")]);
    assert!(serves(&world, "/shop/next") && running(&world) == "next=v2");
    roll_back(&mut world, None, false).unwrap();
    assert!(serves(&world, "/shop/web") && running(&world) == "web=v1");
}

#[test]
fn rejects_release_that_needs_the_port_of_a_pruned_app() {
    let fixed =
        |name| [app(name, 1, json!({"portDefinitions": [{"port": 31080}], "requirePorts": true}))];
    let world = after(&[&fixed("/shop/web")]);
    let error = world.plan(file(&world, &fixed("/shop/next")), by_ann(Source::File)).unwrap_err();
    assert!(error.to_string().contains("needs the host port 31080"), "{error}");
}

#[test]
fn equal_file_joins_a_running_release_and_another_file_needs_force() {
    let mut world = after(&[&pair("v1", "v1")]);
    let first = world.apply(&pair("hang", "v2")).unwrap();
    world.run(5.0);
    world.apply(&pair("hang", "v2")).unwrap();
    assert_eq!(outcomes(&world), [Succeeded, Running]);

    let error = world.apply(&pair("hang", "v3")).unwrap_err().to_string();
    assert!(error.starts_with("release 2 of /shop, by ann, is still running"), "{error}");

    release(&mut world, &pair("crash", "v2"));
    assert_eq!(running(&world), "web=v1 worker=v1");
    assert_eq!(outcomes(&world), [Succeeded, Replaced, Returned, Succeeded]);
    assert_eq!(world.wait(&first), DeploymentState::Failed);
}

#[test]
fn wait_succeeds_if_the_next_release_begins_right_after_the_success() {
    for next in ["v3", "crash"] {
        let mut world = after(&[&pair("v1", "v1")]);
        let query = world.apply(&pair("v2", "v1")).unwrap();
        world.run(60.0);

        world.apply(&pair(next, next)).unwrap();
        assert_eq!(world.wait(&query), DeploymentState::Succeeded);
        world.run(60.0);
        world.fail_over();
        assert_eq!(world.wait(&query), DeploymentState::Succeeded);
    }
}

#[test]
fn success_of_one_release_excuses_no_app_of_another_release() {
    let mut world = after(&[&pair("v1", "v1")]);
    for app in pair("v2", "crash") {
        world.request(world.define(&[app]), by_ann(Source::Command), false).unwrap();
    }
    let mut query = world.apply(&pair("v2", "crash")).unwrap();
    query.release = Some(ReleaseId { project: id("/shop"), number: 2 });

    world.run(60.0);
    assert_eq!(running(&world), "web=v2 worker=v1");
    assert_eq!(world.wait(&query), DeploymentState::Failed);
}

#[test]
fn success_of_a_release_excuses_no_first_run_of_a_job() {
    let job = |command| json!({"id": "/shop/seed", "cmd": command, "mezzo": {"job": {}}});
    let mut world = after(&[&[service("web", "v1", &[])]]);
    let query = world.apply(&[service("web", "v2", &[]), job("crash")]).unwrap();
    world.run(60.0);

    world.apply(&[service("web", "v2", &[]), job("exit")]).unwrap();
    assert_eq!(world.wait(&query), DeploymentState::Failed);
}

#[test]
fn paused_release_stays_until_a_user_returns_it() {
    let mut world = after(&[&pair("v1", "v1")]);
    let request = Request { pauses_on_failure: true, ..by_ann(Source::File) };
    world.request(file(&world, &pair("hang", "v2")), request, false).unwrap();
    world.run(60.0);
    assert!(running(&world).contains("web=hang") && running(&world).contains("worker=v2"));
    let explanation = world.scheduler.explain(world.now(), &id("/shop/web"), |_| true).unwrap();
    assert!(explanation.summary.contains("`mezzo app rollback /shop`"));

    roll_back(&mut world, None, false).unwrap();
    assert_eq!(running(&world), "web=v1 worker=v1");
    assert_eq!(outcomes(&world), [Succeeded, Returned, Succeeded]);
}

#[test]
fn apps_of_a_request_to_v2_fail_alone() {
    let mut world = after(&[&pair("v1", "v1")]);
    world.put(&pair("crash", "v2"));
    world.run(60.0);
    assert_eq!(running(&world), "web=v1 worker=v2");

    let plan = world.plan(file(&world, &pair("v1", "v1")), by_ann(Source::File)).unwrap();
    let effects = world.scheduler.effects(&plan, false);
    assert_eq!(effects, ["the file overwrites the update of /shop/worker in release 2"]);
}

#[test]
fn rollbacks_walk_back_through_the_releases_that_worked() {
    let mut world = after(&[&pair("v1", "v1"), &pair("v1", "v2"), &pair("v3", "v3")]);
    world.config.versions_max = 2;
    world.fail_over();
    for _ in 0..12 {
        release(&mut world, &pair("crash", "v4"));
    }
    assert_eq!(releases(&world).len(), 23);
    assert!(matches!(roll_back(&mut world, Some(26), false), Err(Error::UnprovenRelease(_))));

    world.update("/shop/web", json!({"instances": 2}));
    for expected in ["web=v1 web=v1 worker=v2", "web=v1 web=v1 worker=v1"] {
        roll_back(&mut world, None, false).unwrap();
        assert_eq!(running(&world), expected);
    }
    assert!(matches!(roll_back(&mut world, None, false), Err(Error::NoEarlierRelease(_))));

    world.change(Change::RemoveGroup(id("/shop")));
    assert!(world.records.keys().all(|key| !key.starts_with("project:")));
}

#[test]
fn release_with_canaries_succeeds_with_their_promotion() {
    let mut world = after(&[&pair("v1", "v1")]);
    let mut web = service("web", "v2", &[]);
    web["mezzo"]["canary"] = json!(1);
    release(&mut world, &[web]);
    assert!(running(&world).contains("worker") && outcomes(&world)[1] == Running);

    world.execute(Command::Promote(id("/shop/web"))).unwrap();
    world.run(30.0);
    assert_eq!((&*running(&world), outcomes(&world)[1]), ("web=v2", Succeeded));
}

#[test]
fn new_secret_repeats_no_migration_and_the_old_version_stays_in_use() {
    let shop = |version, web| {
        [migration("exit", 1), service("web", web, &[]), service("worker", "v1", &[])].map(
            |mut app| {
                app["secrets"] = json!({"key": {"source": format!("key@{version}")}});
                app["env"] = json!({"KEY": {"secret": "key"}});
                app
            },
        )
    };
    let mut world = after(&[&shop(1, "v1")]);
    world.apply(&shop(2, "hang")).unwrap();
    world.run(10.0);
    assert_eq!(world.scheduler.runs(&id("/shop/migrate")).len(), 1);

    let uses = world.scheduler.secret_uses(ROLE);
    assert!(
        uses.iter()
            .any(|entry| (&entry.app, entry.version) == (&Some(id("/shop/worker")), Some(1)))
    );
}

fn command(world: &mut World, change: Change, seconds: f64) {
    world.request(change, by_ann(Source::Command), false).unwrap();
    world.run(seconds);
}

fn on_host(name: &str, code: &str) -> Value {
    let mut app = service(name, code, &[]);
    let volume = json!({"containerPath": "data", "hostPath": "/srv/db", "mode": "RW"});
    app["container"] = json!({"type": "MESOS", "volumes": [volume]});
    app
}

#[test]
fn prune_waits_for_an_unchanged_app_that_has_never_worked() {
    let mut world = after(&[&[service("old", "v1", &[])]]);
    world.apply(&[service("next", "hang", &[])]).unwrap();
    world.run(60.0);
    release(&mut world, &[service("next", "hang", &[])]);
    assert_eq!(world.commands("/shop/old"), ["v1"]);
}

#[test]
fn release_does_not_succeed_while_an_app_of_its_file_has_never_worked() {
    let world = after(&[&pair("hang", "v1"), &pair("hang", "v2")]);
    assert_ne!(releases(&world)[0].outcome, Succeeded);
}

#[test]
fn repeated_file_prunes_nothing_while_its_database_is_broken() {
    let first = [database("v1", &[]), service("old", "v1", &[]), service("web", "v1", &["db"])];
    let broken = [database("crash", &[]), service("web", "v2", &["db"])];
    let world = after(&[&first, &broken, &broken]);
    assert_eq!(world.commands("/shop/old"), ["v1"]);
    assert_eq!(world.commands("/shop/web"), ["v1"]);
}

#[test]
fn rollback_passes_a_restart() {
    let mut world = after(&[&pair("v1", "v1"), &pair("v2", "v2")]);
    command(&mut world, Change::Restart(vec![id("/shop")]), 60.0);
    roll_back(&mut world, None, false).unwrap();
    assert_eq!(world.commands("/shop/web"), ["v1"]);
}

#[test]
fn rejects_rollback_in_which_all_apps_stay() {
    let mut world = after(&[&[database("v1", &[])], &[database("v2", &[])]]);
    assert!(roll_back(&mut world, None, false).unwrap_err().to_string().contains("--with-data"));
}

#[test]
fn removed_app_does_not_come_back_on_the_volume_of_an_app_that_stays() {
    let web = || service("web", "v1", &[]);
    let mut world =
        after(&[&[web(), on_host("db", "v1")], &[web()], &[web(), on_host("pg", "v2")]]);
    _ = roll_back(&mut world, Some(1), false);
    assert_eq!(world.commands("/shop/pg"), ["v2"]);
    assert!(world.commands("/shop/db").is_empty());
}

#[test]
fn renamed_app_with_host_data_does_not_run_beside_its_former_self() {
    let twice = |name, code| {
        let mut app = on_host(name, code);
        app["instances"] = json!(2);
        [app]
    };
    let mut world = after(&[&twice("db", "v1")]);
    _ = world.request(file(&world, &twice("pg", "v2")), by_ann(Source::File), false);
    let end_ms = world.cluster.now_ms + 30_000;
    while world.step(end_ms) {
        assert!(world.ids("/shop/db").is_empty() || world.ids("/shop/pg").is_empty());
    }
}

#[test]
fn project_rollback_does_not_undo_the_rollback_of_an_app() {
    let mut world = after(&[&pair("v1", "v1"), &pair("v2", "v2")]);
    command(&mut world, Change::RollBackApp(id("/shop/web"), None), 60.0);
    roll_back(&mut world, None, false).unwrap();
    assert_eq!([world.commands("/shop/web"), world.commands("/shop/worker")], [["v1"], ["v1"]]);
}

#[test]
fn dependency_returns_although_its_dependent_cannot_start_before() {
    let shop = |code| [service("api", code, &[]), service("web", code, &["api"])];
    let mut world = after(&[&shop("v1"), &shop("v2")]);
    let change = Change::RollBackProject { id: id("/shop"), release: None, with_data: false };
    world.request(change, by_ann(Source::Command), false).unwrap();

    // The old web server does not become ready while the API is broken.
    let end_ms = world.cluster.now_ms + 300_000;
    while world.step(end_ms) {
        for task in world.cluster.tasks.values_mut() {
            if task.app == "/shop/web" && task.command == "v1" {
                task.next_step_ms = None;
            }
        }
    }
    assert_eq!(world.commands("/shop/api"), ["v1"]);
}

#[test]
fn rollback_does_not_restore_a_part_of_a_failed_release() {
    let shop = |web, worker| {
        [service("cache", "v1", &[]), service("web", web, &[]), service("worker", worker, &[])]
    };
    let mut world = after(&[&shop("v1", "v1")]);
    world.apply(&shop("hang", "v2")).unwrap();
    world.run(5.0);
    command(&mut world, Change::Restart(vec![id("/shop/cache")]), 60.0);
    _ = roll_back(&mut world, Some(3), false);
    assert_eq!(world.commands("/shop/worker"), ["v1"]);
}

#[test]
fn rollback_keeps_an_app_that_was_created_during_an_earlier_failed_release() {
    let mut world = after(&[&pair("v1", "v1")]);
    world.apply(&pair("hang", "v2")).unwrap();
    world.run(5.0);
    let create = world.define(&[service("cache", "v1", &[])]);
    command(&mut world, create, 60.0);
    world.apply(&pair("v3", "v3")).unwrap();
    world.run(60.0);

    roll_back(&mut world, None, false).unwrap();
    assert_eq!(running(&world), "cache=v1 web=v1 worker=v1");
}

#[test]
fn project_rollback_does_not_undo_the_rollback_of_an_app_after_a_restart() {
    let mut world = after(&[&pair("v1", "v1"), &pair("v2", "v2")]);
    command(&mut world, Change::Restart(vec![id("/shop/web")]), 60.0);
    command(&mut world, Change::RollBackApp(id("/shop/web"), None), 60.0);
    roll_back(&mut world, None, false).unwrap();
    assert_eq!(running(&world), "web=v1 worker=v1");
}

fn after_repeated_broken_database() -> World {
    let shop = |db, web| [database(db, &[]), service("web", web, &["db"])];
    after(&[&shop("v1", "v1"), &shop("crash", "v2"), &shop("crash", "v2")])
}

#[test]
fn rollback_with_data_returns_the_database_after_a_repeated_file() {
    let mut world = after_repeated_broken_database();
    roll_back(&mut world, None, true).unwrap();
    assert_eq!(running(&world), "db=v1 web=v1");
}

#[test]
fn repeated_file_keeps_the_reason_why_an_app_has_stayed() {
    assert!(stay(&after_repeated_broken_database(), "/shop/db").contains("--with-data"));
}

#[test]
fn release_fails_if_an_unchanged_app_of_its_file_has_failed() {
    let mut world = after(&[&pair("hang", "v1"), &pair("hang", "v2")]);
    world.run(1000.0);
    assert_eq!(outcomes(&world), [Failed, Failed]);
}

#[test]
fn volume_of_a_finished_migration_does_not_prevent_a_return() {
    let migrate = |schema| {
        let mut job = migration("exit", schema);
        job["container"] = on_host("web", "v1")["container"].clone();
        job
    };
    let mut moved = on_host("web", "crash");
    moved["container"]["volumes"] = json!([]);
    let world = after(&[
        &[migrate(1), on_host("web", "v1"), service("worker", "v1", &[])],
        &[migrate(2), moved, service("worker", "v2", &[])],
    ]);
    assert_eq!(running(&world), "web=v1 worker=v1");
}

#[test]
fn project_inside_another_project_stays_apart() {
    let mut world = after(&[&pair("v1", "v1")]);
    world.apply(&[service("blog/web", "v1", &[])]).unwrap();
    world.run(10.0);
    let tasks = world.ids("/shop/blog/web");
    command(&mut world, Change::Restart(vec![id("/shop")]), 60.0);
    assert_eq!(world.ids("/shop/blog/web"), tasks);

    world.change(Change::RemoveGroup(id("/shop/blog")));
    assert_eq!(outcomes(&world), [Succeeded; 2]);
}

#[test]
fn removed_app_does_not_return_to_data_that_a_removed_successor_has_used() {
    for (command, is_refused) in [("v2", true), ("v1", false)] {
        let web = service("web", "v1", &[]);
        let mut successor = writer("/shop/postgres", &["files"]);
        successor["cmd"] = json!(command);
        let mut world = operations::running(&[]);
        release(&mut world, &[web.clone(), writer(DB, &["files"])]);
        release(&mut world, &[web.clone(), successor]);
        release(&mut world, &[web]);

        let outcome = roll_back(&mut world, Some(1), false);

        assert_eq!(matches!(outcome, Err(Error::DataTakenOver { .. })), is_refused, "{outcome:?}");
        if is_refused {
            roll_back(&mut world, Some(1), true).unwrap();
        }
        assert_eq!(world.commands(DB), ["v1"]);
    }
}
