//! Updates, locks, rollbacks and canaries.

use mezzo_apps_core::{Change, Command, Config, Error, Event};
use mezzo_apps_model::api::DeploymentState::{
    AwaitingPromotion, Failed, Paused, Running, Succeeded,
};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::world::{World, app, id};

fn web(settings: Value) -> World {
    World::running(3, &[app("/web", 3, json!({"mezzo": settings}))])
}

fn command(command: &str) -> [Value; 1] {
    [json!({"id": "/web", "cmd": command})]
}

#[test]
fn update_uses_its_capacity_and_waits_only_for_tasks() {
    // A task needs 0.3 s to become healthy, and 0.1 s to end.
    for (minimum, over, peak, seconds) in
        [(1.0, 1.0, 8, 0.4), (1.0, 0.0, 5, 1.6), (0.5, 0.0, 4, 0.8), (0.0, 0.0, 4, 0.4)]
    {
        let strategy = json!({"minimumHealthCapacity": minimum, "maximumOverCapacity": over});
        let mut world = World::running(2, &[app("/web", 4, json!({"upgradeStrategy": strategy}))]);
        let plan = world.put(&command("v2"));
        world.run(seconds);
        assert_eq!((world.state(&plan), world.peak_tasks), (Succeeded, peak), "{strategy}");
        assert_eq!(world.commands("/web"), ["v2"; 4]);
        assert_eq!(world.tasks("/web", |task| task.index), [0, 1, 2, 3]);
        assert!(world.cluster.is_suppressed);
    }
}

#[test]
fn dependencies_deploy_first_even_after_failover() {
    let mut world = World::new(1);
    let plan = world
        .put(&[app("/web", 1, json!({"dependencies": ["/data"]})), app("/data/db", 1, json!({}))]);
    let steps = plan.steps.iter().map(|step| {
        Vec::from_iter(step.iter().map(|action| format!("{:?} {}", action.kind, action.app)))
            .join(", ")
    });
    assert_eq!(
        Vec::from_iter(steps),
        ["Start /data/db, Start /web", "Scale /data/db", "Scale /web"]
    );

    world.fail_over();
    world.run(0.2);
    assert_eq!(world.scheduler.deployment(plan.id).unwrap().step(), 1);
    assert!(world.explain("/web").starts_with("the deployment waits for /data/db;"));
    let restricted = world.scheduler.status(world.now(), &id("/web"), |_| false).unwrap();
    assert!(restricted.waiting.unwrap().starts_with("the deployment waits for another app;"));
    assert!(world.ids("/web").is_empty());

    world.run(0.4);
    assert_eq!(world.state(&plan), Succeeded);
}

#[test]
fn deployment_locks_its_apps_until_forced_or_cancelled() {
    let mut world = World::with(1, 0, Config { deployments_max: 1, ..Config::default() });
    let first = world.put(&[app("/web", 1, json!({}))]);
    let locked = world.try_change(Change::Restart(vec![id("/web")]), false);
    assert!(matches!(locked, Err(Error::Locked(ids)) if ids == [first.id]));
    let other = world.try_change(world.define(&[app("/other", 1, json!({}))]), false);
    assert!(matches!(other, Err(Error::TooManyDeployments(1))));
    let second = world.put(&command("v2"));
    assert_eq!((world.state(&first), world.state(&second)), (Failed, Running));
    world.execute(Command::Cancel(second.id)).unwrap();
    world.run(1.0);
    assert_eq!((world.state(&second), world.commands("/web")), (Failed, vec!["v2".to_owned()]));
}

#[test]
fn rollback_keeps_old_instances_and_removes_new_apps() {
    let mut world = web(json!({}));
    let before = world.ids("/web");
    let plan = world.put(&[json!({"id": "/web", "cmd": "sick"}), app("/new/app", 1, json!({}))]);
    world.run(5.0);
    let rollback = world.change(Change::RollBack(plan.id));
    world.run(1.0);
    assert_eq!((world.state(&rollback), world.ids("/web")), (Succeeded, before));
    assert!(world.scheduler.catalog().group(&id("/new")).is_none());
    assert!(world.events.iter().any(|event| matches!(event, Event::AppTerminated(_))));
}

#[test]
fn deadline_rolls_back_to_last_working_version() {
    let mut world = web(json!({"progressDeadline": 30}));
    let before = world.ids("/web");

    world.put(&command("crash"));
    let plan = world.put(&command("sick"));
    world.fail_over();
    world.run(29.0);
    assert_eq!(world.state(&plan), Running);

    world.run(2.0);
    let status = world.scheduler.deployment_status(plan.id).unwrap();
    let reason =
        "/web: no further instance became ready within 30 s; 3 of 3 instances unhealthy: simulated";
    assert_eq!((status.reason.as_deref(), status.rollback_id.is_some()), (Some(reason), true));
    assert_eq!(world.ids("/web"), before);
}

#[test]
fn failures_within_min_healthy_time_roll_back() {
    let mut world = web(json!({"maxFailures": 1, "minHealthyTime": 10}));
    let before = world.ids("/web");
    let plan = world.put(&command("v2"));
    world.run(9.0);
    world.cluster.report(&world.ids("/web")[1], TaskState::TaskFailed);
    world.run(1.0);
    assert_eq!((world.state(&plan), world.ids("/web")), (Failed, before));
}

#[test]
fn failed_first_deployment_keeps_the_app() {
    let mut world = World::new(1);
    let plan = world.put(&[app("/web", 1, json!({"cmd": "crash", "mezzo": {"maxFailures": 1}}))]);
    world.run(0.5);
    assert_eq!(world.state(&plan), Failed);
    assert_eq!(
        world.explain("/web"),
        "1 instance will start in 1 s; last failure on host0: simulated"
    );
}

#[test]
fn paused_deployment_launches_nothing_until_promoted() {
    let mut world = web(json!({"maxFailures": 1, "onFailure": "pause"}));
    let plan = world.put(&command("crash"));
    world.run(60.0);
    assert_eq!((world.state(&plan), world.checker.launches()), (Paused, 6));
    world.execute(Command::Promote(id("/web"))).unwrap();
    world.run(0.0);
    assert_eq!((world.state(&plan), world.checker.launches()), (Running, 9));
}

#[test]
fn canary_waits_for_promotion_while_old_version_heals() {
    let mut world = web(json!({"canary": 1, "progressDeadline": 10}));
    let plan = world.put(&command("v2"));
    world.run(1.0);

    world.cluster.report(&world.ids("/web")[3], TaskState::TaskFailed);
    world.fail_over();
    world.run(60.0);
    assert_eq!(world.commands("/web"), ["v1", "v2", "v1", "v1"]);
    assert_eq!(world.state(&plan), AwaitingPromotion);

    world.execute(Command::Promote(id("/web"))).unwrap();
    world.run(1.0);
    assert_eq!(world.commands("/web"), ["v2"; 3]);
    assert!(matches!(world.execute(Command::Promote(id("/web"))), Err(Error::NothingToPromote(_))));
}

#[test]
fn healthy_canary_promotes_itself() {
    let mut world = web(json!({"canary": 1, "promote": "auto", "minHealthyTime": 10}));
    world.put(&command("v2"));
    world.run(10.0);
    assert_eq!(world.commands("/web"), ["v1", "v2", "v1", "v1"]);
    world.run(11.0);
    assert_eq!(world.commands("/web"), ["v2"; 3]);
}

#[test]
fn deployment_waits_for_readiness_check() {
    let mut world = World::new(1);
    world.cluster.agents[0].free +=
        "ports:[1-9]".parse::<mezzo_types::Resources>().unwrap().allocate(crate::cluster::ROLE);

    let plan = world.put(&[app(
        "/web",
        1,
        json!({"portDefinitions": [{"name": "http-api"}], "readinessChecks": [{}]}),
    )]);
    world.run(5.0);
    assert_eq!((world.state(&plan), world.checker.published["/web"].len()), (Running, 0));

    let task = world.ids("/web").remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().status.ready = Some(true);
    world.cluster.report(&task, TaskState::TaskRunning);
    world.run(0.0);
    assert_eq!((world.state(&plan), world.checker.published["/web"].len()), (Succeeded, 1));
}

#[test]
fn failed_probe_during_a_stuck_update_stops_no_instance() {
    let mut world = web(json!({}));
    let before = world.ids("/web");
    world.put(&[json!({"id": "/web", "constraints": [["hostname", "LIKE", "none"]]})]);
    for is_healthy in [false, true] {
        for task in &before {
            world.probe(task, is_healthy);
        }
        world.run(3.0);
    }
    assert_eq!((world.ids("/web"), world.checker.published["/web"].len()), (before, 3));
}

#[test]
fn update_replaces_instances_that_stay_unhealthy() {
    let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 0});
    let mut world = World::running(2, &[app("/web", 3, json!({"upgradeStrategy": strategy}))]);
    for task in &world.ids("/web") {
        world.probe(task, false);
    }
    let plan = world.put(&command("v2"));
    world.run(5.0);
    assert_eq!((world.state(&plan), world.commands("/web").len()), (Succeeded, 3));
}
