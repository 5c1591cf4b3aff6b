//! Tests of an executor's subscription, run against a fake agent.

mod fake_agent;

use std::time::Duration;

use mezzo_sdk::v1::executor::{Event as WireEvent, call, event};
use mezzo_sdk::v1::{self, TaskState, task_status::Source};
use mezzo_sdk::{
    CallError, ConnectError, Environment, Executor, ExecutorCalls, ExecutorEvent, ExecutorEvents,
    ServerKind, SubscriptionEnd, Transport, task_status,
};

use self::fake_agent::{FakeAgent, Session};

const TRANSPORTS: [Transport; 3] = [Transport::Grpc, Transport::Http, Transport::HttpJson];

fn environment(agent: &str) -> Environment {
    Environment {
        agent: agent.to_owned(),
        framework_id: v1::FrameworkId { value: "framework-1".to_owned() },
        executor_id: v1::ExecutorId { value: "executor-1".to_owned() },
        checkpoint: true,
        recovery_timeout: Duration::from_secs(60),
        subscription_backoff_max: Duration::from_millis(5),
        shutdown_grace: Duration::from_secs(5),
        token: None,
    }
}

async fn subscribe(
    agent: &mut FakeAgent,
    environment: Environment,
    transport: Transport,
) -> (ExecutorCalls, ExecutorEvents, Session) {
    let executor = Executor::new(environment).transport(transport);
    let (started, (session, _)) = tokio::join!(executor.start(), agent.accept_subscription());
    let (calls, mut events) = started.expect("subscribed");
    assert!(matches!(events.next().await, Ok(ExecutorEvent::Subscribed { .. })));
    (calls, events, session)
}

fn status(task: &str, state: TaskState) -> v1::TaskStatus {
    task_status(v1::TaskId { value: task.to_owned() }, state)
}

async fn next_launched_task(events: &mut ExecutorEvents) -> String {
    match events.next().await.expect("an event") {
        ExecutorEvent::Launch(task) => task.task_id.value,
        other => panic!("not a launch: {other:?}"),
    }
}

/// Sends an update from the executor and has the fake agent answer it with 202. Returns the status
/// that the agent received.
async fn update(
    calls: &ExecutorCalls,
    session: &mut Session,
    status: v1::TaskStatus,
) -> v1::TaskStatus {
    let (result, received) = tokio::join!(calls.update(status), async {
        let (seq, status) = session.next_update().await;
        session.answer(seq, 202, "").await;
        status
    });
    result.expect("the call should be accepted");
    received
}

#[tokio::test]
async fn update_fills_in_required_fields() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = environment(&agent.address);
        let (calls, mut events, mut session) = subscribe(&mut agent, environment, transport).await;
        session.launch("a").await;
        assert_eq!(next_launched_task(&mut events).await, "a");

        let received = update(&calls, &mut session, status("a", TaskState::TaskRunning)).await;
        assert_eq!(received.state(), TaskState::TaskRunning);
        assert_eq!(received.source, Some(Source::Executor as i32));
        assert_eq!(received.executor_id.as_ref().map(|id| id.value.as_str()), Some("executor-1"));
        assert!(received.timestamp.is_some_and(|seconds| seconds > 1e9));
        let uuid = received.uuid.clone().expect("a uuid");
        assert_eq!(uuid.len(), 16);

        let other = update(&calls, &mut session, status("a", TaskState::TaskRunning)).await;
        assert_ne!(other.uuid, received.uuid);

        session.acknowledge(&received).await;
        match events.next().await {
            Ok(ExecutorEvent::Acknowledged { task_id, uuid: acknowledged_uuid }) => {
                assert_eq!(
                    (task_id.value.as_str(), acknowledged_uuid.as_slice()),
                    ("a", uuid.as_ref())
                );
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn resubscription_resends_unacknowledged_tasks_and_updates() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = environment(&agent.address);
        let (calls, mut events, mut session) = subscribe(&mut agent, environment, transport).await;
        for task in ["a", "b"] {
            session.launch(task).await;
            assert_eq!(next_launched_task(&mut events).await, task);
        }

        let first = update(&calls, &mut session, status("a", TaskState::TaskRunning)).await;
        session.acknowledge(&first).await;
        assert!(matches!(events.next().await, Ok(ExecutorEvent::Acknowledged { .. })));
        let second = update(&calls, &mut session, status("a", TaskState::TaskFinished)).await;

        // The connection breaks before the response. The update is buffered, so the call succeeds.
        let (result, third) =
            tokio::join!(calls.update(status("b", TaskState::TaskRunning)), async {
                let (_, status) = session.next_update().await;
                drop(session);
                status
            });
        result.expect("the update should be queued");
        assert!(matches!(events.next().await, Ok(ExecutorEvent::Disconnected { .. })));

        let (mut session, seq, subscribe) = agent.accept().await;
        let tasks = subscribe.unacknowledged_tasks.iter().map(|task| task.task_id.value.as_str());
        assert_eq!(Vec::from_iter(tasks), ["b"]);
        let resent = subscribe.unacknowledged_updates.iter().map(|update| &update.status);
        assert_eq!(Vec::from_iter(resent), [&second, &third]);

        // The agent has not answered SUBSCRIBE yet. The SDK must buffer this update and send it
        // once the executor is subscribed.
        calls
            .update(status("b", TaskState::TaskFinished))
            .await
            .expect("the update should be queued");
        session.send_subscribed(seq).await;
        assert!(matches!(events.next().await, Ok(ExecutorEvent::Subscribed { .. })));
        let (_, fourth) = session.next_update().await;
        assert_eq!(fourth.state(), TaskState::TaskFinished);
    }
}

#[tokio::test]
async fn a_refused_update_is_an_error_and_is_not_repeated() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = environment(&agent.address);
        let (calls, mut events, mut session) = subscribe(&mut agent, environment, transport).await;

        let (refused, ()) =
            tokio::join!(calls.update(status("x", TaskState::TaskRunning)), async {
                let (seq, _) = session.next_update().await;
                session.answer(seq, 400, "no such task").await;
            });
        let refused = refused.expect_err("refused");
        assert_eq!(refused.to_string(), "the agent refused UPDATE with status 400: no such task");

        drop(session);
        assert!(matches!(events.next().await, Ok(ExecutorEvent::Disconnected { .. })));
        let (_session, subscribe) = agent.accept_subscription().await;
        assert!(subscribe.unacknowledged_updates.is_empty());
    }
}

#[tokio::test]
async fn shuts_down_on_disconnect_without_checkpointing() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = Environment { checkpoint: false, ..environment(&agent.address) };
        let (calls, mut events, session) = subscribe(&mut agent, environment, transport).await;

        drop(session);
        assert_eq!(events.next().await, Ok(ExecutorEvent::Shutdown));
        let ended = events.next().await.expect_err("the session should have ended");
        assert_eq!(
            ended.to_string(),
            "the executor must shut down: the agent closed the stream, and the framework has \
             checkpointing disabled"
        );

        assert_eq!(events.next().await, Err(ended), "later calls return the same error");
        let error = calls.message(Vec::new()).await.expect_err("the session should have ended");
        assert_eq!(error, CallError::Ended { call: "MESSAGE" });
    }
}

#[tokio::test]
async fn shuts_down_after_recovery_timeout() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = Environment {
            recovery_timeout: Duration::from_millis(20),
            ..environment(&agent.address)
        };
        let (_calls, mut events, session) = subscribe(&mut agent, environment, transport).await;

        agent.stop_listening();
        drop(session);
        assert!(matches!(events.next().await, Ok(ExecutorEvent::Disconnected { .. })));
        assert_eq!(events.next().await, Ok(ExecutorEvent::Shutdown));
        let reason = "the agent did not return within 0 s".to_owned();
        assert_eq!(events.next().await, Err(SubscriptionEnd::Shutdown { reason }));
    }
}

#[tokio::test]
async fn emits_shutdown_only_once() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = environment(&agent.address);
        let (calls, mut events, mut session) = subscribe(&mut agent, environment, transport).await;
        session.send_event(event::Type::Shutdown, WireEvent::default()).await;
        assert_eq!(events.next().await, Ok(ExecutorEvent::Shutdown));
        // Updates are still delivered after `Shutdown`.
        update(&calls, &mut session, status("a", TaskState::TaskKilled)).await;
        drop(session);
        assert!(matches!(events.next().await, Err(SubscriptionEnd::Shutdown { .. })));
    }
}

#[tokio::test]
async fn forwards_kills_messages_and_errors() {
    for transport in TRANSPORTS {
        let mut agent = FakeAgent::start().await;
        let environment = environment(&agent.address);
        let (calls, mut events, mut session) = subscribe(&mut agent, environment, transport).await;

        let task_id = v1::TaskId { value: "a".to_owned() };
        let kill = Some(event::Kill { task_id: task_id.clone(), kill_policy: None });
        session.send_event(event::Type::Kill, WireEvent { kill, ..Default::default() }).await;
        session.send_event(event::Type::Heartbeat, WireEvent::default()).await;
        let message = Some(event::Message { data: b"down".to_vec().into() });
        session.send_event(event::Type::Message, WireEvent { message, ..Default::default() }).await;
        assert_eq!(events.next().await, Ok(ExecutorEvent::Kill { task_id, policy: None }));
        assert_eq!(events.next().await, Ok(ExecutorEvent::Message(b"down".to_vec())));

        let (sent, ()) = tokio::join!(calls.message(b"up".to_vec()), async {
            let (seq, call) = session.next_call().await;
            assert_eq!(call.r#type, Some(call::Type::Message as i32));
            assert_eq!(call.message.expect("body").data.as_ref(), b"up");
            session.answer(seq, 202, "").await;
        });
        sent.expect("the call should be accepted");

        let error = Some(event::Error { message: "broken".to_owned() });
        session.send_event(event::Type::Error, WireEvent { error, ..Default::default() }).await;
        let message = "broken".to_owned();
        let ended = SubscriptionEnd::Error { server: ServerKind::Agent, message };
        assert_eq!(events.next().await, Err(ended));
    }
}

#[tokio::test]
async fn sends_token_and_does_not_retry_refusal() {
    let mut agent = FakeAgent::start().await;
    let environment =
        Environment { token: Some("secret".to_owned()), ..environment(&agent.address) };
    let executor = Executor::new(environment).transport(Transport::Http);

    let (refused, authorization) = tokio::join!(executor.start(), async {
        let (session, seq, _) = agent.accept().await;
        session.answer(seq, 403, "the token is another executor's").await;
        session.authorization
    });
    assert_eq!(authorization.as_deref(), Some("Bearer secret"));
    match refused.expect_err("refused") {
        ConnectError::Refused { server, code, message, .. } => {
            assert_eq!((server, code), (ServerKind::Agent, 403));
            assert_eq!(message, "the token is another executor's");
        }
        other => panic!("{other:?}"),
    }
}
