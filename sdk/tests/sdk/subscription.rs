//! Tests of a scheduler's subscription, run against a fake master.

mod fake_master;
#[path = "../../examples/hello.rs"]
#[allow(dead_code, reason = "the example's `main` is not called here")]
mod hello;

use std::time::Duration;

use mezzo_sdk::v1::scheduler::{Event as WireEvent, call, event};
use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{
    Acknowledgement, CallError, Calls, ConnectError, Event, Events, Framework, Scheduler,
    ServerKind, SubscriptionEnd, Transport,
};

use self::fake_master::{FakeMaster, GENERATION, Session, start_redirecting_to};

const TRANSPORTS: [Transport; 3] = [Transport::Grpc, Transport::Http, Transport::HttpJson];

fn scheduler(address: &str, transport: Transport) -> Scheduler {
    Scheduler::new(address, Framework::new("test", "nobody"))
        .transport(transport)
        .backoff(Duration::from_millis(1), Duration::from_millis(5))
}

async fn subscribe(master: &mut FakeMaster, scheduler: Scheduler) -> (Calls, Events, Session) {
    let (started, (session, _)) =
        tokio::join!(scheduler.start(), master.accept_subscription("framework-1"));
    let (calls, mut events) = started.expect("subscribed");
    assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));
    (calls, events, session)
}

fn expect_update(event: Result<Event, SubscriptionEnd>) -> v1::TaskStatus {
    match event.expect("an event") {
        Event::Update(status) => status,
        other => panic!("not an update: {other:?}"),
    }
}

fn task_id(id: &str) -> v1::TaskId {
    v1::TaskId { value: id.to_owned() }
}

#[tokio::test]
async fn hello_runs_five_tasks_and_tears_itself_down() {
    let mut master = FakeMaster::start().await;
    let address = master.address.clone();
    let framework = tokio::spawn(async move {
        hello::hello(&address, "nobody").await.map_err(|error| error.to_string())
    });
    let (mut session, subscribe) = master.accept_subscription("framework-1").await;
    assert_eq!(subscribe.framework_info.name, "hello");

    // The first offer fits three tasks, the second fits the rest.
    let mut launched = Vec::new();
    for (offer, cpus, expected_count) in [("offer-1", 0.3, 3), ("offer-2", 4.0, 2)] {
        session.offer(offer, cpus, 1024.0).await;
        let accept = session.expect(call::Type::Accept).await.accept.expect("body");
        assert_eq!(accept.offer_ids[0].value, offer);
        let launch = accept.operations[0].launch.clone().expect("LAUNCH");
        assert_eq!(launch.task_infos.len(), expected_count);
        launched.extend(launch.task_infos);
    }

    for (n, info) in launched.iter().enumerate() {
        assert_eq!(info.agent_id.value, "agent-1");
        let command = info.command.as_ref().and_then(|command| command.value.as_deref());
        assert_eq!(command, Some("echo hello from $MESOS_TASK_ID"));
        session.update(&info.task_id.value, TaskState::TaskFinished, Some(n as u8)).await;
    }

    for n in 0..4 {
        let acknowledged = session.expect(call::Type::Acknowledge).await.acknowledge.expect("body");
        assert_eq!(acknowledged.uuid.as_ref(), [n; 16]);
    }

    session.expect(call::Type::Teardown).await;
    assert_eq!(framework.await.expect("no panic"), Ok(()));
}

#[tokio::test]
async fn unreachable_error_names_every_address() {
    for transport in TRANSPORTS {
        // Bind ports and release them, to get addresses where no server listens.
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("bind"));
        let [a, b] = listeners.map(|listener| listener.local_addr().expect("address").to_string());
        let addresses = format!("{a},{b}");

        let error =
            scheduler(&addresses, transport).start().await.expect_err("no master is reachable");
        let expected =
            [format!("no master answers at {a}, {b}"), format!("no master answers at {b}, {a}")];
        assert!(expected.contains(&error.to_string()), "{error}");
        assert!(error.is_temporary());
    }
}

#[tokio::test]
async fn retries_until_master_starts() {
    for transport in TRANSPORTS {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let address = listener.local_addr().expect("address");
        drop(listener);

        let builder =
            scheduler(&address.to_string(), transport).start_timeout(Duration::from_secs(60));
        let (subscribing, connected) = tokio::join!(builder.start(), async {
            let mut master = FakeMaster::start_at(address).await;
            master.accept_subscription("framework-1").await
        });

        let (calls, _events) = subscribing.expect("subscribed");
        assert_eq!(calls.framework_id().value, "framework-1");
        drop(connected);
    }
}

#[tokio::test]
async fn refused_subscription_includes_master_message() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let (error, _session) =
            tokio::join!(scheduler(&master.address.clone(), transport).start(), async {
                let mut session = master.accept().await;
                let (seq, _) = session.next_call().await;
                session.answer(seq, 400, "role \"a b\" contains a space").await;
                session
            });

        match error.expect_err("refused") {
            ConnectError::Refused { code, message, .. } => {
                assert_eq!((code, message.as_str()), (400, "role \"a b\" contains a space"));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn acknowledges_update_when_next_event_is_requested() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;

        session.update("a", TaskState::TaskRunning, Some(1)).await;
        // An update from the master itself has no uuid and must not be acknowledged.
        session.update("a", TaskState::TaskRunning, None).await;
        session.update("a", TaskState::TaskFinished, Some(2)).await;
        let first = expect_update(events.next().await);
        assert_eq!(first.uuid.as_deref(), Some([1u8; 16].as_slice()));

        // The SDK must not have acknowledged the first update yet. To prove that, send SUPPRESS and
        // check that it is the next call that the master receives.
        let (suppressed, _) =
            tokio::join!(calls.suppress(Vec::new()), session.expect(call::Type::Suppress));
        suppressed.expect("the call should be accepted");

        assert!(expect_update(events.next().await).uuid.is_none());
        let acknowledged = session.expect(call::Type::Acknowledge).await;
        assert_eq!(acknowledged.framework_id.map(|id| id.value).as_deref(), Some("framework-1"));
        let acknowledged = acknowledged.acknowledge.expect("body");
        assert_eq!(acknowledged.uuid.as_ref(), [1; 16]);
        assert_eq!(
            (acknowledged.task_id.value.as_str(), acknowledged.agent_id.value.as_str()),
            ("a", "agent-1")
        );

        assert_eq!(expect_update(events.next().await).state(), TaskState::TaskFinished);
        let (settled, acknowledged) =
            tokio::join!(events.settle(), session.expect(call::Type::Acknowledge));
        settled.expect("the call should be accepted");
        assert_eq!(acknowledged.acknowledge.expect("body").uuid.as_ref(), [2; 16]);

        // No acknowledgement is pending any more, so a second `settle` must send nothing. To prove
        // that, send REVIVE and check that it is the next call that the master receives.
        events.settle().await.expect("nothing to do");
        let (revived, _) =
            tokio::join!(calls.revive(Vec::new()), session.expect(call::Type::Revive));
        revived.expect("the call should be accepted");
    }
}

#[tokio::test]
async fn asks_only_for_results_that_the_application_or_the_sdk_needs() {
    let mut master = FakeMaster::start().await;
    let builder = scheduler(&master.address, Transport::Grpc);
    let (calls, _events, mut session) = subscribe(&mut master, builder).await;
    let of_type =
        |kind: call::Type| v1::scheduler::Call { r#type: Some(kind as i32), ..Default::default() };
    calls.queue(of_type(call::Type::Acknowledge)).await;
    assert!(!session.next_call_needs_result().await);
    let _response = calls.pipeline(of_type(call::Type::Acknowledge)).await;
    assert!(session.next_call_needs_result().await);
    calls.queue(of_type(call::Type::Suppress)).await;
    assert!(session.next_call_needs_result().await);
}

#[tokio::test]
async fn manual_acknowledgement_is_left_to_the_application() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder =
            scheduler(&master.address, transport).acknowledgement(Acknowledgement::Manual);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;

        session.update("a", TaskState::TaskRunning, Some(1)).await;
        session.update("b", TaskState::TaskRunning, Some(2)).await;
        let first = expect_update(events.next().await);
        expect_update(events.next().await);

        let (result, acknowledged) =
            tokio::join!(calls.acknowledge(&first), session.expect(call::Type::Acknowledge));
        result.expect("the call should be accepted");
        assert_eq!(acknowledged.acknowledge.expect("body").uuid.as_ref(), [1; 16]);

        let without_uuid = v1::TaskStatus { uuid: None, ..first };
        let error = calls.acknowledge(&without_uuid).await.expect_err("nothing to acknowledge");
        assert_eq!(
            error.to_string(),
            "the call was not sent: ACKNOWLEDGE needs a status with a uuid and an agent id"
        );
    }
}

#[tokio::test]
async fn refused_call_fails_but_keeps_subscription() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;

        let (refused, ()) = tokio::join!(calls.kill(task_id("x"), None, None), async {
            let (seq, _) = session.next_call().await;
            session.answer(seq, 400, "task_id is empty").await;
        });
        assert_eq!(
            refused,
            Err(CallError::Refused {
                server: ServerKind::Master,
                call: "KILL",
                code: 400,
                message: "task_id is empty".to_owned(),
            })
        );

        session.offer("offer-1", 1.0, 1.0).await;
        assert!(matches!(events.next().await, Ok(Event::Offers(_))));
    }
}

#[tokio::test]
async fn declines_offers_of_refused_accept() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, _events, mut session) = subscribe(&mut master, builder).await;
        let offer_ids = |id: &str| vec![v1::OfferId { value: id.to_owned() }];

        for (offer, code) in [("used", 202), ("refused", 413)] {
            let accept = calls.accept(offer_ids(offer), Vec::new(), Some(Duration::ZERO));
            let (result, ()) = tokio::join!(accept, async {
                let (seq, _) = session.next_call().await;
                session.answer(seq, code, "").await;
            });
            assert_eq!(result.is_ok(), code == 202);
        }

        let call = session.expect(call::Type::Decline).await;
        assert_eq!(call.framework_id.as_ref(), Some(calls.framework_id()));
        let expected = call::Decline { offer_ids: offer_ids("refused"), filters: None };
        assert_eq!(call.decline, Some(expected));
    }
}

#[tokio::test]
async fn resubscribes_with_same_framework_id() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;
        // The connection will break before the SDK acknowledges this update. Losing that
        // acknowledgement is harmless, because an unacknowledged update is sent again.
        session.update("a", TaskState::TaskRunning, Some(1)).await;
        expect_update(events.next().await);

        let (unanswered, ()) = tokio::join!(calls.kill(task_id("a"), None, None), async {
            let (_, kill) = session.next_call().await;
            assert_eq!(kill.r#type, Some(call::Type::Kill as i32));
            drop(session);
        });
        assert_eq!(
            unanswered,
            Err(CallError::Disconnected { server: ServerKind::Master, call: "KILL" })
        );
        assert!(matches!(events.next().await, Ok(Event::Disconnected { .. })));

        let (mut session, subscribe) = master.accept_subscription("framework-1").await;
        let id = subscribe.framework_info.id.map(|id| id.value);
        assert_eq!(id.as_deref(), Some("framework-1"));
        let has_generation = transport != Transport::HttpJson;
        assert_eq!(subscribe.generation, has_generation.then_some(GENERATION));
        assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));

        session.update("a", TaskState::TaskRunning, Some(1)).await;
        expect_update(events.next().await);
        let (reconciled, call) = tokio::join!(
            calls.reconcile([(task_id("a"), None)]),
            session.expect(call::Type::Reconcile)
        );
        reconciled.expect("the call should be accepted");
        assert_eq!(call.reconcile.expect("body").tasks[0].task_id.value, "a");
    }
}

#[tokio::test]
async fn retries_unavailable_master_until_refused() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (_calls, mut events, session) = subscribe(&mut master, builder).await;

        drop(session);
        match events.next().await {
            Ok(Event::Disconnected { reason }) => {
                assert_eq!(reason, "the master closed the stream");
            }
            other => panic!("{other:?}"),
        }

        for message in ["recovering", "no leader"] {
            let mut session = master.accept().await;
            let (seq, _) = session.next_call().await;
            session.answer(seq, 503, message).await;
        }

        let mut session = master.accept().await;
        let (seq, _) = session.next_call().await;
        session.answer(seq, 403, "the framework has been removed").await;
        let ended = events.next().await.expect_err("the session should have ended");
        assert_eq!(
            ended.to_string(),
            "the master refused to renew the subscription with status 403: the framework has been removed"
        );
        assert_eq!(events.next().await, Err(ended), "later calls return the same error");
    }
}

#[tokio::test]
async fn error_event_ends_subscription() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, session) = subscribe(&mut master, builder).await;

        let error = event::Error { message: "framework failed over".to_owned() };
        session
            .send_event(event::Type::Error, WireEvent { error: Some(error), ..Default::default() })
            .await;
        let message = "framework failed over".to_owned();
        assert_eq!(
            events.next().await,
            Err(SubscriptionEnd::Error { server: ServerKind::Master, message })
        );
        assert_eq!(calls.revive(Vec::new()).await, Err(CallError::Ended { call: "REVIVE" }));
    }
}

#[tokio::test]
async fn teardown_ends_the_events() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;
        let (torn_down, _) = tokio::join!(calls.teardown(), session.expect(call::Type::Teardown));
        torn_down.expect("the call should be accepted");
        assert_eq!(events.next().await, Err(SubscriptionEnd::TornDown));
        assert!(session.try_next_call().await.is_none(), "the stream is closed");
    }
}

#[tokio::test]
async fn dropping_the_events_closes_the_stream() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, events, mut session) = subscribe(&mut master, builder).await;

        drop(events);
        assert!(session.try_next_call().await.is_none());

        // Dropping `events` stops the SDK's connection in the background. Either error is valid,
        // depending on how far that has progressed.
        let error = calls.revive(Vec::new()).await.expect_err("no master is reachable");
        assert!(
            matches!(error, CallError::Ended { .. } | CallError::Disconnected { .. }),
            "{error}"
        );
    }
}

#[tokio::test]
async fn slow_framework_is_disconnected_and_receives_updates_again() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport).event_queue(4);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;

        // Overflow the SDK's event queue: send five updates to a queue of four. The application
        // reads no events meanwhile, because it waits for the answer to SUPPRESS.
        let (unanswered, ()) = tokio::join!(calls.suppress(Vec::new()), async {
            session.next_call().await;
            for n in 1..=5 {
                session.update("a", TaskState::TaskRunning, Some(n)).await;
            }
            assert!(session.try_next_call().await.is_none(), "the stream is closed");
        });
        assert_eq!(
            unanswered,
            Err(CallError::Disconnected { server: ServerKind::Master, call: "SUPPRESS" })
        );

        for n in 1..=4u8 {
            assert_eq!(
                expect_update(events.next().await).uuid.as_deref(),
                Some([n; 16].as_slice())
            );
        }
        match events.next().await {
            Ok(Event::Disconnected { reason }) => {
                assert_eq!(reason, "the framework reads events too slowly: 4 were queued");
            }
            other => panic!("{other:?}"),
        }

        let (session, _) = master.accept_subscription("framework-1").await;
        assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));
        session.update("a", TaskState::TaskRunning, Some(5)).await;
        assert_eq!(expect_update(events.next().await).uuid.as_deref(), Some([5; 16].as_slice()));
    }
}

#[tokio::test]
async fn follows_redirect_to_leader() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let standby = start_redirecting_to(&master.address).await;
        // No server listens at the first address.
        let builder = scheduler(&format!("127.0.0.1:1,{standby}"), transport);
        let (_calls, mut events, session) = subscribe(&mut master, builder).await;
        drop(session);
        assert!(matches!(events.next().await, Ok(Event::Disconnected { .. })));
        let (_session, _) = master.accept_subscription("framework-1").await;
        assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));
    }
}

#[tokio::test]
async fn redirect_to_unreachable_leader_fails_with_its_address() {
    for transport in TRANSPORTS {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let closed_address = listener.local_addr().expect("address").to_string();
        drop(listener);
        let standby = start_redirecting_to(&closed_address).await;
        let error =
            scheduler(&standby, transport).start().await.expect_err("no master is reachable");
        assert!(error.to_string().contains(&closed_address), "{error}");
    }
}

#[tokio::test]
async fn reason_of_unavailable_leader_outranks_redirect() {
    for transport in TRANSPORTS {
        let mut leader = FakeMaster::start().await;
        let standby = start_redirecting_to(&leader.address).await;
        let start = scheduler(&format!("{},{standby}", leader.address), transport).start();
        let refuse = async {
            let mut sessions = Vec::new();
            loop {
                let mut session = leader.accept().await;
                let (seq, _) = session.next_call().await;
                session.answer(seq, 503, "the disk is full").await;
                sessions.push(session);
            }
        };

        let error = tokio::select! {
            result = start => result.expect_err("the leader is unavailable"),
            never = refuse => never,
        };
        assert!(error.to_string().contains("the disk is full"), "{error}");
    }
}

#[tokio::test]
async fn reconnects_after_missed_heartbeats() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (started, _session) = tokio::join!(builder.start(), async {
            let mut session = master.accept().await;
            let (seq, _) = session.next_call().await;
            session.answer(seq, 200, "").await;
            session.send_subscribed_with_heartbeats("framework-1", 0.01).await;
            session
        });

        let (_calls, mut events) = started.expect("subscribed");
        assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));
        match events.next().await {
            Ok(Event::Disconnected { reason }) => {
                assert_eq!(reason, "the heartbeats of the master stopped");
            }
            other => panic!("{other:?}"),
        }

        let (_session, subscribe) = master.accept_subscription("framework-1").await;
        let id = subscribe.framework_info.id.map(|id| id.value);
        assert_eq!(id.as_deref(), Some("framework-1"));
    }
}

#[tokio::test]
async fn keeps_framework_changes_across_reconnection() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, mut events, mut session) = subscribe(&mut master, builder).await;

        let renamed = Framework::new("renamed", "nobody").roles(["a", "b"]);
        let (updated, _) = tokio::join!(
            calls.update_framework(renamed, vec!["a".to_owned()], None),
            session.expect(call::Type::UpdateFramework)
        );
        updated.expect("the call should be accepted");

        let (suppressed, _) = tokio::join!(
            calls.suppress(vec!["b".to_owned()]),
            session.expect(call::Type::Suppress)
        );
        suppressed.expect("the call should be accepted");

        // The master refuses this REVIVE, so the suppressed roles do not change.
        let (refused, ()) = tokio::join!(calls.revive(Vec::new()), async {
            let (seq, _) = session.next_call().await;
            session.answer(seq, 400, "no").await;
        });
        refused.expect_err("refused");

        drop(session);
        assert!(matches!(events.next().await, Ok(Event::Disconnected { .. })));
        let (_session, subscribe) = master.accept_subscription("framework-1").await;
        assert_eq!(subscribe.framework_info.name, "renamed");
        assert_eq!(subscribe.suppressed_roles, ["a", "b"]);
    }
}

#[tokio::test]
async fn reconciliation_continues_across_reconnection() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (_calls, mut events, mut session) = subscribe(&mut master, builder).await;

        events.reconcile([(task_id("a"), None), (task_id("b"), None)]);
        let requested_ids = |call: mezzo_sdk::v1::scheduler::Call| {
            let tasks = call.reconcile.expect("body").tasks;
            Vec::from_iter(tasks.into_iter().map(|task| task.task_id.value))
        };
        let (event, call) = tokio::join!(events.next(), async {
            let call = session.expect(call::Type::Reconcile).await;
            session.update("b", TaskState::TaskRunning, None).await;
            call
        });
        assert_eq!(requested_ids(call), ["a", "b"]);
        assert_eq!(expect_update(event).task_id.value, "b");

        drop(session);
        assert!(matches!(events.next().await, Ok(Event::Disconnected { .. })));
        let (mut session, _) = master.accept_subscription("framework-1").await;
        assert!(matches!(events.next().await, Ok(Event::Subscribed { .. })));

        let (event, call) = tokio::join!(events.next(), async {
            let call = session.expect(call::Type::Reconcile).await;
            session.update("a", TaskState::TaskFinished, None).await;
            call
        });
        assert_eq!(requested_ids(call), ["a"]);
        assert_eq!(expect_update(event).task_id.value, "a");
        assert_eq!(events.next().await, Ok(Event::Reconciled));

        // An empty reconciliation completes immediately.
        events.reconcile([]);
        assert_eq!(events.next().await, Ok(Event::Reconciled));
    }
}

#[tokio::test]
async fn implicit_reconciliation_repeats() {
    let mut master = FakeMaster::start().await;
    let builder = scheduler(&master.address, Transport::Grpc)
        .implicit_reconciliation(Duration::from_millis(5));
    let (_calls, mut events, mut session) = subscribe(&mut master, builder).await;
    let (_, ()) = tokio::join!(events.next(), async {
        for _ in 0..3 {
            let call = session.expect(call::Type::Reconcile).await;
            assert!(call.reconcile.expect("body").tasks.is_empty());
        }
        session.offer("offer-1", 1.0, 1.0).await;
    });
}

#[tokio::test]
async fn every_call_reaches_master_with_its_arguments() {
    for transport in TRANSPORTS {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, transport);
        let (calls, _events, mut session) = subscribe(&mut master, builder).await;

        let offer_id = || vec![v1::OfferId { value: "offer-1".to_owned() }];
        let agent = || v1::AgentId { value: "agent-1".to_owned() };
        let executor = || v1::ExecutorId { value: "executor-1".to_owned() };
        let disk =
            mezzo_sdk::resource::reserved(mezzo_sdk::resource::scalar("disk", 64.0), "role", None);
        let reserve = mezzo_sdk::operation::with_id(
            mezzo_sdk::operation::reserve([disk.clone()]),
            "operation-1",
        );
        let operation = call::reconcile_operations::Operation {
            operation_id: v1::OperationId { value: "operation-1".to_owned() },
            agent_id: Some(agent()),
            resource_provider_id: None,
        };
        let status = v1::OperationStatus {
            operation_id: Some(operation.operation_id.clone()),
            uuid: Some(v1::Uuid { value: vec![3; 16].into() }),
            agent_id: Some(agent()),
            ..Default::default()
        };
        let minute = Some(Duration::from_secs(60));

        let send_all = async {
            calls.accept(offer_id(), vec![reserve.clone()], minute).await?;
            calls.decline(offer_id(), minute).await?;
            calls.accept_inverse_offers(offer_id(), minute).await?;
            calls.decline_inverse_offers(offer_id(), None).await?;
            calls.revive(vec!["r".to_owned()]).await?;
            calls.kill(task_id("t"), Some(agent()), minute).await?;
            calls.shutdown_executor(agent(), executor()).await?;
            calls.acknowledge_operation(&status).await?;
            calls.reconcile_operations([operation.clone()]).await?;
            calls.message(agent(), executor(), b"data".to_vec()).await?;
            calls.request(vec![v1::Request::default()]).await
        };

        let (sent, ()) = tokio::join!(send_all, async {
            let accept = session.expect(call::Type::Accept).await.accept.expect("body");
            assert_eq!(accept.operations, std::slice::from_ref(&reserve));
            assert_eq!(accept.filters.expect("filters").refuse_seconds, Some(60.0));

            let decline = session.expect(call::Type::Decline).await.decline.expect("body");
            assert_eq!(decline.offer_ids, offer_id());

            let call = session.expect(call::Type::AcceptInverseOffers).await;
            let inverse = call.accept_inverse_offers.expect("body");
            assert_eq!(inverse.filters.expect("filters").refuse_seconds, Some(60.0));

            let call = session.expect(call::Type::DeclineInverseOffers).await;
            assert_eq!(call.decline_inverse_offers.expect("body").inverse_offer_ids, offer_id());

            let revive = session.expect(call::Type::Revive).await.revive.expect("body");
            assert_eq!(revive.roles, ["r"]);

            let kill = session.expect(call::Type::Kill).await.kill.expect("body");
            let grace = kill.kill_policy.and_then(|policy| policy.grace_period);
            assert_eq!(grace.map(|grace| grace.nanoseconds), Some(60_000_000_000));

            let shutdown = session.expect(call::Type::Shutdown).await.shutdown.expect("body");
            assert_eq!((shutdown.agent_id, shutdown.executor_id), (agent(), executor()));

            let call = session.expect(call::Type::AcknowledgeOperationStatus).await;
            let acknowledged = call.acknowledge_operation_status.expect("body");
            assert_eq!(acknowledged.uuid.as_ref(), [3; 16]);

            let call = session.expect(call::Type::ReconcileOperations).await;
            let requested = call.reconcile_operations.expect("body").operations;
            assert_eq!(requested, std::slice::from_ref(&operation));

            let message = session.expect(call::Type::Message).await.message.expect("body");
            assert_eq!(message.data.as_ref(), b"data");

            let request = session.expect(call::Type::Request).await.request.expect("body");
            assert_eq!(request.requests.len(), 1);
        });
        sent.expect("all calls should be accepted");
    }
}

#[tokio::test]
async fn batches_consecutive_acknowledgements_up_to_the_limit_of_the_master() {
    let acknowledge = |task: &str, uuid_bytes: usize| v1::scheduler::Call {
        r#type: Some(call::Type::Acknowledge as i32),
        acknowledge: Some(call::Acknowledge {
            task_id: task_id(task),
            uuid: vec![1; uuid_bytes].into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let revive =
        v1::scheduler::Call { r#type: Some(call::Type::Revive as i32), ..Default::default() };

    for (acknowledgements_max, expected) in [(None, "a,b,c,d,,e,f,g"), (Some(3), "abc,d,,e,f,g")] {
        let mut master = FakeMaster::start().await;
        let builder = scheduler(&master.address, Transport::Grpc);
        let (started, mut session) = tokio::join!(builder.start(), async {
            let mut session = master.accept().await;
            let (seq, _) = session.next_call().await;
            session.answer(seq, 200, "").await;
            let body = event::Subscribed { acknowledgements_max, ..Default::default() };
            let event = WireEvent { subscribed: Some(Box::new(body)), ..Default::default() };
            session.send_event(event::Type::Subscribed, event).await;
            session
        });
        let (calls, _events) = started.expect("subscribed");

        // The runtime has one thread, so the connection finds all these calls waiting.
        for task in ["a", "b", "c", "d"] {
            calls.queue(acknowledge(task, 16)).await;
        }
        calls.queue(revive.clone()).await;
        for (task, uuid_bytes) in [("e", 16), ("f", 3), ("g", 16)] {
            calls.queue(acknowledge(task, uuid_bytes)).await;
        }

        for tasks in expected.split(',') {
            let (_, call) = session.next_call().await;
            let batch = call.acknowledge.into_iter().chain(call.more_acknowledgements);
            assert_eq!(String::from_iter(batch.map(|entry| entry.task_id.value)), tasks);
        }
    }
}
