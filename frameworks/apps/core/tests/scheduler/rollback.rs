//! The scope and the destination of rollbacks.

use mezzo_apps_core::{Change, Command, Config, Error};
use mezzo_apps_model::api::DeploymentState::{AwaitingPromotion, Failed, Running, Succeeded};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::world::{World, app, id, resident};

fn web(fields: Value) -> [Value; 1] {
    let mut change = fields;
    change["id"] = json!("/web");
    [change]
}

fn roll_back(world: &mut World) -> Result<(), Error> {
    world.try_change(Change::RollBackApp(id("/web"), None), false)?;
    world.run(30.0);
    Ok(())
}

#[test]
fn rollback_of_one_app_leaves_the_other_apps_of_its_deployment_alone() {
    let canary = json!({"mezzo": {"canary": 1}});
    let mut world = World::running(2, &[app("/web", 1, canary.clone()), app("/api", 1, canary)]);
    let updates = ["/web", "/api"].map(|name| json!({"id": name, "cmd": "v2"}));
    world.put(&[&updates[..], &[resident("/db", 1)]].concat());
    world.run(5.0);
    let before = (world.ids("/db"), world.ids("/api"));

    let plan = world.scheduler.plan(world.now(), Change::RollBackApp(id("/web"), None)).unwrap();
    assert_eq!(
        world.scheduler.effects(&plan, false),
        [
            "the running deployment of /web ends for this app; its other apps continue, except that dependent updates wait"
        ]
    );

    roll_back(&mut world).unwrap();
    assert_eq!(world.commands("/web"), ["v1"]);
    assert_eq!((world.ids("/db"), world.ids("/api")), before);
    let remainder = world.scheduler.deployment_of(&id("/api")).unwrap().plan().clone();
    assert_eq!(world.state(&remainder), AwaitingPromotion);
}

#[test]
fn failed_update_rolls_back_only_its_app_and_pauses_the_updates_that_wait_for_it() {
    let limited = |name, dependencies: &[&str]| {
        app(name, 1, json!({"dependencies": dependencies, "mezzo": {"maxFailures": 2}}))
    };
    let apps = [
        limited("/api", &[]),
        limited("/cache", &[]),
        limited("/mail", &["/cache"]),
        limited("/web", &["/api"]),
    ];
    let mut world = World::running(2, &apps);

    let commands = [("/api", "crash"), ("/cache", "v2"), ("/mail", "v2"), ("/web", "v2")];
    let plan = world.put(&commands.map(|(name, command)| json!({"id": name, "cmd": command})));
    world.run(30.0);
    assert_eq!(world.state(&plan), Failed);
    assert_eq!(commands.map(|(name, _)| world.commands(name)), [["v1"], ["v2"], ["v2"], ["v1"]]);

    world.execute(Command::Promote(id("/web"))).unwrap();
    world.run(5.0);
    assert_eq!(
        (world.commands("/web"), world.scheduler.deployments().count()),
        (vec!["v2".to_owned()], 0)
    );
}

#[test]
fn forced_change_of_one_app_keeps_the_limits_of_the_others() {
    let deadline = json!({"mezzo": {"progressDeadline": 10}});
    let mut world = World::running(2, &[app("/web", 1, json!({})), app("/api", 1, deadline)]);
    world.put(&["/web", "/api"].map(|name| json!({"id": name, "cmd": "sick"})));
    world.put(&web(json!({"cmd": "v2"})));
    world.run(30.0);
    assert_eq!([world.commands("/web"), world.commands("/api")], [["v2"], ["v1"]]);
}

#[test]
fn rollback_after_scaling_during_a_canary_returns_to_the_working_version() {
    for is_whole_deployment in [false, true] {
        let mut world = World::running(2, &[app("/web", 3, json!({"mezzo": {"canary": 1}}))]);
        world.put(&web(json!({"cmd": "bad"})));
        world.run(5.0);
        let scaling = world.put(&web(json!({"instances": 4})));
        world.run(5.0);

        world.change(if is_whole_deployment {
            Change::RollBack(scaling.id)
        } else {
            Change::RollBackApp(id("/web"), None)
        });
        world.run(5.0);
        assert_eq!(world.commands("/web"), vec!["v1"; if is_whole_deployment { 3 } else { 4 }]);
    }
}

#[test]
fn rollbacks_skip_failed_versions_and_scaling_however_long_the_history() {
    let mut world = World::with(2, 0, Config { versions_max: 2, ..Config::default() });
    world.put(&[app("/web", 1, json!({"mezzo": {"maxFailures": 1}}))]);
    let commands = ["v1", "v2", "crash", "v3"].map(|command| json!({"cmd": command}));
    let others = [json!({"instances": 3}), json!({"instances": 2})];
    for change in commands.iter().flat_map(|command| [command].into_iter().chain(&others)) {
        world.run(5.0);
        world.put(&web(change.clone()));
    }
    world.run(5.0);

    for expected in ["v2", "v1"] {
        world.fail_over();
        roll_back(&mut world).unwrap();
        assert_eq!(world.commands("/web"), [expected; 2]);
    }
    assert!(matches!(roll_back(&mut world), Err(Error::NothingToRollBack(_))));
}

#[test]
fn configuration_without_instances_has_not_worked() {
    let mut world = World::running(1, &[app("/web", 1, json!({"mezzo": {"maxFailures": 1}}))]);
    for change in [json!({"instances": 0}), json!({"cmd": "crash"}), json!({"instances": 2})] {
        world.put(&web(change));
        world.run(10.0);
    }
    assert_eq!(world.commands("/web"), ["v1"; 2]);
}

#[test]
fn scaling_beyond_the_room_is_not_undone() {
    for (command, first) in [("v1", 1), ("v1", 0), ("v2", 1)] {
        let strategy = json!({"minimumHealthCapacity": 0.5});
        let fields =
            json!({"cpus": 4, "upgradeStrategy": strategy, "mezzo": {"progressDeadline": 20}});
        let mut world = World::running(1, &[app("/web", first, fields)]);
        let plan = world.put(&web(json!({"instances": 5, "cmd": command})));
        world.run(60.0);
        assert_eq!((world.state(&plan), world.scheduler.deployments().count()), (Failed, 0));
        assert_eq!(world.scheduler.catalog().app(&id("/web")).unwrap().instances, 5);
        assert_eq!(world.commands("/web"), [command; 4]);
    }
}

#[test]
fn crashes_of_existing_instances_do_not_fail_scaling() {
    let mut world = World::running(1, &[app("/web", 3, json!({"mezzo": {"maxFailures": 3}}))]);
    let tasks = world.ids("/web");
    let plan = world.put(&web(json!({"instances": 5})));
    for task in &tasks {
        world.cluster.report(task, TaskState::TaskFailed);
    }
    world.run(0.0);
    assert_eq!(world.state(&plan), Running);
    world.run(10.0);
    assert_eq!((world.state(&plan), world.ids("/web").len()), (Succeeded, 5));
}

#[test]
fn update_pauses_if_its_dependency_never_works_or_leaves_the_deployment() {
    for case in ["crash", "rollback", "scale"] {
        let canary = json!({"mezzo": {"canary": 1}});
        let mut world = World::running(2, &[app("/api", 1, canary), app("/web", 1, json!({}))]);
        let dependency = match case {
            "crash" => app("/db", 1, json!({"cmd": "crash", "mezzo": {"maxFailures": 2}})),
            _ => json!({"id": "/api", "cmd": "v2"}),
        };
        let [update] = web(json!({"cmd": "v2", "dependencies": [dependency["id"]]}));
        world.put(&[dependency, update]);
        world.run(10.0);

        match case {
            "rollback" => {
                world.change(Change::RollBackApp(id("/api"), None));
            }
            "scale" => {
                world.put(&[json!({"id": "/api", "instances": 2})]);
            }
            _ => {}
        }
        world.run(60.0);
        assert_eq!(world.commands("/web"), ["v1"], "{case}");
        assert!(world.explain("/web").contains("`mezzo app promote /web`"), "{case}");
        roll_back(&mut world).unwrap();
    }
}

#[test]
fn repeated_rollback_does_not_return_to_the_version_that_it_leaves() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    world.put(&web(json!({"cmd": "bad"})));
    world.run(5.0);
    world.change(Change::RollBackApp(id("/web"), None));
    assert!(matches!(roll_back(&mut world), Err(Error::RollingBack(_))));
}

#[test]
fn rollback_after_a_return_to_a_newer_version_goes_back_one_step() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    let [_, newest] = ["v2", "v3"].map(|command| {
        let plan = world.put(&web(json!({"cmd": command})));
        world.run(5.0);
        plan.version
    });
    roll_back(&mut world).unwrap();
    world.change(Change::RollBackApp(id("/web"), Some(newest)));
    world.run(5.0);
    roll_back(&mut world).unwrap();
    assert_eq!(world.commands("/web"), ["v2"]);
}

#[test]
fn scaling_promotes_no_update() {
    let paused = json!({"onFailure": "pause", "maxFailures": 1, "minHealthyTime": 10});
    for (settings, expected) in [(json!({"canary": 1}), 1), (paused, 0)] {
        let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": settings}))]);
        world.put(&web(json!({"cmd": "bad"})));
        world.run(1.0);
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);

        for instances in [2, 0, 3] {
            world.run(60.0);
            world.put(&web(json!({"instances": instances})));
        }
        world.run(60.0);

        let commands = world.commands("/web");
        assert_eq!(
            (commands.iter().filter(|cmd| *cmd == "bad").count(), commands.len()),
            (expected, 3 + expected)
        );
    }
}

#[test]
fn schedule_of_backups_restarts_nothing_and_outlasts_earlier_versions() {
    let mut world = World::new(1);
    let first = world.put(&[resident("/db", 1)]);
    world.run(30.0);
    let tasks = world.ids("/db");

    let change = world.define(&[json!({"id": "/db", "mezzo": {"backup": "@yearly"}})]);
    let plan = world.scheduler.plan(world.now(), change.clone()).unwrap();
    let effects = world.scheduler.effects(&plan, false).concat();
    assert!(
        effects.contains("each backup will fail: /db is privileged or has no image"),
        "{effects}"
    );
    world.change(change);
    world.run(30.0);
    assert_eq!(world.ids("/db"), tasks);

    world.update("/db", json!({"cmd": "v2"}));
    world.change(world.put_version("/db", &first));
    let app = world.scheduler.catalog().app(&id("/db")).unwrap();
    assert_eq!((app.cmd.as_deref(), app.mezzo.backup.is_some()), (Some("v1"), true));
}
