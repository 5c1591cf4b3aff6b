//! One-off and scheduled jobs.

use std::time::Duration;

use mezzo_apps_core::{Change, Command};
use mezzo_apps_model::AppState;
use mezzo_apps_model::api::DeploymentState;
use mezzo_apps_model::api::RunState::{self, Active, Failed, Stopped, Succeeded};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, job};

fn runs(world: &World) -> Vec<RunState> {
    world.scheduler.runs(&id("/job")).iter().map(|run| run.state).collect()
}

#[test]
fn run_completes_each_index_once_across_failover() {
    let mut world = World::new(1);
    world.put(&[job(json!({"completions": 5, "parallelism": 2}), "exit")]);
    world.run(3.0);
    assert_eq!(world.tasks("/job", |task| task.index), [2, 3]);
    world.fail_over();
    world.run(60.0);
    assert_eq!((runs(&world), world.checker.launches(), world.peak_tasks), (vec![Succeeded], 5, 2));
}

#[test]
fn run_fails_after_its_retries() {
    let mut world = World::running(1, &[job(json!({"retries": 2}), "crash")]);
    assert_eq!((runs(&world), world.checker.launches()), (vec![Failed], 3));
    world.start_run("/job").unwrap();
    world.run(0.1);
    world.execute(Command::StopRuns(id("/job"))).unwrap();
    world.run(60.0);
    assert_eq!((runs(&world), world.checker.launches()), (vec![Failed, Stopped], 4));
}

#[test]
fn state_of_a_job_follows_its_last_run_and_its_schedule() {
    let state = |world: &World| {
        let status = world.scheduler.status(world.now(), &id("/job"), |_| true).unwrap();
        status.judged(world.now().into()).state.unwrap()
    };
    for (command, suspended, before, after) in [
        ("endless", true, AppState::Suspended, AppState::Active),
        ("exit", false, AppState::Idle, AppState::Succeeded),
        ("exit", true, AppState::Suspended, AppState::Suspended),
        ("crash", true, AppState::Suspended, AppState::Failed),
    ] {
        let schedule = json!({"cron": "0 0 29 2 *", "suspended": suspended});
        let settings = json!({"retries": 0, "schedule": schedule});
        let mut world = World::running(1, &[job(settings, command)]);
        assert_eq!(state(&world), before);

        world.start_run("/job").unwrap();
        world.run(30.0);
        assert_eq!(state(&world), after);
    }
}

#[test]
fn schedule_follows_overlap_rule() {
    for (overlap, expected, tasks) in [
        ("forbid", vec![Active], 1),
        ("allow", vec![Active, Active], 2),
        ("replace", vec![Stopped, Active], 1),
    ] {
        let schedule = json!({"schedule": {"cron": "0 * * * *", "overlap": overlap}});
        let mut world = World::running(1, &[job(schedule, "endless")]);
        world.run(7200.0);
        assert_eq!((runs(&world), world.ids("/job").len()), (expected, tasks));
    }
}

#[test]
fn missed_times_cause_one_run_and_history_is_bounded() {
    let mut world = World::running(1, &[job(json!({"schedule": {"cron": "* * * * *"}}), "exit")]);
    world.cluster.advance_to(600_000);
    world.fail_over();
    world.run(30.0);
    assert_eq!(runs(&world), [Succeeded]);
    world.run(1800.0);
    assert_eq!(runs(&world), [Succeeded; 20]);
}

#[test]
fn last_success_outlasts_the_history_and_a_failover() {
    let settings = json!({"retries": 0, "schedule": {"cron": "* * * * *"}});
    let mut world = World::running(1, &[job(settings.clone(), "exit")]);
    world.run(120.0);
    world.put(&[job(settings, "crash")]);
    world.run(60.0);
    let success = world.scheduler.last_success(&id("/job")).unwrap();

    world.run(3.0 * 3600.0);
    world.fail_over();
    assert!(!runs(&world).contains(&Succeeded));
    assert_eq!(world.scheduler.last_success(&id("/job")), Some(success));
}

#[test]
fn schedule_continues_after_the_clock_returns_from_the_future() {
    for fails_over in [false, true] {
        let schedule = json!({"schedule": {"cron": "* * * * *"}});
        let mut world = World::running(1, &[job(schedule, "exit")]);
        world.clock_error = Duration::from_secs(30 * 86_400);
        world.run(60.0);

        world.clock_error = Duration::ZERO;
        if fails_over {
            world.fail_over();
        }
        let before = runs(&world).len();
        world.run(180.0);
        assert!(runs(&world).len() >= before + 2, "{:?}", runs(&world));
    }
}

/// Returns a job with `runOnDeploy`, and an app that depends on it.
fn release(job_command: &str, app_command: &str) -> [Value; 2] {
    let web = app("/web", 1, json!({"cmd": app_command, "dependencies": ["/job"]}));
    [job(json!({"runOnDeploy": true}), job_command), web]
}

fn deploy(world: &mut World, apps: &[Value]) -> DeploymentState {
    let plan = world.put(apps);
    world.run(30.0);
    world.state(&plan)
}

#[test]
fn dependents_wait_for_one_run_of_each_configuration() {
    let mut world = World::new(1);
    world.put(&release("exit", "v1"));
    world.run(1.0);
    world.fail_over();
    world.run(0.5);
    assert!(world.ids("/web").is_empty());
    world.run(30.0);
    assert_eq!(deploy(&mut world, &release("exit", "v2")), DeploymentState::Succeeded);
    assert_eq!(runs(&world), [Succeeded]);
    deploy(&mut world, &[json!({"id": "/job", "env": {"A": "1"}})]);
    assert_eq!(runs(&world), [Succeeded; 2]);
}

#[test]
fn failed_job_holds_a_new_dependent_until_it_is_repaired() {
    let mut world = World::new(1);
    assert_eq!(deploy(&mut world, &release("crash", "v1")), DeploymentState::Failed);
    world.fail_over();
    deploy(&mut world, &release("crash", "v1"));
    assert_eq!(runs(&world), [Failed; 2]);
    assert!(world.ids("/web").is_empty() && world.explain("/web").contains("mezzo job run /job"));
    deploy(&mut world, &release("exit", "v1"));
    assert_eq!(world.commands("/web"), ["v1"]);
}

#[test]
fn failed_job_keeps_the_old_instances_until_a_user_decides() {
    for promotes in [false, true] {
        let mut world = World::new(1);
        deploy(&mut world, &release("exit", "v1"));
        deploy(&mut world, &release("crash", "v2"));

        world.kill(&world.ids("/web")[0], false).unwrap();
        world.run(30.0);
        assert_eq!(world.commands("/web"), ["v1"]);

        if promotes {
            world.execute(Command::Promote(id("/web"))).unwrap();
        } else {
            world.try_change(Change::RollBackApp(id("/web"), None), false).unwrap();
        }
        world.run(30.0);
        assert_eq!(world.commands("/web"), [if promotes { "v2" } else { "v1" }]);
        assert!(world.scheduler.deployment_of(&id("/web")).is_none());
    }
}

#[test]
fn repair_of_a_job_keeps_the_order_of_indirect_dependents() {
    let file = |job_command, app_command, proxy_command| {
        let [job, web] = release(job_command, app_command);
        [job, web, app("/proxy", 1, json!({"cmd": proxy_command, "dependencies": ["/web"]}))]
    };

    let mut world = World::new(2);
    deploy(&mut world, &file("crash", "v1", "v1"));
    world.apply(&file("exit", "v2", "v1")).unwrap();
    world.run(1.0);
    assert!(world.ids("/proxy").is_empty());

    world.run(30.0);
    deploy(&mut world, &file("crash", "v3", "v2"));
    assert_eq!(deploy(&mut world, &file("exit", "v4", "v2")), DeploymentState::Succeeded);
    assert_eq!(world.commands("/proxy"), ["v2"]);
}

#[test]
fn failed_job_holds_the_dependents_of_its_group() {
    let [mut job, mut web] = release("crash", "v1");
    job["id"] = json!("/setup/job");
    web["dependencies"] = json!(["/setup"]);
    let mut world = World::new(1);
    deploy(&mut world, &[job, web]);
    assert!(world.ids("/web").is_empty());
}
