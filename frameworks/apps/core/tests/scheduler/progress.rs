//! The answers to `--wait`, and the requests that need no force.

use mezzo_apps_core::{Change, Error};
use mezzo_apps_model::api::DeploymentState::{AwaitingPromotion, Failed, Succeeded};
use serde_json::json;

use crate::world::{World, app, id, job};

#[test]
fn ready_canary_hides_no_other_app() {
    let mut world = World::running(1, &[app("/web", 2, json!({"mezzo": {"canary": 1}}))]);
    let worker = app("/worker", 1, json!({"cpus": 99, "mezzo": {"progressDeadline": 30}}));
    let query = world.apply(&[json!({"id": "/web", "cmd": "v2"}), worker]).unwrap();
    assert_eq!(world.wait(&query), Failed);
}

#[test]
fn repeated_request_fails_again() {
    let too_many = app("/web", 5, json!({"cpus": 8, "mezzo": {"progressDeadline": 10}}));
    for file in [[too_many], [job(json!({}), "crash")]] {
        let mut world = World::new(1);
        for _ in 0..2 {
            let query = world.apply(&file).unwrap();
            assert_eq!(world.wait(&query), Failed);
        }
    }
}

#[test]
fn next_leader_knows_the_outcome() {
    for (command, expected) in [("crash", Failed), ("v2", Succeeded)] {
        let mut world = World::running(1, &[app("/web", 1, json!({"mezzo": {"maxFailures": 1}}))]);
        let query = world.apply(&[json!({"id": "/web", "cmd": command})]).unwrap();
        world.run(30.0);
        world.fail_over();
        assert_eq!(world.wait(&query), expected);
    }
}

#[test]
fn only_a_release_that_replaces_a_progressing_release_needs_force() {
    let mut world = World::running(1, &[app("/web", 1, json!({"mezzo": {"canary": 1}}))]);
    let release = world.apply(&[json!({"id": "/web", "cmd": "v2"})]).unwrap();
    let next = [json!({"id": "/web", "cmd": "v3"})];
    assert!(matches!(world.apply(&next), Err(Error::Locked(_))));

    let scaling = world.apply(&[json!({"id": "/web", "instances": 2, "mezzo": {"canary": 0}})]);
    assert_eq!(scaling.unwrap().deployment_id, release.deployment_id);
    world.fail_over();
    assert_eq!(world.wait(&release), AwaitingPromotion);
    assert_eq!(world.commands("/web"), ["v1", "v2", "v1"]);

    world.apply(&next).unwrap();
    assert_eq!(world.wait(&release), Failed);
}

#[test]
fn wait_fails_if_the_scaling_was_cancelled() {
    let mut world = World::running(1, &[app("/web", 1, json!({"cpus": 10}))]);
    let query = world.apply(&[json!({"id": "/web", "instances": 5})]).unwrap();
    world.run(5.0);
    let deployment = world.scheduler.deployment_of(&id("/web")).unwrap().plan().id;
    world.change(Change::RollBack(deployment));
    assert_eq!(world.wait(&query), Failed);

    world.fail_over();
    assert_eq!(world.wait(&query), Failed);
}

#[test]
fn wait_fails_for_a_changed_job_that_has_never_succeeded() {
    let mut world = World::new(1);
    let query = world.apply(&[job(json!({}), "crash")]).unwrap();
    assert_ne!(world.wait(&query), Succeeded);
    let query = world.apply(&[json!({"id": "/job", "env": {"A": "1"}})]).unwrap();
    assert_ne!(world.wait(&query), Succeeded);
}
