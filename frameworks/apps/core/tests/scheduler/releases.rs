//! Releases, their conditions, and the settings that they leave alone.

use std::time::Duration;

use mezzo_apps_core::{Change, Command};
use mezzo_apps_model::api::DeploymentState::{AwaitingPromotion, Failed, Paused, Succeeded};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, job, with_volume};

fn roll_back(world: &mut World, name: &str) {
    world.try_change(Change::RollBackApp(id(name), None), false).unwrap();
    world.run(60.0);
}

fn database(instances: u32, on_failure: &str) -> Value {
    let settings = json!({"maxFailures": 1, "progressDeadline": 20, "onFailure": on_failure});
    app("/db", instances, json!({"container": with_volume(10), "mezzo": settings}))
}

#[test]
fn rollback_in_a_full_cluster_uses_the_current_strategy() {
    let fields = json!({"cpus": 4, "mezzo": {"progressDeadline": 20}});
    let mut world = World::running(1, &[app("/web", 4, fields)]);
    world.update("/web", json!({"cmd": "v2", "upgradeStrategy": {"minimumHealthCapacity": 0.5}}));
    roll_back(&mut world, "/web");
    assert_eq!(world.commands("/web"), ["v1"; 4]);
}

#[test]
fn rollback_is_never_rolled_back() {
    let fields = json!({"cpus": 8, "mezzo": {"progressDeadline": 20}});
    let mut world = World::running(1, &[app("/web", 1, fields)]);
    world.update("/web", json!({"cmd": "v2"}));
    world.update("/web", json!({"instances": 2}));
    roll_back(&mut world, "/web");

    world.cluster.add_agent();
    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v1"; 2]);
}

#[test]
fn rollback_keeps_the_bounds_however_often_they_have_changed() {
    let bounds =
        |min| json!({"mezzo": {"autoscale": {"min": min, "max": 9, "target": {"cpu": 70}}}});
    let mut world = World::running(1, &[app("/web", 1, bounds(1))]);
    world.update("/web", json!({"cmd": "v2"}));
    for min in 2..=8 {
        world.update("/web", bounds(min));
    }
    roll_back(&mut world, "/web");
    assert_eq!(world.commands("/web"), ["v1"; 8]);
}

#[test]
fn rollback_gives_up_only_the_settings_that_the_earlier_release_cannot_have() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    world.cluster.add_ports();
    let settings = json!({"routes": ["web"], "maxFailures": 7});
    world.update("/web", json!({"instances": 2, "portDefinitions": [{}], "mezzo": settings}));
    roll_back(&mut world, "/web");

    let app = world.scheduler.catalog().app(&id("/web")).unwrap();
    assert_eq!((app.instances, app.mezzo.max_failures, app.mezzo.routes.len()), (2, Some(7), 0));
}

#[test]
fn settings_restart_nothing_and_apply_to_running_instances() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    let before = world.ids("/web");
    world.update("/web", json!({"unreachableStrategy": "disabled", "backoffSeconds": 9}));
    world.fail_over();
    world.cluster.set_unreachable(0, true);
    world.run(600.0);
    assert_eq!(world.ids("/web"), before);
}

#[test]
fn stable_release_replaces_its_instances_while_the_update_cannot_start() {
    for change in [json!({"cmd": "v2", "mem": 999_999}), json!({"cmd": "crash"})] {
        let mut world = World::running(1, &[app("/web", 3, json!({}))]);
        let before = world.ids("/web");
        world.update("/web", change);
        for task in &before {
            world.cluster.report(task, TaskState::TaskFailed);
        }
        world.run(15.0);
        assert_eq!(world.checker.published["/web"].len(), 3);
    }
}

#[test]
fn release_waits_for_a_failed_migration_that_is_removed_or_rolled_back() {
    for change in [Change::RemoveApp(id("/job")), Change::RollBackApp(id("/job"), None)] {
        let migration = |command| job(json!({"runOnDeploy": true}), command);
        let web = app("/web", 1, json!({"dependencies": ["/job"]}));
        let mut world = World::running(1, &[migration("exit"), web]);
        world.put(&[migration("crash"), json!({"id": "/web", "cmd": "v2"})]);
        world.run(30.0);

        world.change(change);
        world.fail_over();
        world.update("/web", json!({"instances": 2, "dependencies": []}));
        assert_eq!(world.commands("/web"), ["v1"; 2]);
        assert!(world.explain("/web").contains("`mezzo app promote /web`"));

        let mut correction = migration("exit");
        correction["env"] = json!({"V": "3"});
        world.put(&[correction]);
        world.run(30.0);
        assert_eq!(world.commands("/web"), ["v2"; 2]);
    }
}

#[test]
fn rollback_of_a_migration_neither_runs_it_nor_stops_its_run() {
    let mut world = World::running(1, &[job(json!({"runOnDeploy": true}), "exit")]);
    world.update("/job", json!({"env": {"A": "1"}}));
    roll_back(&mut world, "/job");
    assert_eq!(world.checker.launches(), 2);

    world.update("/job", json!({"cmd": "endless"}));
    roll_back(&mut world, "/job");
    world.cluster.report(&world.ids("/job")[0], TaskState::TaskFailed);
    world.run(30.0);
    assert_eq!(world.checker.launches(), 3);
}

#[test]
fn only_old_instance_is_replaced_beside_its_canary() {
    for is_drained in [false, true] {
        let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": {"canary": 1}}))]);
        let plan = world.update("/web", json!({"cmd": "v2"}));
        if is_drained {
            world.cluster.set_draining(0, true);
        } else {
            world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        }
        world.run(30.0);
        assert_eq!(world.commands("/web"), ["v1", "v2"]);
        assert_eq!(world.state(&plan), AwaitingPromotion);
    }
}

#[test]
fn canary_is_promoted_after_its_deployment_was_cancelled() {
    let mut world = World::running(2, &[app("/web", 2, json!({"mezzo": {"canary": 1}}))]);
    let plan = world.update("/web", json!({"cmd": "v2"}));
    world.execute(Command::Cancel(plan.id)).unwrap();
    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v1", "v2", "v1"]);

    world.execute(Command::Promote(id("/web"))).unwrap();
    let promotion = world.scheduler.deployment_of(&id("/web")).unwrap().plan().clone();
    world.run(30.0);
    assert_eq!(world.state(&promotion), Succeeded);
}

#[test]
fn new_app_waits_for_the_correction_of_a_dependency_that_was_rolled_back() {
    let mut world = failed_dependency();
    world.update("/api", json!({"cmd": "v2"}));
    assert_eq!(world.commands("/worker"), ["v1"]);
}

#[test]
fn earlier_release_starts_on_used_data_only_on_request() {
    for on_failure in ["rollback", "pause"] {
        let mut world = World::running(1, &[database(2, on_failure)]);
        let plan = world.update("/db", json!({"cmd": "sick"}));
        world.fail_over();
        for task in world.ids("/db") {
            world.cluster.report(&task, TaskState::TaskFailed);
        }
        world.run(30.0);
        assert_eq!(world.commands("/db"), ["sick", "v1"]);
        assert_eq!(world.state(&plan), Paused);
        assert!(world.explain("/db").contains("`mezzo app rollback /db`"));

        roll_back(&mut world, "/db");
        assert_eq!(world.commands("/db"), ["v1"; 2]);
    }
}

#[test]
fn app_with_data_returns_if_its_settings_allow_that() {
    let mut world = World::running(1, &[database(1, "rollback-with-data")]);
    let plan = world.update("/db", json!({"cmd": "crash"}));
    assert_eq!(world.state(&plan), Failed);
    assert_eq!(world.commands("/db"), ["v1"]);
}

#[test]
fn app_with_data_returns_if_no_new_process_has_started() {
    let mut world = World::running(1, &[database(1, "rollback")]);
    world.put(&[json!({"id": "/db", "cmd": "hang"})]);
    world.run(5.0);

    let task = world.ids("/db").remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().status.set_reason(Reason::ContainerLaunchFailed);
    world.cluster.report(&task, TaskState::TaskFailed);
    world.run(5.0);
    assert_eq!(world.commands("/db"), ["v1"]);
}

/// The update of `/api` was rolled back; `/worker` waits for `/api`, and `/mail` for `/worker`.
fn failed_dependency() -> World {
    let mut world = World::running(1, &[app("/api", 1, json!({"mezzo": {"maxFailures": 1}}))]);
    let worker = app("/worker", 1, json!({"dependencies": ["/api"]}));
    let mail = app("/mail", 1, json!({"dependencies": ["/worker"]}));
    world.put(&[json!({"id": "/api", "cmd": "crash"}), worker, mail]);
    world.run(30.0);
    assert!(world.ids("/worker").is_empty());
    world
}

#[test]
fn restart_of_a_rolled_back_dependency_ends_no_wait() {
    let mut world = failed_dependency();
    world.change(Change::Restart(vec![id("/api")]));
    world.run(30.0);
    assert!(world.ids("/worker").is_empty());
}

#[test]
fn wait_ends_if_a_reversed_dependency_forms_a_cycle() {
    let mut world = failed_dependency();
    let api = json!({"id": "/api", "cmd": "v2", "dependencies": ["/worker"]});
    let query = world.apply(&[api, json!({"id": "/worker", "dependencies": []})]).unwrap();
    assert_eq!(world.wait(&query), Paused);
}

#[test]
fn wait_ends_if_an_indirect_dependency_was_rolled_back() {
    let mut world = failed_dependency();
    let query = world.apply(&[json!({"id": "/mail", "cmd": "v2"})]).unwrap();
    assert_eq!(world.wait(&query), Paused);
}

#[test]
fn replaced_canary_does_not_displace_the_stable_instance() {
    let mut world = World::running(2, &[app("/web", 1, json!({"mezzo": {"canary": 1}}))]);
    world.update("/web", json!({"cmd": "v2"}));
    world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
    world.run(30.0);
    world.update("/web", json!({"cmd": "v3"}));
    assert_eq!(world.commands("/web"), ["v1", "v3"]);
}

#[test]
fn stable_release_is_replaced_after_the_new_release_gave_up() {
    let settings = json!({"mezzo": {"restart": {"attempts": 1}, "onFailure": "pause"}});
    let mut world = World::running(1, &[app("/web", 1, settings)]);
    let plan = world.update("/web", json!({"cmd": "crash"}));
    assert_eq!(world.state(&plan), Paused);
    world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
    world.run(60.0);
    assert_eq!(world.commands("/web"), ["v1"]);
}

#[test]
fn stopped_app_does_not_start_its_old_release_during_the_migration() {
    let migration = |command: &str| job(json!({"runOnDeploy": true}), command);
    let web = app("/web", 1, json!({"dependencies": ["/job"]}));
    let mut world = World::running(1, &[migration("exit"), web]);
    world.update("/web", json!({"instances": 0}));
    world.put(&[migration("endless"), json!({"id": "/web", "cmd": "v2", "instances": 1})]);
    world.run(30.0);
    assert!(world.ids("/web").is_empty());
}

#[test]
fn stopped_app_can_be_rolled_back_twice() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    for change in [json!({"cmd": "v2"}), json!({"cmd": "v3"}), json!({"instances": 0})] {
        world.update("/web", change);
    }
    for _ in 0..2 {
        roll_back(&mut world, "/web");
    }
    world.update("/web", json!({"instances": 1}));
    assert_eq!(world.commands("/web"), ["v1"]);
}

#[test]
fn app_that_was_stopped_after_a_failed_migration_stays_stopped_during_the_next() {
    let migration = |command: &str| job(json!({"runOnDeploy": true}), command);
    let web = app("/web", 1, json!({"dependencies": ["/job"]}));
    let mut world = World::running(1, &[migration("exit"), web]);
    world.put(&[migration("crash"), json!({"id": "/web", "cmd": "v2"})]);
    world.run(30.0);
    world.update("/web", json!({"instances": 0}));
    world.put(&[migration("endless"), json!({"id": "/web", "cmd": "v3", "instances": 1})]);
    world.run(30.0);
    assert!(world.ids("/web").is_empty());
}

#[test]
fn restarted_rollback_is_never_rolled_back() {
    let fields = json!({"cpus": 8, "mezzo": {"progressDeadline": 20}});
    let mut world = World::running(1, &[app("/web", 1, fields)]);
    world.update("/web", json!({"cmd": "v2"}));
    world.update("/web", json!({"instances": 2}));
    for change in [Change::RollBackApp(id("/web"), None), Change::Restart(vec![id("/web")])] {
        world.change(change);
        world.run(60.0);
    }
    world.cluster.add_agent();
    world.run(30.0);
    assert_eq!(world.commands("/web"), ["v1"; 2]);
}

#[test]
fn stand_in_starts_although_the_clock_is_behind_the_release() {
    let mut world = World::running(1, &[app("/web", 2, json!({}))]);
    world.clock_error = Duration::from_secs(3600);
    world.put(&[json!({"id": "/web", "cmd": "crash"})]);
    world.clock_error = Duration::ZERO;
    world.run(5.0);

    for task in world.ids("/web") {
        world.cluster.report(&task, TaskState::TaskFailed);
    }
    world.run(30.0);
    let ready = world.scheduler.instances(&id("/web")).filter(|instance| instance.is_ready());
    assert_eq!(ready.count(), 2);
}
