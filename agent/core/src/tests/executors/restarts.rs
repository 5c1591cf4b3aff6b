//! Executors outlive their agent.

use super::*;

fn running() -> ObservedState {
    ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None }
}

#[test]
fn executor_survives_agent_restart() {
    let (mut world, container) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    // The executor received this task, but has sent no update yet.
    world.run_in_existing_executor("u");
    world.confirm_resize(&container, 1);
    // The agent sent task `v`, but the executor never received it.
    world.run_in_existing_executor("v");
    world.confirm_resize(&container, 2);
    // Task `w` is still queued on the agent, and has not been sent to the executor.
    world.run_in_existing_executor("w");

    world.restart(config(), &[(&container, running())]);
    world.register(LINK, TERM);
    world.effects.clear();

    let update = update_call(status("t", TaskState::TaskFinished, 3));
    world.executor_call(None, update);
    assert_eq!(executor_lines(&mut world), ["answer 9 403: Executor is not subscribed"]);

    let replayed =
        vec![status("t", TaskState::TaskRunning, 1), status("t", TaskState::TaskFinished, 3)];
    world.executor_call(Some(STREAM), subscribe_call(&["u"], replayed));
    assert_eq!(
        executor_lines(&mut world),
        [
            "answer 9 Subscribed",
            "event 1 SUBSCRIBED",
            "event 1 ACKNOWLEDGED t 1",
            "event 1 ACKNOWLEDGED t 3",
        ]
    );

    let record = &world.records.tasks[&("f".to_owned(), "t".to_owned())];
    assert_eq!(record.updates.len(), 2, "the first update was a duplicate");
    assert_eq!(world.latest("v").reason(), Reason::AgentRestarted);
    assert_eq!(world.latest("v").state(), TaskState::TaskLost);
    assert!(world.records.tasks[&("f".to_owned(), "u".to_owned())].latest.is_none());

    world.confirm_resize(&container, 9);
    assert_eq!(executor_lines(&mut world), ["event 1 LAUNCH w"]);
}

#[test]
fn replayed_acknowledged_updates_are_not_forwarded() {
    let (mut world, container) = World::with_executor();
    world.update("t", TaskState::TaskStarting, 1);
    world.update("t", TaskState::TaskRunning, 2);
    world.acknowledge("t");
    world.acknowledge("t");
    world.restart(config(), &[(&container, running())]);
    let replayed =
        vec![status("t", TaskState::TaskStarting, 1), status("t", TaskState::TaskRunning, 2)];
    world.executor_call(Some(STREAM), subscribe_call(&[], replayed));
    assert!(world.records.tasks.values().next().unwrap().updates.is_empty());
}

#[test]
fn destroys_executor_after_reregistration_timeout() {
    let (mut world, container) = World::with_executor();
    world.restart(config(), &[(&container, running())]);
    world.advance(1.9);
    assert!(!world.transcript().contains("destroy"));
    world.advance(0.2);
    assert!(world.transcript().contains("destroy"));
    world.exited(&container, 9);
    let latest = world.latest("t");
    assert_eq!(latest.state(), TaskState::TaskLost);
    assert_eq!(latest.reason(), Reason::ExecutorReregistrationTimeout);
    assert_eq!(latest.message(), "Executor did not reregister within 2secs");
}

#[test]
fn executor_survives_overload_of_any_length() {
    let (mut world, container) = World::with_executor();
    world.restart(config(), &[(&container, running())]);
    for _ in 0..10 {
        world.handle(Input::PortOverloaded);
        world.advance(100.0);
    }
    assert!(!world.transcript().contains("destroy"));
    world.executor_call(Some(STREAM), subscribe_call(&["t"], Vec::new()));
    world.advance(1000.0);
    assert!(!world.transcript().contains("destroy"));
}

#[test]
fn destroys_missing_executor_after_overload_ends() {
    let (mut world, container) = World::with_executor();
    world.restart(config(), &[(&container, running())]);
    world.handle(Input::PortOverloaded);
    world.advance(149.0);
    assert!(!world.transcript().contains("destroy"));
    world.advance(2.0);
    assert!(world.transcript().contains("destroy"));
    world.exited(&container, 9);
    assert_eq!(world.latest("t").reason(), Reason::ExecutorReregistrationTimeout);
}

#[test]
fn partition_aware_framework_gets_precise_state() {
    let mut world = World::registered();
    let partition_aware = || framework(&[capability::Type::PartitionAware]);
    world.run_with(&executor_task("t"), true, partition_aware());
    let container = world.container_of("t");
    world.started(&container);
    world.subscribe(STREAM);
    world.restart(config(), &[(&container, running())]);
    world.advance(3.0);
    world.exited(&container, 9);
    assert_eq!(world.latest("t").state(), TaskState::TaskGone);
}

#[test]
fn executor_recovery_follows_observed_container() {
    // Case: the agent restarts before the executor's container has started.
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.restart(config(), &[(&container, ObservedState::NotStarted)]);
    assert_eq!(world.latest("t").reason(), Reason::AgentRestarted);
    assert!(world.records.executors.is_empty());

    // Case: the agent restarts while the container is launching. The tasks stay queued and are
    // delivered later.
    let mut world = World::registered();
    world.run_group(&["a", "b"], true);
    let container = world.container_of("a");
    world.restart(config(), &[(&container, ObservedState::Launching)]);
    world.started(&container);
    world.confirm_resize(&container, 1);
    world.subscribe(STREAM);
    assert!(executor_lines(&mut world).contains(&"event 1 LAUNCH_GROUP a b".to_owned()));

    // Case: the executor exited while the agent was down.
    let (mut world, container) = World::with_executor();
    let exit = CommandExit::Status(0);
    world.restart(config(), &[(&container, ObservedState::Ended { exit, limitation: None })]);
    assert_eq!(world.latest("t").reason(), Reason::ExecutorTerminated);

    // Case: the agent restarts while the executor is shutting down.
    let (mut world, container) = World::with_executor();
    world.shutdown_executor();
    world.restart(config(), &[(&container, running())]);
    world.subscribe(STREAM);
    assert_eq!(executor_lines(&mut world), ["answer 9 Subscribed", "event 1 SHUTDOWN"]);
    world.advance(6.0);
    assert!(world.transcript().contains("destroy"));

    // Case: the host rebooted.
    let (mut world, _) = World::with_executor();
    let mut rebooted = config();
    rebooted.boot_id = "boot-2".into();
    world.restart(rebooted, &[]);
    assert!(world.records.executors.is_empty() && world.records.tasks.is_empty());
}

#[test]
fn drops_queued_task_whose_secrets_were_lost() {
    let (mut world, container) = World::with_executor();
    let secret = v1::Secret {
        r#type: Some(v1::secret::Type::Value as i32),
        value: Some(v1::secret::Value { data: b"hunter2".as_slice().into() }),
        reference: None,
    };
    let variable = v1::environment::Variable { secret: Some(secret), ..Default::default() };
    let environment = Some(v1::Environment { variables: vec![variable] });
    let check = v1::CommandInfo { environment, ..Default::default() };
    let task_with_secret = |id: &str| {
        let check = v1::HealthCheck { command: Some(check.clone()), ..Default::default() };
        v1::TaskInfo { health_check: Some(check), ..executor_task(id) }
    };

    world.run_with(&task_with_secret("u"), false, framework(&[]));
    let record = |world: &World, id: &str| {
        world.records.tasks[&("f".to_owned(), id.to_owned())].task_info.clone()
    };
    let contains_secret = |bytes: &[u8]| bytes.windows(7).any(|part| part == b"hunter2");
    assert!(!contains_secret(&record(&world, "u")));

    world.effects.clear();
    world.confirm_resize(&container, 1);
    let delivered = world.effects.iter().any(|effect| match effect {
        Effect::ExecutorEvent { event, .. } => match &**event {
            ExecutorEvent::Launch(task) => contains_secret(&task.raw),
            _ => false,
        },
        _ => false,
    });
    assert!(delivered, "the executor must receive the secret");

    // Task `v` is still queued when the agent restarts, so the agent loses its secret and cannot
    // deliver it.
    world.run_with(&task_with_secret("v"), false, framework(&[]));
    world.restart(config(), &[(&container, running())]);
    world.register(LINK, TERM);
    world.executor_call(Some(STREAM), subscribe_call(&["t", "u"], Vec::new()));
    assert_eq!(world.latest("v").reason(), Reason::AgentRestarted);
}

#[test]
fn launch_lost_without_restart_does_not_blame_restart() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    world.started(&container);
    world.subscribe(STREAM);
    world.executor_call(Some(crate::ExecutorStreamId(2)), subscribe_call(&[], Vec::new()));
    assert_eq!(world.latest("t").reason(), Reason::ExecutorUnregistered);
}
