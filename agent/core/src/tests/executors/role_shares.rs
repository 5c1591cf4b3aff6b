//! Tests that one team cannot use up the limits of a framework that it shares with other teams.

use super::*;
use crate::allocate;

fn in_role(role: &str, mut info: v1::TaskInfo) -> v1::TaskInfo {
    info.resources = vec![scalar("cpus", 0.001)];
    allocate(&mut info.resources, role);
    info
}

/// Launches a command task, and returns the message of its rejection, if any.
fn rejection(world: &mut World, role: &str, info: v1::TaskInfo) -> Option<String> {
    world.run_unchecked(&in_role(role, info), framework(&[]), false);
    let update = world.effects.iter().find_map(super::super::sent_update)?;
    Some(update.status?.message().to_owned())
}

#[test]
fn role_leaves_tasks_for_other_roles() {
    let mut world = World::registered();
    let refused = (0..10_000)
        .find_map(|id| rejection(&mut world, &format!("shop/{id}"), task(&id.to_string())))
        .unwrap();
    assert!(refused.starts_with("role 'shop' already has 9000 tasks"), "{refused}");
    assert_eq!(rejection(&mut world, "bank", task("t")), None);
}

#[test]
fn role_leaves_memory_for_other_roles() {
    let mut world = World::registered();
    let large = |id: &str| v1::TaskInfo { name: "x".repeat(3_000_000), ..task(id) };
    let refused = (0..100)
        .find_map(|id| rejection(&mut world, &format!("shop/{id}"), large(&id.to_string())))
        .unwrap();
    assert!(refused.starts_with("the task descriptions of role 'shop'"), "{refused}");
    assert_eq!(rejection(&mut world, "bank", large("t")), None);
}

#[test]
fn executor_that_floods_updates_does_not_stop_launches_of_other_roles() {
    let mut world = World::registered();
    world.run_with(&in_role("shop", executor_task("t")), true, framework(&[]));
    world.executor_call(Some(STREAM), subscribe_call(&[], Vec::new()));

    // Halve the size after each refusal, so that the updates fill all the room that the role has.
    let mut bytes = 3 << 20;
    for uuid in 1..=u8::MAX {
        let data = Some(vec![0; bytes].into());
        let update = v1::TaskStatus { data, ..status("t", TaskState::TaskRunning, uuid) };
        world.executor_call(None, update_call(update));
        if world.transcript().contains("answer 9 503") {
            bytes /= 2;
        }
    }

    let refused = rejection(&mut world, "shop/more", task("u")).unwrap();
    assert!(refused.contains("has not acknowledged"), "{refused}");
    assert_eq!(rejection(&mut world, "bank", task("v")), None);
}
