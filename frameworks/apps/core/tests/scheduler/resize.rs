//! Updates with `resizeInPlace`.

use mezzo_apps_model::api::DeploymentState::{Failed, Succeeded};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::world::{World, app, id};

#[test]
fn tasks_are_kept_only_if_a_resize_is_wanted_sufficient_and_successful() {
    for (is_wanted, old, new, is_kept) in [
        (true, "v1", "v1", true),
        (false, "v1", "v1", false),
        (true, "v1", "v2", false),
        (true, "rigid", "rigid", false),
    ] {
        let mut world = World::running(
            2,
            &[app("/web", 3, json!({"cmd": old, "mezzo": {"resizeInPlace": is_wanted}}))],
        );
        let before = world.ids("/web");

        let plan = world.put(&[json!({"id": "/web", "cpus": 2, "cmd": new})]);
        world.run(30.0);
        assert_eq!(world.state(&plan), Succeeded);

        world.fail_over();
        world.run(30.0);
        assert_eq!(world.ids("/web") == before, is_kept, "{is_wanted} {old} {new}");
    }
}

#[test]
fn new_scheduler_finishes_the_resize() {
    let mut world = World::running(2, &[app("/web", 3, json!({"mezzo": {"resizeInPlace": true}}))]);
    let before = world.ids("/web");
    let plan = world.put(&[json!({"id": "/web", "mem": 256})]);
    world.fail_over();
    world.run(5.0);
    assert_eq!((world.state(&plan), world.ids("/web")), (Succeeded, before));
}

#[test]
fn tasks_shrink_in_steps_and_a_failure_rolls_back() {
    let settings = json!({"resizeInPlace": true, "minHealthyTime": 60, "maxFailures": 1});
    let mut world = World::running(2, &[app("/web", 3, json!({"mezzo": settings}))]);
    let resized = |world: &World| world.tasks("/web", |task| task.status.size.is_some());
    let before = world.ids("/web");
    let plan = world.put(&[json!({"id": "/web", "mem": 64})]);
    world.run(59.0);
    assert_eq!(resized(&world), [true, false, false]);
    world.run(2.0);
    assert_eq!(resized(&world), [true, true, false]);

    world.cluster.report(&before[1], TaskState::TaskFailed);
    world.run(30.0);
    assert_eq!((world.state(&plan), world.scheduler.deployments().count()), (Failed, 0));
    assert_eq!(world.scheduler.catalog().app(&id("/web")).unwrap().mem, 128.0);
    assert_eq!((&world.ids("/web")[2], resized(&world)[2]), (&before[2], false));
}
