//! `mezzo app run`.

use mezzo_apps_core::{Change, Command};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{RunCommand, RunState};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use serde_json::json;

use crate::projects::{after, database, releases};
use crate::world::{World, id};

fn started(detach: bool) -> (World, PathId) {
    let mut world = after(&[&[database("v1", &[])]]);
    world.put(&[json!({"id": "/shop/db", "mem": 999_999})]);

    let command = RunCommand { command: vec!["check".to_owned()], detach, ..RunCommand::default() };
    let plan = world.change(Change::Run(id("/shop/db"), command));
    world.run(5.0);
    (world, plan.apps.keys().next().unwrap().clone())
}

#[test]
fn command_runs_with_the_stable_release_until_its_client_has_gone() {
    let (mut world, job) = started(false);
    assert_eq!(world.tasks(job.as_str(), |task| task.volume().is_some()), [false]);
    for _ in 0..3 {
        world.execute(Command::KeepAlive(job.clone())).unwrap();
        world.run(50.0);
        assert_eq!(world.commands(job.as_str()), ["exec 'check'"]);
    }

    world.run(20.0);
    assert!(world.ids(job.as_str()).is_empty() && world.scheduler.catalog().app(&job).is_none());
    assert!(releases(&world).iter().all(|release| !release.apps.contains_key(&job)));
}

#[test]
fn detached_command_needs_no_client_and_is_never_repeated() {
    let (mut world, job) = started(true);
    world.fail_over();
    world.run(4000.0);

    let task = world.ids(job.as_str()).remove(0);
    world.cluster.tasks.get_mut(&task).unwrap().status.set_reason(Reason::ContainerPreempted);
    world.cluster.report(&task, TaskState::TaskGone);
    world.run(100.0);
    assert!(world.ids(job.as_str()).is_empty());
    assert_eq!(world.scheduler.runs(&job)[0].state, RunState::Stopped);

    world.run(3600.0);
    assert!(world.scheduler.catalog().app(&job).is_none());
}
