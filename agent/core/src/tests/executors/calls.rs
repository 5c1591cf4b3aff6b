//! Calls from executors, and events to executors.

use super::*;

#[test]
fn accepts_duplicate_update_once() {
    let (mut world, _) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    world.update("t", TaskState::TaskRunning, 1);
    assert_eq!(world.records.tasks.values().next().unwrap().updates.len(), 1);

    world.update("t", TaskState::TaskFinished, 2);
    world.update("t", TaskState::TaskFailed, 3);
    assert_eq!(world.records.tasks.values().next().unwrap().updates.len(), 2);
    world.effects.clear();

    // An update of an unknown task is acknowledged too, so the executor stops resending it.
    world.update("unknown", TaskState::TaskRunning, 4);
    assert_eq!(executor_lines(&mut world), ["event 1 ACKNOWLEDGED unknown 4", "answer 9 Accepted"]);
    assert_eq!(world.core.statistics().updates_invalid, 1);
}

#[test]
fn refuses_calls_like_mesos() {
    let mut world = World::registered();
    let answer_to = |world: &mut World, call: Call| {
        world.executor_call(None, call);
        executor_lines(world).join(" ")
    };

    let update = || update_call(status("t", TaskState::TaskRunning, 1));
    assert_eq!(answer_to(&mut world, update()), "answer 9 400: Framework cannot be found");

    world.run_in_new_executor("t");
    assert_eq!(answer_to(&mut world, update()), "answer 9 403: Executor is not subscribed");
    let other = Call { executor_id: v1::ExecutorId { value: "x".into() }, ..update() };
    assert_eq!(answer_to(&mut world, other), "answer 9 400: Executor cannot be found");

    // A heartbeat is accepted even if its framework id is unknown.
    let heartbeat =
        Call { framework_id: v1::FrameworkId::default(), ..call(call::Type::Heartbeat) };
    assert_eq!(answer_to(&mut world, heartbeat), "answer 9 Accepted");

    let unknown = Call { r#type: Some(77), ..call(call::Type::Unknown) };
    world.subscribe(STREAM);
    world.effects.clear();
    assert_eq!(answer_to(&mut world, unknown), "answer 9 501: call type 77 is unknown");
}

/// An executor's token is rejected if it was issued for an earlier container of that executor.
/// Leftover processes of that container may still have the token.
#[test]
fn token_is_valid_only_for_its_container() {
    let (mut world, container) = World::with_executor();
    world.effects.clear();
    let answer_with_token = |world: &mut World, container: ContainerId| {
        let call = Box::new(update_call(status("t", TaskState::TaskRunning, 1)));
        let request = RequestId(9);
        let container = Some(container);
        world.handle(Input::ExecutorCall { request, stream: None, container, upid: None, call });
        executor_lines(world).join(" ")
    };

    let refusal = answer_with_token(&mut world, "earlier".into());
    assert!(
        refusal.starts_with("answer 9 403: the executor token is no longer valid"),
        "{refusal}"
    );
    assert!(answer_with_token(&mut world, container).ends_with("answer 9 Accepted"));
}

#[test]
fn validation_names_missing_field() {
    let error_after = |change: fn(&mut v1::TaskStatus)| {
        let mut sent = status("t", TaskState::TaskRunning, 1);
        change(&mut sent);
        validate_call(&update_call(sent)).unwrap_err().to_string()
    };

    assert!(error_after(|s| s.uuid = None).ends_with("Expecting 'uuid' to be present"));
    assert!(error_after(|s| s.uuid = Some(vec![1; 15].into())).contains("15 bytes"));
    assert!(error_after(|s| s.source = None).contains("SOURCE_EXECUTOR"));
    assert!(error_after(|s| s.set_state(TaskState::TaskStaging)).contains("TASK_STAGING"));
    let set_other_executor =
        |s: &mut v1::TaskStatus| s.executor_id = Some(v1::ExecutorId { value: "x".into() });
    assert!(error_after(set_other_executor).contains("does not match"));

    assert!(validate_call(&Call::default()).unwrap_err().to_string().contains("'type'"));
    for (kind, part) in [
        (call::Type::Subscribe, "subscribe"),
        (call::Type::Update, "update"),
        (call::Type::Message, "message"),
    ] {
        let error = validate_call(&call(kind)).unwrap_err().to_string();
        assert_eq!(
            error,
            format!("Failed to validate Executor::Call: Expecting '{part}' to be present")
        );
    }
}

/// An executor must not report TASK_UNREACHABLE or TASK_UNKNOWN. The operator API does not count
/// the resources of tasks in these states, so an executor could hide a running task.
#[test]
fn refuses_states_that_hide_a_running_task() {
    for state in [TaskState::TaskUnreachable, TaskState::TaskUnknown] {
        let error = validate_call(&update_call(status("t", state, 1))).unwrap_err().to_string();
        assert!(error.contains(state.as_str_name()), "{error}");
        let (mut world, _) = World::with_executor();
        let replayed = subscribe_call(&["t"], vec![status("t", state, 1)]);
        world.executor_call(Some(ExecutorStreamId(2)), replayed);
        assert!(!world.has_status("t"));
    }
}

#[test]
fn forwards_messages_while_receiver_is_connected() {
    let (mut world, _) = World::with_executor();
    let message = || {
        master_to_agent::Message::ExecutorMessage(ExecutorMessage {
            framework_id: "f".into(),
            executor_id: "e".into(),
            data: b"hi".to_vec().into(),
        })
    };

    world.send_as_master(message());
    assert_eq!(executor_lines(&mut world), ["event 1 MESSAGE"]);

    let data = b"ho".to_vec().into();
    let message_call = Call { message: Some(call::Message { data }), ..call(call::Type::Message) };
    world.executor_call(None, message_call);
    assert!(world.transcript().contains("send message of executor e"));

    world.handle(Input::ExecutorGone { stream: STREAM });
    world.send_as_master(message());
    assert_eq!(executor_lines(&mut world), Vec::<String>::new());
    assert_eq!(world.core.statistics().messages_invalid, 1);
}

#[test]
fn new_subscription_replaces_old_stream() {
    let (mut world, _) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    world.effects.clear();

    world.subscribe(ExecutorStreamId(2));
    assert_eq!(
        executor_lines(&mut world),
        [
            "answer 9 Subscribed",
            "close executor 1: the executor subscribed again",
            "event 2 SUBSCRIBED",
        ]
    );

    // Closing the old stream has no effect.
    world.handle(Input::ExecutorGone { stream: STREAM });
    world.kill("t", None);
    assert_eq!(executor_lines(&mut world), ["event 2 KILL t"]);
}

#[test]
fn unknown_task_fields_reach_executor() {
    let mut world = World::registered();
    let mut raw = executor_task("t").encode_to_vec();
    // Append a protobuf field that `TaskInfo` does not define: number 900, with the varint value 7.
    raw.extend([0xa0, 0x38, 0x07]);

    world.sequence += 1;
    world.send_as_master(master_to_agent::Message::RunTask(Box::new(RunTask {
        position: Some(LaunchPosition { term: TERM, sequence: world.sequence }),
        framework_info: Some(framework(&[])),
        task_info: raw.clone().into(),
        launch_executor: true,
        role: String::new(),
        secrets_error: None,
    })));

    world.subscribe(STREAM);
    let launched = world.effects.iter().find_map(|effect| match effect {
        Effect::ExecutorEvent { event, .. } => match &**event {
            ExecutorEvent::Launch(task) => Some(task.raw.clone()),
            _ => None,
        },
        _ => None,
    });

    let launched = launched.unwrap();
    assert!(launched.windows(3).any(|part| part == [0xa0, 0x38, 0x07]));
    let mut info = v1::TaskInfo::decode(launched).unwrap();
    let framework_id = info.executor.as_mut().unwrap().framework_id.take();
    assert_eq!(info, v1::TaskInfo::decode(&*raw).unwrap());
    assert_eq!(
        framework_id.unwrap().value,
        "f",
        "the agent must fill in the framework id, as Mesos does"
    );
}

#[test]
fn subscribed_event_has_expected_fields() {
    let mut world = World::registered();
    world.run_in_new_executor("t");
    world.subscribe(STREAM);

    let subscribed = world.effects.iter().find_map(|effect| match effect {
        Effect::ExecutorEvent { event, .. } => match &**event {
            ExecutorEvent::Other(event) if event.r#type() == event::Type::Subscribed => {
                event.subscribed.clone()
            }
            _ => None,
        },
        _ => None,
    });

    let subscribed = subscribed.unwrap();
    assert_eq!(subscribed.executor_info.framework_id.unwrap().value, "f");
    assert_eq!(subscribed.framework_info.id.unwrap().value, "f");
    assert_eq!(subscribed.agent_info.id.unwrap().value, "S0");
    assert!(subscribed.container_id.is_some());
}

/// Simulates an attack: an executor sends a SUBSCRIBE call with very many small updates. Each
/// update makes the agent queue a much larger ACKNOWLEDGED event.
#[test]
fn limits_updates_acknowledged_per_subscribe() {
    let (mut world, _) = World::with_executor();
    let mut subscribe = |stream: u64, count: usize| {
        let updates = vec![status("unknown", TaskState::TaskRunning, 1); count];
        world.executor_call(Some(ExecutorStreamId(stream)), subscribe_call(&["t"], updates));
        let lines = executor_lines(&mut world);
        let first = lines.iter().find(|line| line.starts_with("event"));
        assert_eq!(first, Some(&format!("event {stream} SUBSCRIBED")));
        let acknowledged = lines.iter().filter(|line| line.contains("ACKNOWLEDGED")).count();
        let closed = format!("close executor {stream}:");
        (acknowledged, lines.iter().any(|line| line.starts_with(&closed)))
    };

    let limit = crate::REPLAYED_UPDATES_MAX;
    assert_eq!(subscribe(2, 2 * limit), (limit, true));
    assert_eq!(subscribe(3, limit), (limit, false));
}
