//! Drains of an agent that runs executors.

use super::*;
use crate::tests::drains::drain;

/// Checks that the agent destroys a container after `seconds`, and not half a second earlier.
fn assert_destroys_after(world: &mut World, seconds: f64) {
    world.advance(seconds - 0.5);
    assert!(!world.transcript().contains("destroy"));
    world.advance(0.5);
    assert!(world.transcript().contains("destroy"));
}

fn restart(world: &mut World, container: &ContainerId) {
    let running = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(container, running)]);
}

#[test]
fn drain_destroys_executor_that_ignores_kill() {
    let (mut world, container) = World::with_executor();
    drain(&mut world, Some(1.0), false);
    assert_eq!(executor_lines(&mut world), ["event 1 KILL t"]);
    assert_destroys_after(&mut world, 6.0);
    world.destroyed(&container);
    let status = world.latest("t");
    assert_eq!((status.state(), status.reason()), (TaskState::TaskKilled, Reason::AgentDraining));
}

#[test]
fn repeated_drain_sets_deadline_but_does_not_postpone_it() {
    let (mut world, _) = World::with_executor();
    drain(&mut world, None, false);
    world.advance(30.0);
    drain(&mut world, Some(1.0), false);
    world.advance(2.0);
    drain(&mut world, Some(1.0), false);
    assert_destroys_after(&mut world, 4.0);
}

#[test]
fn drain_shuts_executor_down_after_its_last_update() {
    let (mut world, _) = World::with_executor();
    drain(&mut world, Some(1.0), false);
    world.advance(2.0);
    world.effects.clear();

    world.update("t", TaskState::TaskFinished, 1);
    assert_eq!(
        executor_lines(&mut world),
        ["event 1 ACKNOWLEDGED t 1", "answer 9 Accepted", "event 1 SHUTDOWN"]
    );
    assert_eq!(world.latest("t").state(), TaskState::TaskFinished);

    // The master considers the drain complete, so an operator can already reactivate the agent.
    let ended = mezzo_proto::internal::v1::Drain { config: None, ended: true };
    world.send_as_master(master_to_agent::Message::Drain(ended));
    assert_destroys_after(&mut world, 1.0);
}

#[test]
fn drain_shuts_idle_executor_down() {
    let (mut world, _) = World::with_executor();
    world.update("t", TaskState::TaskFinished, 1);
    world.effects.clear();
    drain(&mut world, None, false);
    assert_eq!(executor_lines(&mut world), ["event 1 SHUTDOWN"]);
    assert_destroys_after(&mut world, config().executor_shutdown_grace.as_secs_f64());
}

#[test]
fn drain_destroys_executor_that_ignores_kill_after_restart() {
    let (mut world, container) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    drain(&mut world, Some(1.0), false);
    restart(&mut world, &container);
    world.subscribe(STREAM);
    assert_destroys_after(&mut world, 6.0);
}

#[test]
fn drain_caps_shutdown_grace_period_after_restart() {
    let (mut world, container) = World::with_executor();
    drain(&mut world, Some(1.0), false);
    world.update("t", TaskState::TaskFinished, 1);
    restart(&mut world, &container);
    assert_destroys_after(&mut world, 1.0);
}
