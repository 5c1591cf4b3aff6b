//! Kills of tasks that run in an executor.

use super::*;

#[test]
fn task_group_is_delivered_and_killed_together() {
    let mut world = World::registered();
    world.run_group(&["a", "b"], true);
    let container = world.container_of("a");
    assert_eq!(world.container_of("b"), container);
    world.run_group(&["c", "d"], false);
    world.started(&container);

    world.kill("c", None);
    assert_eq!(world.latest("d").reason(), Reason::TaskKilledDuringLaunch);

    world.effects.clear();
    world.subscribe(STREAM);
    assert_eq!(
        executor_lines(&mut world),
        ["answer 9 Subscribed", "event 1 SUBSCRIBED", "event 1 LAUNCH_GROUP a b"]
    );
}

#[test]
fn destroys_executor_whose_queued_tasks_were_killed() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.kill("t", None);
    assert_eq!(world.latest("t").state(), TaskState::TaskKilled);
    assert!(world.transcript().contains("destroy"));
    world.destroyed(&container);
    assert!(world.records.executors.is_empty() && world.records.containers.is_empty());
    assert_eq!(world.executor_exit_statuses(), [-1]);
}

#[test]
fn kill_is_delegated_to_executor() {
    let (mut world, _) = World::with_executor();
    world.kill("t", Some(grace(2.0)));
    assert_eq!(executor_lines(&mut world), ["event 1 KILL t"]);
    // The agent leaves the kill to the executor, and never sends SIGKILL itself.
    world.advance(60.0);
    assert_eq!(world.transcript(), "");
    world.update("t", TaskState::TaskKilled, 1);
    assert_eq!(world.latest("t").state(), TaskState::TaskKilled);
}

#[test]
fn repeats_kill_when_executor_resubscribes() {
    let (mut world, _) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    world.handle(Input::ExecutorGone { stream: STREAM });
    world.effects.clear();
    world.kill("t", Some(grace(2.0)));
    assert_eq!(executor_lines(&mut world), Vec::<String>::new());
    world.subscribe(ExecutorStreamId(2));
    assert_eq!(
        executor_lines(&mut world),
        ["answer 9 Subscribed", "event 2 SUBSCRIBED", "event 2 KILL t"]
    );
}
