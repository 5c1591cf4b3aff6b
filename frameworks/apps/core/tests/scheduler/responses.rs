//! Releases that are judged by their responses.

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_core::{Change, Command, Input, Plan, Source};
use mezzo_apps_model::Timestamp;
use mezzo_apps_model::api::DeploymentState::{
    self, AwaitingPromotion, Failed, Paused, Running, Succeeded,
};
use mezzo_apps_model::routing::{Counts, Responses, Sample};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::routers::{BUGGY_PATH, Router, WEB};
use crate::world::{World, app, by_ann, id, with_volume};

/// Visitors of the route's own path, and of three other paths.
pub const CROWD: &[(u8, u64)] = &[(0, 2), (1, 5), (2, 5), (3, 5)];

/// Returns the definition of [`WEB`] with the defaults of `mezzo app`, plus `fields`.
pub fn site(instances: u32, fields: &Value) -> Value {
    let mut site = app(WEB, instances, fields.clone());
    site["portDefinitions"] = json!([{}]);

    let defaults =
        [("routes", json!(["shop"])), ("minHealthyTime", json!(10)), ("maxFailures", json!(3))];
    for (key, value) in defaults {
        if site["mezzo"][key].is_null() {
            site["mezzo"][key] = value;
        }
    }
    site
}

pub fn stop_first() -> Value {
    json!({"upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0}})
}

pub fn update(world: &mut World, mut fields: Value) -> Arc<Plan> {
    fields["id"] = json!(WEB);
    world.request(world.define(&[fields]), by_ann(Source::Command), true).unwrap()
}

fn serving(instances: u32, fields: &Value, router: &Router) -> World {
    let mut world = World::new(2);
    world.cluster.add_ports();
    world.put(&[site(instances, fields)]);
    world.run(5.0);
    router.connect(&mut world);
    world
}

/// Returns the outcome of an update to `command`, if the old release stops last and if it stops
/// first.
fn outcomes(command: &str, router: &Router) -> [DeploymentState; 2] {
    [json!({}), stop_first()].map(|fields| {
        let mut world = serving(1, &fields, router);
        let plan = update(&mut world, json!({"cmd": command}));
        router.clone().run(&mut world, 90.0);

        let state = world.state(&plan);
        assert_eq!(world.commands(WEB), [if state == Succeeded { command } else { "v1" }]);
        state
    })
}

/// Returns the milliseconds that a good release takes.
fn duration_ms(fields: &Value, mut router: Router, has_router: bool) -> u64 {
    let mut world = serving(2, fields, &router);
    if !has_router {
        world.traffic = None;
    }
    let start_ms = world.cluster.now_ms;

    let plan = update(&mut world, json!({"cmd": "v2"}));
    while world.state(&plan) == Running {
        router.run(&mut world, 0.1);
        assert!(world.cluster.now_ms < start_ms + 60_000, "{}", world.explain(WEB));
    }
    assert_eq!(world.state(&plan), Succeeded);
    world.cluster.now_ms - start_ms
}

#[test]
fn failing_release_rolls_back_with_numbers_before_an_old_instance_stops() {
    for (instances, healthy_time) in [(1, 0), (1, 10), (5, 0), (5, 10)] {
        let mut router = Router::with(CROWD);
        let fields = json!({"mezzo": {"minHealthyTime": healthy_time}});
        let mut world = serving(instances, &fields, &router);
        let before = world.ids(WEB);

        let plan = update(&mut world, json!({"cmd": "500"}));
        router.run(&mut world, 5.0);
        assert!(world.explain(WEB).ends_with("the update fails if that lasts"));
        router.run(&mut world, 15.0);

        let status = world.scheduler.deployment_status(plan.id).unwrap();
        let reason = "/shop/web: the new release answered 51 of 51 recent requests with errors such \
                      as 500, and the old release 0 of 51; if those errors are intended, set \
                      --check-responses=false";
        assert_eq!((status.state, status.reason.as_deref()), (Failed, Some(reason)));
        assert_eq!(world.ids(WEB), before);
    }
}

#[test]
fn release_that_fails_nearly_all_requests_rolls_back() {
    let api = Router { lacks_index: true, ..Router::with(&[(1, 5)]) };
    for (command, router) in [
        ("500", Router::default()),
        ("503", Router::default()),
        ("500", Router::with(&[(BUGGY_PATH, 100)])),
        ("mostly", Router::with(CROWD)),
        ("mostly", Router::with(&[(0, 20)])),
        ("index", Router::with(&CROWD[1..])),
        ("index", api),
        ("front", Router::with(&[(0, 9), (1, 1)])),
    ] {
        assert_eq!(outcomes(command, &router), [Failed; 2], "{command} {:?}", router.visitors);
    }
}

#[test]
fn light_traffic_also_shows_a_release_that_fails_every_visitor() {
    for (pause, lacks_index) in [(2, true), (2, false), (5, true), (5, false)] {
        let router =
            Router { pause_seconds: Some(pause), lacks_index, ..Router::with(&CROWD[1..]) };

        assert_eq!(outcomes("index", &router), [Failed; 2], "{pause} {lacks_index}");
        assert_eq!(outcomes("v2", &router), [Succeeded; 2], "{pause} {lacks_index}");
    }
}

#[test]
fn few_errors_a_warm_up_and_a_shared_fault_roll_nothing_back() {
    for visitors in [&[], CROWD] {
        let router = Router::with(visitors);
        for command in ["rarely", "warm"] {
            assert_eq!(outcomes(command, &router), [Succeeded; 2], "{command}");
        }
        assert_eq!(outcomes("v2", &Router { is_database_down: true, ..router }), [Succeeded; 2]);
    }
}

#[test]
fn database_that_fails_during_an_update_rolls_nothing_back() {
    for delay in [0.1, 1.0, 5.0] {
        let mut router = Router::with(CROWD);
        let mut world = serving(2, &json!({}), &router);
        let plan = update(&mut world, json!({"cmd": "v2"}));
        router.run(&mut world, delay);

        router.is_database_down = true;
        router.run(&mut world, 60.0);
        assert_eq!(world.state(&plan), Succeeded, "{delay}");
    }
}

#[test]
fn app_that_stops_first_is_judged_as_if_its_database_had_not_restarted() {
    let running = |command: &str| {
        let mut fields = stop_first();
        fields["cmd"] = json!(command);
        fields
    };
    let db = |command| {
        let mut db = app("/shop/db", 1, running(command));
        db["container"] = with_volume(10);
        db
    };

    // With `slow`, a health check shows the database's state. After 0.1 s, the old release has
    // answered.
    let cases = [("slow", 0.1, false), ("slow", 0.1, true), ("v2", 0.1, false), ("v2", 0.0, false)];
    for (database, outage_delay, depends) in cases {
        for (command, expected) in [("v2", Succeeded), ("500", Failed)] {
            let mut router = Router::with(CROWD);
            let mut world = serving(1, &stop_first(), &router);
            world.apply(&[site(1, &running("v1")), db("v1")]).unwrap();
            router.run(&mut world, 20.0);

            let mut web = site(1, &running(command));
            web["dependencies"] = if depends { json!(["/shop/db"]) } else { json!([]) };
            let change = world.define(&[web, db(database)]);
            let plan = world.request(change, by_ann(Source::File), true).unwrap();
            router.run(&mut world, outage_delay);
            router.is_database_down = true;
            router.run(&mut world, 40.0);
            assert_eq!(world.state(&plan), Running);

            router.is_database_down = false;
            router.run(&mut world, 90.0);
            assert_eq!(world.state(&plan), expected, "{database} after {outage_delay}");
        }
    }
}

#[test]
fn peer_that_never_becomes_ready_delays_neither_a_repair_nor_a_verdict_for_long() {
    let running = |command: &str| {
        let mut fields = stop_first();
        fields["cmd"] = json!(command);
        site(1, &fields)
    };
    let peer = app("/shop/proxy", 1, json!({"cmd": "hang", "mezzo": {"progressDeadline": 3600}}));

    for (old, new, seconds, expected) in [("500", "v2", 15.0, "v2"), ("v1", "500", 330.0, "v1")] {
        let mut router = Router::with(CROWD);
        let mut world = serving(1, &running(old), &router);
        let change = world.define(&[running(new), peer.clone()]);
        world.request(change, by_ann(Source::File), true).unwrap();
        router.run(&mut world, seconds);
        assert_eq!(world.commands(WEB), [expected]);
    }
}

#[test]
fn app_that_stops_first_waits_for_the_slow_response_of_its_old_release() {
    let mut router = Router { is_silent: true, ..Router::default() };
    let mut world = serving(1, &stop_first(), &router);
    let plan = update(&mut world, json!({"cmd": "500"}));
    router.run(&mut world, 4.5);

    router.is_silent = false;
    router.run(&mut world, 60.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".to_owned()]));
}

#[test]
fn one_broken_path_rolls_nothing_back() {
    for router in [
        Router::with(&[(BUGGY_PATH, 100)]),
        Router::with(&[(BUGGY_PATH, 100), (1, 1)]),
        Router { lacks_index: true, ..Router::with(&[(BUGGY_PATH, 100), (1, 1)]) },
        Router { stray_requests: 100, ..Router::default() },
        Router { stray_requests: 100, lacks_index: true, ..Router::default() },
        Router { stray_requests: 100, ..Router::with(CROWD) },
    ] {
        assert_eq!(outcomes("bug", &router), [Succeeded; 2], "{:?}", router.visitors);
    }
}

#[test]
fn broken_path_does_not_cut_a_warm_up_short() {
    for visitors in [&[(BUGGY_PATH, 100)][..], &[(BUGGY_PATH, 100), (1, 1)]] {
        assert_eq!(outcomes("warm", &Router::with(visitors)), [Succeeded; 2], "{visitors:?}");
    }
}

/// A server may open its port long after its start, and its visitors may stay away afterwards.
#[test]
fn warm_up_of_an_old_instance_excuses_no_release() {
    let cases = [(CROWD, 20, CROWD), (CROWD, 29, CROWD), (&[], 29, &[]), (&[(0, 1)], 20, &[])];
    for fields in [json!({}), stop_first()] {
        for (visitors, seconds, later_visitors) in cases {
            let mut router = Router::with(visitors);
            let mut world = serving(1, &fields, &router);
            world.run(90.0);

            let now = Timestamp::from(world.now());
            router.old_warm_up_end = Some(now.plus(Duration::from_secs(seconds)));
            let plan = update(&mut world, json!({"cmd": "500"}));
            router.run(&mut world, seconds as f64);
            router.visitors = later_visitors.to_vec();
            router.run(&mut world, 100.0);

            let outcome = (world.state(&plan), world.commands(WEB));
            let case = format!("{seconds} s, {visitors:?}, {fields}");
            assert_eq!(outcome, (Failed, vec!["v1".to_owned()]), "{case}");
        }
    }
}

#[test]
fn wait_for_the_old_release_approves_no_canary_and_outlasts_its_leader() {
    for has_failover in [false, true] {
        let mut fields = stop_first();
        fields["mezzo"] = json!({"canary": 1});
        let mut router = Router::with(CROWD);
        let mut world = serving(1, &fields, &router);
        router.old_warm_up_end = Some(Timestamp::from(world.now()).plus(Duration::from_secs(25)));
        let before = world.ids(WEB);

        let plan = update(&mut world, json!({"cmd": "500"}));
        router.run(&mut world, 3.0);
        if has_failover {
            world.fail_over();
        }
        router.run(&mut world, 21.0);
        assert_eq!(world.state(&plan), Running);
        router.run(&mut world, 60.0);
        assert_eq!((world.state(&plan), world.ids(WEB)), (Failed, before), "{has_failover}");
    }
}

#[test]
fn app_that_stops_first_waits_for_a_rare_visitor_after_a_warm_up() {
    let mut router = Router { pause_seconds: Some(5), ..Router::with(&CROWD[1..]) };
    let mut world = serving(1, &stop_first(), &router);
    world.traffic = Some(Counts::of(503, 3));
    router.old_warm_up_end = Some(Timestamp::from(world.now()).plus(Duration::from_secs(2)));

    let plan = update(&mut world, json!({"cmd": "index"}));
    router.run(&mut world, 90.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".to_owned()]));
}

#[test]
fn errors_of_an_old_release_that_falls_silent_still_excuse_the_new_release() {
    let mut router = Router::with(CROWD);
    let mut world = serving(1, &stop_first(), &router);
    router.old_warm_up_end = Some(Timestamp::from(world.now()).plus(Duration::from_hours(1)));

    let plan = update(&mut world, json!({"cmd": "503"}));
    router.run(&mut world, 3.0);
    world.run(8.0);
    router.run(&mut world, 90.0);
    assert_eq!(world.state(&plan), Succeeded);
}

#[test]
fn one_good_response_of_the_old_release_is_no_recovery() {
    let mut router = Router::default();
    let mut world = serving(1, &stop_first(), &router);
    let plan = update(&mut world, json!({"cmd": "503"}));

    let never = Some(Timestamp::from(world.now()).plus(Duration::from_hours(1)));
    for (warm_up_end, seconds) in [(never, 5.0), (None, 1.0), (never, 90.0)] {
        router.old_warm_up_end = warm_up_end;
        router.run(&mut world, seconds);
    }
    assert_eq!(world.state(&plan), Succeeded);
}

#[test]
fn request_that_the_stop_of_the_old_release_breaks_excuses_no_release() {
    let mut router = Router::default();
    let mut world = serving(1, &stop_first(), &router);
    let plan = update(&mut world, json!({"cmd": "500"}));
    router.run(&mut world, 0.2);

    let release = world.scheduler.compared(&id(WEB)).unwrap()[1].unix_ms();
    let mut old = Responses::default();
    old.add_get(502);
    let sample = Sample { app: (&id(WEB)).into(), release, old, new: Responses::default() };
    world.deliver(Input::Responses(id(WEB), sample));

    router.run(&mut world, 90.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".to_owned()]));
}

#[test]
fn repair_of_an_app_that_stops_first_waits_for_one_warm_up_and_says_so() {
    let mut fields = stop_first();
    fields["mezzo"] = json!({"progressDeadline": 20});
    let mut router = Router::with(CROWD);
    let mut world = serving(1, &fields, &router);
    router.old_warm_up_end = Some(Timestamp::from(world.now()).plus(Duration::from_hours(1)));

    let plan = update(&mut world, json!({"cmd": "v2"}));
    router.run(&mut world, 25.0);
    assert!(world.explain(WEB).ends_with("to see whether it recovers"), "{}", world.explain(WEB));

    router.run(&mut world, 10.0);
    assert_eq!(world.commands(WEB), ["v2"]);
    router.run(&mut world, 15.0);
    assert_eq!(world.state(&plan), Succeeded);
}

#[test]
fn lasting_unavailability_of_both_releases_rolls_nothing_back() {
    let mut router = Router::with(CROWD);
    let mut world = serving(1, &json!({}), &router);
    router.old_warm_up_end = Some(Timestamp::from(world.now()).plus(Duration::from_hours(1)));

    let plan = update(&mut world, json!({"cmd": "503"}));
    router.run(&mut world, 45.0);
    assert_eq!(world.state(&plan), Succeeded);
}

#[test]
fn good_release_waits_only_for_its_first_response_and_never_long_for_a_router() {
    let silent = Router { is_silent: true, ..Router::default() };
    for mut fields in [json!({}), stop_first()] {
        for (healthy_time, silence_ms) in [(0, 17_000), (10, 7000)] {
            fields["mezzo"] = json!({"minHealthyTime": healthy_time, "checkResponses": false});
            let unchecked_ms = duration_ms(&fields, Router::default(), true);
            fields["mezzo"]["checkResponses"] = json!(true);

            assert_eq!(duration_ms(&fields, silent.clone(), false), unchecked_ms);
            assert!(duration_ms(&fields, Router::default(), true) <= unchecked_ms + 100);
            assert!(duration_ms(&fields, silent.clone(), true) <= unchecked_ms + silence_ms);
        }
    }
}

#[test]
fn router_that_falls_silent_leaves_its_last_verdict() {
    let mut router = Router::default();
    let mut world = serving(1, &json!({}), &router);
    let plan = update(&mut world, json!({"cmd": "500"}));
    router.run(&mut world, 3.0);
    world.run(20.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".to_owned()]));
}

#[test]
fn canary_fails_before_and_while_it_awaits_its_promotion() {
    for (command, promote) in [("500", "auto"), ("500", "manual"), ("late", "manual")] {
        let mut router = Router::with(CROWD);
        let mut world = serving(3, &json!({"mezzo": {"canary": 1, "promote": promote}}), &router);
        let before = world.ids(WEB);

        let plan = update(&mut world, json!({"cmd": command}));
        router.run(&mut world, 15.0);
        assert_eq!(world.state(&plan), if command == "late" { AwaitingPromotion } else { Failed });
        router.run(&mut world, 30.0);
        assert_eq!((world.state(&plan), world.ids(WEB)), (Failed, before));
    }
}

#[test]
fn promotion_of_a_canary_that_has_begun_to_fail_stops_no_old_instance() {
    let mut router = Router::with(CROWD);
    let mut world = serving(1, &json!({"mezzo": {"canary": 1}}), &router);
    let before = world.ids(WEB);
    let plan = update(&mut world, json!({"cmd": "late"}));
    router.run(&mut world, 25.0);

    world.execute(Command::Promote(id(WEB))).unwrap();
    router.run(&mut world, 30.0);
    assert_eq!((world.state(&plan), world.ids(WEB)), (Failed, before));
}

#[test]
fn new_leader_judges_against_the_release_that_has_stopped() {
    let mut router = Router::default();
    let mut world = serving(1, &stop_first(), &router);
    let plan = update(&mut world, json!({"cmd": "500"}));
    router.run(&mut world, 6.0);
    assert_eq!(world.commands(WEB), ["500"]);

    // Never change this record: released versions have written it.
    let (_, record) = world.records.iter().find(|(key, _)| key.starts_with("workload")).unwrap();
    let record: Value = serde_json::from_slice(record).unwrap();
    let responses = json!({"visits": {}, "gets": [200], "errorStatus": 0});
    let baseline = json!({"responses": responses, "earlier": {"requests": 0, "errors": 0}});
    assert_eq!(record["response_check"], json!({"baseline": baseline, "failure": null}));

    world.fail_over();
    router.run(&mut world, 40.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Failed, vec!["v1".to_owned()]));
}

#[test]
fn correction_of_a_paused_release_is_judged_against_the_stable_release() {
    let mut router = Router::with(CROWD);
    let fields = json!({"container": with_volume(10), "mezzo": {"onFailure": "pause"}});
    let mut world = serving(1, &fields, &router);

    for (command, expected) in [("500", Paused), ("mostly", Paused), ("v2", Succeeded)] {
        let plan = update(&mut world, json!({"cmd": command}));
        router.run(&mut world, 40.0);
        assert_eq!(world.state(&plan), expected, "{command}");
    }
}

#[test]
fn paused_release_gets_no_requests_and_continues_only_if_it_works_or_opts_out() {
    let mut router = Router::default();
    let mut world = serving(1, &json!({"mezzo": {"onFailure": "pause"}}), &router);
    let old = world.ids(WEB);
    let plan = update(&mut world, json!({"cmd": "500"}));
    router.run(&mut world, 30.0);
    let tasks = world.ids(WEB);
    assert_eq!(Vec::from_iter(&world.checker.published[WEB]), [&old[0]]);

    world.execute(Command::Promote(id(WEB))).unwrap();
    router.run(&mut world, 1.0);
    assert_eq!(world.checker.published[WEB].len(), 2);
    router.run(&mut world, 30.0);
    assert_eq!((world.state(&plan), world.ids(WEB), tasks.len()), (Paused, tasks.clone(), 2));

    let mut settings = site(1, &json!({"mezzo": {"onFailure": "pause"}}))["mezzo"].take();
    settings["checkResponses"] = json!(false);
    update(&mut world, json!({"mezzo": settings}));
    world.execute(Command::Promote(id(WEB))).unwrap();
    router.run(&mut world, 5.0);
    assert_eq!((world.state(&plan), &world.ids(WEB)[..]), (Succeeded, &tasks[..1]));
}

#[test]
fn requests_to_v2_and_rollbacks_are_not_judged() {
    let mut router = Router::with(CROWD);
    let mut world = serving(1, &json!({}), &router);
    let plan = world.put(&[json!({"id": WEB, "cmd": "500"})]);
    router.run(&mut world, 30.0);
    assert_eq!(world.state(&plan), Succeeded);

    update(&mut world, json!({"cmd": "v2"}));
    router.run(&mut world, 30.0);
    let rollback = Change::RollBackApp(id(WEB), None);
    let plan = world.request(rollback, by_ann(Source::Command), false).unwrap();
    router.run(&mut world, 30.0);
    assert_eq!((world.state(&plan), world.commands(WEB)), (Succeeded, vec!["500".to_owned()]));
}

#[test]
fn project_returns_as_a_whole() {
    let mut router = Router::default();
    let mut world = serving(1, &json!({}), &router);
    for (web, worker) in [("v2", "v2"), ("500", "v3")] {
        let worker = app("/shop/worker", 1, json!({"cmd": worker}));
        world.apply(&[site(1, &json!({"cmd": web})), worker]).unwrap();
        router.run(&mut world, 40.0);
    }
    assert_eq!([world.commands(WEB), world.commands("/shop/worker")], [["v2"]; 2]);
}
