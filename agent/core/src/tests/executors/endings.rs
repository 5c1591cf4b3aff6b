//! Termination of executors and their tasks.

use mezzo_proto::internal::v1::{ListTasks, Registered};

use super::*;
use crate::LinkId;

#[test]
fn destroys_executor_after_registration_timeout() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.started(&container);

    world.advance(59.0);
    world.effects.clear();
    world.advance(2.0);
    assert!(world.transcript().contains("destroy"));

    world.exited(&container, 9);
    let latest = world.latest("t");
    assert_eq!(latest.state(), TaskState::TaskFailed);
    assert_eq!(latest.reason(), Reason::ExecutorRegistrationTimeout);
    assert_eq!(latest.message(), "Executor did not register within 1mins");
    assert_eq!(world.executor_exit_statuses(), [9]);

    world.destroyed(&container);
    assert!(world.records.containers.is_empty());
}

#[test]
fn registration_timeout_starts_after_the_pull() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.pulling(&container, "1 MB");
    world.advance(600.0);
    world.pulled(&container);
    world.started(&container);
    world.advance(59.0);
    assert!(!world.transcript().contains("destroy"));
    world.advance(2.0);
    assert!(world.transcript().contains("destroy"));
}

#[test]
fn executor_exit_ends_its_tasks() {
    let (mut world, container) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    world.run_in_existing_executor("u");

    world.exited(&container, 256);
    for id in ["t", "u"] {
        let latest = world.latest(id);
        assert_eq!(latest.state(), TaskState::TaskFailed);
        assert_eq!(latest.reason(), Reason::ExecutorTerminated);
        assert_eq!(latest.message(), "Executor terminated: Command exited with status 1");
    }
    assert_eq!(world.executor_exit_statuses(), [256]);
    assert!(world.records.executors.is_empty());

    // A task arrives after the executor has exited.
    world.run_in_existing_executor("v");
    assert_eq!(world.latest("v").state(), TaskState::TaskLost);
    assert_eq!(world.latest("v").reason(), Reason::ExecutorTerminated);
}

#[test]
fn reports_exit_during_registration_only_if_registration_lists_executor() {
    for (registers_again, expected) in [(false, vec![256]), (true, Vec::new())] {
        let (mut world, container) = World::with_executor();
        let link = LinkId(2);
        world.handle(Input::LinkUp { link });
        world.exited(&container, 256);
        assert!(world.executor_exit_statuses().is_empty());

        if registers_again {
            world
                .send_as_master_on(link, master_to_agent::Message::ListTasks(ListTasks::default()));
        }
        let registered = Registered { agent_id: "S0".into(), term: TERM, ..Registered::default() };
        world.send_as_master_on(link, master_to_agent::Message::Registered(registered));
        assert_eq!(world.executor_exit_statuses(), expected);
    }
}

#[test]
fn exceeded_limit_becomes_task_reason() {
    let (mut world, container) = World::with_executor();
    let limitation = Limitation {
        reason: Reason::ContainerLimitationMemory,
        message: "too much".into(),
        resources: vec![scalar("mem", 64.0)],
        memory_limit_bytes: None,
    };

    world.limited(&container, limitation);
    world.exited(&container, 9);
    let latest = world.latest("t");
    assert_eq!(latest.reason(), Reason::ContainerLimitationMemory);
    assert_eq!(latest.limitation.unwrap().resources.len(), 1);
}

#[test]
fn exceeded_limit_survives_agent_crash() {
    let (mut world, container) = World::with_executor();
    let reason = Reason::ContainerLimitationDisk;
    let resources = vec![scalar("disk", 64.0)];
    world.limited(
        &container,
        Limitation { reason, message: "too much".into(), resources, memory_limit_bytes: None },
    );

    let ended = ObservedState::Ended { exit: CommandExit::Status(9), limitation: None };
    world.restart(config(), &[(&container, ended)]);
    let latest = world.latest("t");
    assert_eq!(latest.reason(), reason);
    assert_eq!(latest.limitation.unwrap().resources, [scalar("disk", 64.0)]);
}

#[test]
fn failed_executor_launch_ends_tasks() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.run_in_existing_executor("u");

    let message = "no such user".to_owned();
    world.handle(Input::Container(ContainerEvent::LaunchFailed {
        stage: LaunchStage::Launch,
        container: container.clone(),
        message,
    }));

    for id in ["t", "u"] {
        let latest = world.latest(id);
        assert_eq!(latest.reason(), Reason::ContainerLaunchFailed);
        assert_eq!(latest.message(), "Failed to launch container: no such user");
    }
    assert_eq!(world.executor_exit_statuses(), [-1]);
}

#[test]
fn shutdown_gives_the_executor_its_grace_period() {
    let (mut world, container) = World::with_executor();
    world.shutdown_executor();
    assert_eq!(executor_lines(&mut world), ["event 1 SHUTDOWN"]);

    world.run_in_existing_executor("u");
    assert_eq!(world.latest("u").reason(), Reason::ExecutorTerminated);

    world.advance(4.0);
    world.update("t", TaskState::TaskKilled, 1);
    assert_eq!(world.latest("t").state(), TaskState::TaskKilled);

    world.effects.clear();
    world.advance(1.5);
    assert!(world.transcript().starts_with("destroy after"));

    world.exited(&container, 9);
    assert!(world.records.executors.is_empty());
}

#[test]
fn executor_can_override_shutdown_grace_period() {
    let mut world = World::registered();
    let mut info = executor_task("t");
    let period = Some(v1::DurationInfo { nanoseconds: 60_000_000_000 });
    info.executor.as_mut().unwrap().shutdown_grace_period = period;
    world.run_with(&info, true, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);
    world.subscribe(STREAM);

    world.shutdown_executor();
    world.advance(59.0);
    assert!(!world.transcript().contains("destroy"));
    world.advance(2.0);
    assert!(world.transcript().contains("destroy"));
}

#[test]
fn framework_removal_and_departure_shut_executors_down() {
    let (mut world, container) = World::with_executor();
    world.shutdown_framework();
    assert_eq!(executor_lines(&mut world), ["event 1 SHUTDOWN"]);
    world.exited(&container, 0);
    world.destroyed(&container);
    assert!(world.records.tasks.is_empty() && world.records.executors.is_empty());

    let (mut world, container) = World::with_executor();
    world.handle(Input::Leave);
    assert_eq!(executor_lines(&mut world), ["event 1 SHUTDOWN"]);
    world.exited(&container, 0);
    world.destroyed(&container);
    assert!(world.transcript().contains("left None"));
}

#[test]
fn drops_task_when_master_disagrees_about_executor() {
    let mut world = World::registered();
    // The master sends a task for an executor that it believes to be running, but the agent has no
    // such executor.
    world.run_in_existing_executor("t");
    assert_eq!(world.latest("t").reason(), Reason::ExecutorTerminated);
    assert_eq!(world.executor_exit_statuses(), [] as [i32; 0]);

    // The master asks for a new executor (task `v`) while an executor with that id is running. The
    // agent shuts the running executor down.
    let container = world.run_in_new_executor("u");
    world.started(&container);
    world.subscribe(STREAM);
    world.run_with(&executor_task("v"), true, framework(&[]));
    assert_eq!(world.latest("v").reason(), Reason::ExecutorTerminated);
    assert!(executor_lines(&mut world).contains(&"event 1 SHUTDOWN".to_owned()));
}

#[test]
fn rejects_default_executor_with_advice() {
    let mut world = World::registered();
    let mut info = executor_task("t");
    let executor_info = info.executor.as_mut().unwrap();
    executor_info.r#type = Some(v1::executor_info::Type::Default as i32);
    executor_info.command = None;

    world.run_with(&info, true, framework(&[]));
    let latest = world.latest("t");
    assert_eq!((latest.state(), latest.reason()), (TaskState::TaskError, Reason::TaskInvalid));
    assert!(latest.message().contains("CUSTOM"), "{}", latest.message());
    assert_eq!(
        world.executor_exit_statuses(),
        [-1],
        "the master must learn that the executor does not exist"
    );
}

/// Once its framework is removed, an executor gets only the default grace period, even if it has a
/// longer one or is already shutting down.
#[test]
fn framework_removal_caps_executor_grace_period() {
    for shut_down_before in [false, true] {
        let mut world = World::registered();
        let mut info = executor_task("t");
        let period = Some(v1::DurationInfo { nanoseconds: i64::MAX });
        info.executor.as_mut().unwrap().shutdown_grace_period = period;
        world.run_with(&info, true, framework(&[]));
        let container = world.container_of("t");
        world.started(&container);
        world.subscribe(STREAM);

        if shut_down_before {
            world.shutdown_executor();
        }
        world.shutdown_framework();
        world.transcript();
        world.advance(5.1);
        assert!(world.transcript().contains("destroy"), "shut down before: {shut_down_before}");
    }
}
