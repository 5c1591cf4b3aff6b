//! Tests of the event stream: the initial state plus the events must equal the current state.

use std::collections::BTreeMap;

use bytes::Bytes;
use mezzo_authorization::Acls;
use mezzo_proto::recordio::Decoder;
use mezzo_proto::v1::master::Event;
use mezzo_proto::v1::master::event::Type;
use mezzo_proto::v1::scheduler::OfferConstraints;
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;

use super::*;
use crate::access::callers::{caller_with_acls, unrestricted};
use crate::view::{CloseReason, HistoryLimits, Watch};

/// A subscriber that rebuilds the state from its events.
struct Mirror {
    watch: Watch,
    encoding: Encoding,
    decoder: Decoder,
    tasks: BTreeMap<String, TaskState>,
    agents: Vec<String>,
    frameworks: Vec<String>,
    received: Vec<Type>,
}

impl Mirror {
    fn new(view: &View, encoding: Encoding) -> Mirror {
        let mut watch = view.watch(&unrestricted(), encoding);
        let subscribed_record = watch.subscribed();
        let mut mirror = Mirror {
            watch,
            encoding,
            decoder: Decoder::new(1 << 20),
            tasks: BTreeMap::new(),
            agents: Vec::new(),
            frameworks: Vec::new(),
            received: Vec::new(),
        };

        mirror.decode(subscribed_record.concat());
        assert_eq!(mirror.received, [Type::Subscribed]);
        mirror
    }

    async fn receive(&mut self) {
        for piece in self.watch.records().await.expect("the event stream should stay open") {
            self.decode(piece);
        }
    }

    fn decode(&mut self, piece: Bytes) {
        self.decoder.push(&piece);
        while let Some(record) = self.decoder.next_record().expect("RecordIO") {
            let event: Event = match self.encoding {
                Encoding::Json => mezzo_proto::json::from_slice(&record).expect("JSON"),
                Encoding::Protobuf => Event::decode(record).expect("protobuf"),
            };
            self.apply(event);
        }
    }

    fn apply(&mut self, event: Event) {
        self.received.push(event.r#type());
        if let Some(subscribed) = event.subscribed {
            assert_eq!(subscribed.heartbeat_interval_seconds, Some(15.0));
            let state = subscribed.get_state.expect("a state");
            for task in state.get_tasks.expect("tasks").tasks {
                self.tasks.insert(task.task_id.value.clone(), task.state());
            }
            for agent in state.get_agents.expect("agents").agents {
                self.agents.push(agent.agent_info.id.expect("an id").value);
            }
            for framework in state.get_frameworks.expect("frameworks").frameworks {
                self.frameworks.push(framework.framework_info.id.expect("an id").value);
            }
        }

        if let Some(added) = event.task_added {
            let before = self.tasks.insert(added.task.task_id.value.clone(), added.task.state());
            assert_eq!(before, None, "a task should be added only once");
        }
        if let Some(updated) = event.task_updated {
            let id = updated.status.task_id.value.clone();
            let state =
                self.tasks.get_mut(&id).expect("an earlier event should have added the item");
            *state = updated.state();
        }

        if let Some(added) = event.agent_added {
            self.agents.push(added.agent.agent_info.id.expect("an id").value);
        }
        if let Some(removed) = event.agent_removed {
            let index = self.agents.iter().position(|id| *id == removed.agent_id.value);
            self.agents.remove(index.expect("an earlier event should have added the item"));
        }

        if let Some(added) = event.framework_added {
            self.frameworks.push(added.framework.framework_info.id.expect("an id").value);
        }
        if let Some(removed) = event.framework_removed {
            let id = removed.framework_info.id.expect("an id").value;
            let index = self.frameworks.iter().position(|known| *known == id);
            self.frameworks.remove(index.expect("an earlier event should have added the item"));
        }
    }
}

#[tokio::test]
async fn subscriber_rebuilds_state_from_any_starting_point() {
    let view = View::default();
    let publisher = tokio::spawn(view.clone().run_publisher());
    view.apply(framework("f"));
    view.apply(agent("a", AgentState::Active));

    let mut mirrors = Vec::new();
    let mut expected = BTreeMap::new();
    for number in 0..500_u32 {
        let id = format!("t{number}");
        view.apply(ViewChange::Task(task("f", &id, "a", TaskState::TaskStaging)));
        if number % 3 == 0 {
            view.apply(ViewChange::Task(task("f", &id, "a", TaskState::TaskRunning)));
        }
        let state = if number % 3 == 0 { TaskState::TaskRunning } else { TaskState::TaskStaging };
        expected.insert(id, state);
        if number % 100 == 50 {
            let encoding = if number % 200 == 50 { Encoding::Json } else { Encoding::Protobuf };
            mirrors.push(Mirror::new(&view, encoding));
            tokio::task::yield_now().await;
        }
    }

    view.apply(agent("b", AgentState::Active));
    view.apply(agent("a", AgentState::Unreachable));
    view.apply(framework("g"));
    view.apply(ViewChange::FrameworkCompleted { id: "g".into(), unix_ns: SECOND });

    assert_eq!(view.subscribers(), 5);
    for mirror in &mut mirrors {
        while mirror.received.last() != Some(&Type::FrameworkRemoved) {
            mirror.receive().await;
        }
        assert_eq!(mirror.tasks, expected);
        assert_eq!(mirror.agents, ["b"]);
        assert_eq!(mirror.frameworks, ["f"]);
    }

    drop(mirrors);
    assert_eq!(view.subscribers(), 0);
    publisher.abort();
}

#[tokio::test]
async fn emits_events_for_same_changes_as_mesos() {
    let view = View::default();
    let publisher = tokio::spawn(view.clone().run_publisher());
    view.apply(framework("f"));
    let mut mirror = Mirror::new(&view, Encoding::Json);

    let running = task("f", "t", "a", TaskState::TaskRunning);
    view.apply(ViewChange::Task(running.clone()));
    // An update that repeats the task's state causes no event, unless it carries a health check
    // result.
    view.apply(ViewChange::Task(running.clone()));
    view.apply(framework("f"));
    let mut checked = running.clone();
    checked.statuses[0].reason = Some(v1::task_status::Reason::TaskHealthCheckStatusUpdated as i32);
    view.apply(ViewChange::Task(checked));

    let without_status = v1::Task {
        state: TaskState::TaskUnreachable as i32,
        statuses: Vec::new(),
        ..running.clone()
    };
    view.apply(ViewChange::Task(without_status));
    view.apply(ViewChange::TaskCompleted("f".into(), "t".into()));

    view.apply(agent("a", AgentState::Recovered));
    view.apply(agent("a", AgentState::Active));
    view.apply(agent("a", AgentState::Disconnected));
    view.apply(ViewChange::AgentRemoved("a".into()));

    while mirror.received.last() != Some(&Type::AgentRemoved) {
        mirror.receive().await;
    }
    assert_eq!(
        mirror.received[1..],
        [
            Type::TaskAdded,
            Type::TaskUpdated,
            Type::TaskUpdated,
            Type::AgentAdded,
            Type::AgentRemoved
        ]
    );
    assert_eq!(mirror.tasks["t"], TaskState::TaskUnreachable);
    publisher.abort();
}

#[tokio::test]
async fn disconnects_oldest_subscriber_above_limit() {
    let view = View::new(HistoryLimits::default(), 2);
    let mut first = view.watch(&unrestricted(), Encoding::Json);
    let _second = view.watch(&unrestricted(), Encoding::Json);
    let _third = view.watch(&unrestricted(), Encoding::Json);
    assert_eq!(first.records().await, Err(CloseReason::Evicted));
    drop(first);
    assert_eq!(view.subscribers(), 2);
}

#[tokio::test]
async fn subscribers_of_one_principal_do_not_cut_off_others() {
    let view = View::new(HistoryLimits::default(), 10);
    let watch = |principal| view.watch(&caller_with_acls(principal, "{}"), Encoding::Json);
    let mut ops = watch("ops");
    let mut guests = Vec::from_iter((0..30).map(|_| watch("guest")));
    assert_eq!(guests[20].records().await, Err(CloseReason::Evicted));
    assert!(
        futures::poll!(Box::pin(ops.records())).is_pending(),
        "the event stream should stay open"
    );
    drop(guests);
    assert_eq!(view.subscribers(), 1);
}

#[tokio::test]
async fn disconnects_only_slow_subscriber() {
    let view = View::default();
    let mut slow = view.watch(&unrestricted(), Encoding::Protobuf);
    let mut quick = view.watch(&unrestricted(), Encoding::Protobuf);
    // Large statuses fill the event buffer quickly.
    let mut big = task("f", "t", "a", TaskState::TaskRunning);
    big.statuses[0].message = Some("x".repeat(1 << 20));
    view.apply(framework("f"));
    view.publish_pending().await;
    quick.records().await.expect("the event stream should stay open");

    for number in 0..100_u32 {
        let state = [TaskState::TaskRunning, TaskState::TaskUnreachable][number as usize % 2];
        big.state = state as i32;
        big.statuses[0].state = state as i32;
        view.apply(ViewChange::Task(big.clone()));
        view.publish_pending().await;
        assert_eq!(quick.records().await.expect("the event stream should stay open").len(), 1);
    }

    let reason = slow.records().await.expect_err("too slow");
    assert_eq!(reason, CloseReason::Slow { behind: 101 });
    assert!(reason.to_string().contains("subscribe again"), "{reason}");
}

/// Regression test: a subscriber could take all 64 MiB of buffered events at once. If its client
/// then stopped reading, those events stayed in memory.
#[tokio::test]
async fn subscriber_takes_large_backlog_in_parts() {
    let view = View::default();
    view.apply(framework("f"));
    let mut watch = view.watch(&unrestricted(), Encoding::Protobuf);
    for id in ["a", "b", "c"] {
        let mut big = task("f", id, "a", TaskState::TaskRunning);
        big.name = "x".repeat(300_000);
        view.apply(ViewChange::Task(big));
        view.publish_pending().await;
    }

    for _ in 0..3 {
        assert_eq!(watch.records().await.expect("the event stream should stay open").len(), 1);
    }
}

/// Regression test: an ACL change must disconnect every subscriber. A subscriber that always had
/// unread events used to stay connected, and so kept its old permissions.
#[tokio::test]
async fn disconnects_subscriber_that_has_unread_events() {
    let view = View::default();
    let mut watch = view.watch(&unrestricted(), Encoding::Protobuf);
    view.disconnect_listeners();
    view.apply(framework("f"));
    view.publish_pending().await;
    assert_eq!(watch.records().await, Err(CloseReason::Evicted));
}

/// Regression test: if the ACLs changed after a SUBSCRIBE call had arrived but before its
/// subscriber was registered, the subscription kept the old permissions.
#[tokio::test]
async fn subscriber_gets_acls_that_changed_while_it_waited() {
    let view = View::default();
    let (acls, acls_receiver) = tokio::sync::watch::channel(std::sync::Arc::<Acls>::default());
    let caller = mezzo_access::Caller::with_current(None, acls_receiver.into());
    acls.send_replace(Acls::closed().into());
    view.disconnect_listeners();
    let mut watch = view.watch(&caller, Encoding::Protobuf);
    view.apply(framework("f"));
    view.publish_pending().await;
    assert!(futures::poll!(Box::pin(watch.records())).is_pending(), "the framework is hidden");
}

/// Regression test: batches were limited only to 4096 events, not by size. Each stalled subscriber
/// could therefore keep a different huge batch in memory.
#[tokio::test]
async fn subscriber_takes_burst_of_large_events_in_parts() {
    let view = View::default();
    view.apply(framework("f"));
    let mut watch = view.watch(&unrestricted(), Encoding::Protobuf);
    for id in ["a", "b", "c"] {
        let mut big = task("f", id, "a", TaskState::TaskRunning);
        big.name = "x".repeat(300_000);
        view.apply(ViewChange::Task(big));
    }
    view.publish_pending().await;

    for _ in 0..3 {
        assert_eq!(watch.records().await.expect("the event stream should stay open").len(), 1);
    }
}

/// Regression test: the size limits of event batches counted only the protobuf encoding, although
/// JSON can be six times as large.
#[tokio::test]
async fn json_subscriber_takes_events_by_their_json_size() {
    let view = View::default();
    view.apply(framework("f"));
    let mut watch = view.watch(&unrestricted(), Encoding::Json);
    for id in ["a", "b", "c"] {
        let mut escaped = task("f", id, "a", TaskState::TaskRunning);
        escaped.name = "\u{1}".repeat(50_000);
        view.apply(ViewChange::Task(escaped));
    }
    view.publish_pending().await;

    for _ in 0..3 {
        assert_eq!(watch.records().await.expect("the event stream should stay open").len(), 1);
    }
}

/// Causes `count` events about a framework that has 1 MiB of offer constraints.
fn update_large_framework(view: &View, count: usize) {
    let role_constraints = [("x".repeat(1 << 20), RoleConstraints::default())].into();
    let large = Arc::new(OfferConstraints { role_constraints });
    for number in 0..count {
        let mut change = framework("f");
        if let ViewChange::Framework { offer_constraints, active, .. } = &mut change {
            *offer_constraints = Arc::clone(&large);
            *active = number.is_multiple_of(2);
        }
        view.apply(change);
    }
}

#[tokio::test]
async fn drops_unpublished_events_above_memory_limit() {
    let view = View::default();
    let mut watch = view.watch(&unrestricted(), Encoding::Protobuf);
    update_large_framework(&view, 270);
    assert!(view.state.lock().events.len() < 270);
    view.publish_pending().await;
    assert_eq!(watch.records().await, Err(CloseReason::Slow { behind: 270 }));
}

#[tokio::test]
async fn frees_old_events_while_publishing_backlog() {
    let view = View::default();
    let _watch = view.watch(&unrestricted(), Encoding::Protobuf);
    update_large_framework(&view, 60);
    let oldest = Arc::downgrade(&view.state.lock().events[0]);
    // Each poll publishes one event. Fifty such events and their encodings do not fit in the event
    // buffer, so the oldest event must be freed.
    let mut publishing = Box::pin(view.publish_pending());
    for _ in 0..50 {
        assert!(futures::poll!(&mut publishing).is_pending());
    }
    assert_eq!(oldest.strong_count(), 0);
}
