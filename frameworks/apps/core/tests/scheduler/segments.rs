//! The segments of tasks, as their agents would enforce them.
//!
//! - `stay-connected`: while each definition of two apps has shared a segment, all their tasks
//!   admit each other.
//! - `stay-apart`: after a successful release, apps without a common segment deny each other.

use mezzo_apps_core::{Change, Config, Error, Source};
use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::project::Outcome;
use mezzo_instances::has_ended;
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_tests_scripted_master::Task;
use serde_json::{Value, json};

use crate::cluster::ROLE;
use crate::projects::{database, file, release, releases, service};
use crate::simulation::{AGENTS, chosen_seed, end_faults, fault, pick};
use crate::world::{Records, World, app, by_ann, id};

const SEEDS: u64 = 8;
const ACTIONS: usize = 12;

fn settings() -> NetworkSettings {
    NetworkSettings { stable_range: "10.207.0.0/16".to_owned(), ..NetworkSettings::default() }
}

/// A new leader has no settings until its shell passes them in.
fn enable(world: &mut World) {
    world.scheduler.set_cluster_network(Some(settings()));
}

fn after(files: &[&[Value]]) -> World {
    let mut world = World::new(2);
    enable(&mut world);
    for apps in files {
        release(&mut world, apps);
    }
    world
}

fn with_segments(mut app: Value, segments: &[&str]) -> Value {
    app["networks"] = json!([{"mode": "container"}]);
    app["mezzo"]["segments"] = json!(segments);
    app
}

fn member(name: &str, command: &str, segments: &[&str]) -> Value {
    with_segments(service(name, command, &[]), segments)
}

fn admits(server: &Task, client: &Task) -> bool {
    let Some(allowed) = &server.networks[0].allow_from else { return true };
    let segments = &client.networks[0].segments;
    segments.is_empty() || segments.iter().any(|segment| allowed.segments.contains(segment))
}

/// Returns the tasks of an app, without those that the scheduler has given up.
fn tasks_of<'a>(world: &'a World, name: &str) -> Vec<&'a Task> {
    let instances = world.scheduler.instances(&id(&format!("/shop/{name}")));
    let live = instances.filter(|instance| !has_ended(instance.task.state));
    live.filter_map(|instance| world.cluster.tasks.get(instance.task_id().as_str())).collect()
}

fn share_segment(world: &World, names: [&str; 2]) -> bool {
    let apps = names.map(|name| world.scheduler.catalog().app(&id(&format!("/shop/{name}"))));
    matches!(apps, [Some(first), Some(second)] if first.shares_segment_with(second))
}

#[track_caller]
fn assert_connected(world: &World, [first, second]: [&str; 2], expected: bool) {
    let rule = if expected { "stay-connected" } else { "stay-apart" };
    for one in tasks_of(world, first) {
        for other in tasks_of(world, second) {
            let found = [admits(one, other), admits(other, one)];
            assert_eq!(found, [expected; 2], "{rule}: {:?} and {:?}", one.networks, other.networks);
        }
    }
}

/// Returns the records of a task that was resized.
pub fn records() -> Records {
    let mut web = member("resized", "v1", &["back"]);
    web["mezzo"]["resizeInPlace"] = json!(true);
    web["mezzo"]["internal"] = json!(true);
    web["mezzo"]["segmentNames"] = json!({"back": ["www"]});
    web["mezzo"]["links"] = json!({"www": "."});
    let mut world = after(&[&[web]]);
    world.update("/shop/resized", json!({"mem": 300}));

    world.records.retain(|key, _| key.contains("resized"));
    world.records
}

#[test]
fn name_within_segment_lasts_as_long_as_its_instances() {
    let named = |name: &str| {
        let mut web = member("web", "v1", &["back"]);
        web["mezzo"]["segmentNames"] = json!({"back": [name]});
        web
    };
    let names = |world: &World| {
        let mut records = world.scheduler.dns_records(&id("/shop/web")).unwrap().cluster_names;
        Vec::from_iter(records.remove(0).segment_names.into_iter().map(|entry| entry.name))
    };
    let mut world = after(&[&[named("old")]]);
    assert_eq!(names(&world), ["old"]);

    world.put(&[named("new")]);
    assert_eq!(names(&world), ["new", "old"]);
    world.run(120.0);
    assert_eq!(names(&world), ["new"]);

    for (instances, expected) in [(1, &["web-1", "web-{number}"][..]), (2, &["web-{number}"])] {
        let mut web = named("web-{number}");
        web["instances"] = json!(instances);
        assert_eq!(names(&after(&[&[web]])), expected);
    }
}

#[test]
fn releases_that_change_segments_keep_their_apps_connected() {
    for seed in chosen_seed().map_or(0..SEEDS, |seed| seed..seed + 1) {
        println!("seed {seed}");
        simulate(seed);
    }
}

fn simulate(seed: u64) {
    let mut world = World::with(AGENTS, seed, Config::default());
    world.is_traced = chosen_seed().is_some();
    enable(&mut world);
    let first = draw_file(&mut world, &["first"]);
    release(&mut world, &first);

    let mut connected = vec![["web", "proxy"], ["web", "db"], ["web", "web"], ["db", "db"]];
    for _ in 0..ACTIONS {
        if world.below(3) == 0 {
            fault(&mut world);
        }

        let apps = draw_file(&mut world, &["v1", "v1", "v2", "crash", "hang"]);
        let change = match world.below(4) {
            0 => Change::RollBackProject { id: id("/shop"), release: None, with_data: false },
            _ => file(&world, &apps),
        };
        enable(&mut world);
        _ = world.request(change, by_ann(Source::File), true);

        for _ in 0..pick(&mut world, &[1, 4, 16, 60]) {
            world.run(0.5);
            connected.retain(|pair| share_segment(&world, *pair));
            for pair in &connected {
                assert_connected(&world, *pair, true);
            }
        }
    }

    end_faults(&mut world);
    world.run(30.0);
    enable(&mut world);
    let last = draw_file(&mut world, &["last"]);
    release(&mut world, &last);

    assert_eq!(releases(&world)[0].outcome, Outcome::Succeeded);
    for pair in [["web", "proxy"], ["web", "db"], ["proxy", "db"]] {
        assert_connected(&world, pair, share_segment(&world, pair));
    }
}

/// Each file connects `web` with `proxy` and with `db`.
fn draw_file(world: &mut World, commands: &[&str]) -> Vec<Value> {
    let front = pick(world, &["default", "front", "edge"]);
    let back = pick(world, &["default", "back", "data"]);
    let mut apps = Vec::new();
    for (name, segments) in [("proxy", vec![front]), ("web", vec![front, back]), ("db", vec![back])]
    {
        let mut app = member(name, pick(world, commands), &segments);
        app["instances"] = json!(1 + world.below(2));
        apps.push(app);
    }
    apps
}

#[test]
fn app_that_leaves_a_segment_loses_access_at_once() {
    let db = member("db", "v1", &["back"]);
    let world = after(&[
        &[db.clone(), member("proxy", "v1", &["front", "back"])],
        &[db, member("proxy", "v1", &["front"])],
    ]);
    assert_eq!(tasks_of(&world, "proxy").len(), 1);
    assert_connected(&world, ["proxy", "db"], false);
}

#[test]
fn peering_finds_a_task_that_was_resized() {
    let mut web = member("web", "v1", &["default"]);
    web["mezzo"]["resizeInPlace"] = json!(true);
    let mut world = after(&[&[web, member("db", "v1", &["default"])]]);
    let tasks = world.ids("/shop/web");
    world.update("/shop/web", json!({"mem": 300}));
    assert_eq!(world.ids("/shop/web"), tasks);

    world.fail_over();
    enable(&mut world);
    world.put(&[member("web", "hang", &["back"]), member("db", "v1", &["back"])]);
    world.run(10.0);
    assert_connected(&world, ["web", "db"], true);
}

#[test]
fn app_stays_if_its_return_would_cut_it_off_from_data() {
    let file = |command, web_command, segment| {
        [
            with_segments(database(command, &[]), &[segment]),
            with_segments(service("web", web_command, &["db"]), &[segment]),
            member("worker", command, &["jobs"]),
        ]
    };
    let world = after(&[&file("v1", "v1", "default"), &file("v2", "crash", "back")]);

    let history = releases(&world);
    let mut stays = history.iter().filter_map(|release| release.stayed.get(&id("/shop/web")));
    assert!(stays.any(|stay| stay.summary.contains("no network with /shop/db")), "{history:#?}");
    assert!(world.commands("/shop/web").contains(&"v1".to_owned()));
    assert_connected(&world, ["web", "db"], true);
}

#[test]
fn rollback_of_one_app_warns_that_it_leaves_its_neighbours() {
    let files = ["default", "back"].map(|name| ["db", "web"].map(|app| member(app, "v1", &[name])));
    let world = after(&[&files[0], &files[1]]);

    let plan = world.scheduler.plan(world.now(), Change::RollBackApp(id("/shop/web"), None));
    let effects = world.scheduler.effects(&plan.unwrap(), false).concat();
    assert!(effects.contains("/shop/web no longer shares a network with /shop/db"), "{effects}");
}

#[test]
fn plan_warns_of_gaps_in_the_isolation() {
    let mut db = member("db", "v1", &["vault"]);
    db["mezzo"]["internal"] = json!(true);
    let world = after(&[&[db]]);

    for (name, settings, warning) in [
        ("/staging/db", json!({}), "/staging/db shares a network with /shop/db"),
        ("/blog/web", json!({}), "/blog/web can reach the internet"),
        ("/shop/web", json!({"allowFrom": [ROLE]}), "/shop/web admits all tasks of its role"),
    ] {
        let new = with_segments(app(name, 0, json!({"mezzo": settings})), &["vault"]);
        let plan = world.scheduler.plan(world.now(), world.define(&[new])).unwrap();
        let effects = world.scheduler.effects(&plan, false).concat();
        assert!(effects.contains(warning), "{effects}");
    }
}

#[test]
fn plan_is_silent_about_namesakes_on_dockers_bridge() {
    let world = after(&[&[member("db", "v1", &["bridge"])]]);
    let copy = with_segments(app("/staging/db", 0, json!({"mezzo": {}})), &["bridge"]);

    let plan = world.scheduler.plan(world.now(), world.define(&[copy])).unwrap();
    let effects = world.scheduler.effects(&plan, false).concat();
    assert!(!effects.contains("shares a network"), "{effects}");
}

#[test]
fn one_off_job_has_the_segments_of_its_app() {
    let mut world = after(&[&[member("db", "v1", &["back"]), member("proxy", "v1", &["front"])]]);
    let command = RunCommand { command: vec!["check".to_owned()], ..RunCommand::default() };
    world.change(Change::Run(id("/shop/db"), command));
    world.run(0.5);

    let jobs = world.cluster.live_tasks().filter(|task| task.app.contains("-run-"));
    assert_eq!(Vec::from_iter(jobs.map(|task| task.networks[0].segments[0].as_str())), ["back"]);
}

#[test]
fn first_segments_need_force_only_if_a_client_loses_access() {
    let isolated = [member("db", "v1", &["shop_default"])];
    let neighbour = |role: &str, segments| {
        with_segments(app("/blog/web", 0, json!({"role": role, "mezzo": {}})), segments)
    };

    for (other, expected) in [
        (neighbour(ROLE, &[]), None),
        (neighbour(ROLE, &["shop_default"]), None),
        (neighbour(ROLE, &["blog_default"]), Some("lose access: the project /blog")),
        (neighbour(ROLE, &["blog_default"]), Some("no longer reach the project /blog")),
        (neighbour("blog", &[]), Some("lose access: roles that you may not view")),
    ] {
        let mut world = after(&[&[member("db", "v1", &[])]]);
        world.put(&[other]);

        let outcome = world.apply(&isolated);
        let Some(expected) = expected else {
            outcome.unwrap();
            continue;
        };
        let Err(error @ Error::Unconfirmed(_)) = outcome else { panic!("{outcome:?}") };
        assert!(error.to_string().contains(expected), "{error}");

        release(&mut world, &isolated);
        world.apply(&[member("db", "v2", &["shop_default"])]).unwrap();
    }
}
