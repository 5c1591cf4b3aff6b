//! Tests of task reconciliation and of status updates, which must be forwarded in order and kept
//! until they are acknowledged.

use std::time::Duration;

use mezzo_proto::internal::v1::StatusUpdate;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::{Capability, capability};
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::task_status::{Reason, Source};

use super::cluster::{Cluster, RunningTask, framework_info, running_task};
use crate::size::ACKNOWLEDGEMENTS_MAX;
use crate::{Input, RequestId};

#[test]
fn an_update_is_forwarded_and_its_acknowledgement_goes_back() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    let statuses = cluster.take_statuses(stream);
    assert_eq!(statuses[0].state(), TaskState::TaskRunning);
    assert_eq!(statuses[0].uuid.as_deref(), Some([1u8; 16].as_slice()));

    cluster.acknowledge(stream, &id, &agent, "t", 9);
    assert!(
        cluster.take_messages(link).is_empty(),
        "an acknowledgement with a wrong uuid is not forwarded"
    );
    assert_eq!(cluster.master.statistics().acknowledgements_invalid, 1);

    cluster.acknowledge(stream, &id, &agent, "t", 1);
    let messages = cluster.take_messages(link);
    assert!(matches!(messages.as_slice(), [ToAgent::Acknowledge(_)]), "{messages:?}");
}

#[test]
fn only_framework_with_compact_updates_learns_of_batches() {
    let RunningTask { mut cluster, .. } = running_task();
    let mut compact = framework_info(true);
    compact.capabilities.push(Capability { r#type: Some(capability::Type::CompactUpdates as i32) });

    for (info, expected) in [(framework_info(true), None), (compact, Some(ACKNOWLEDGEMENTS_MAX))] {
        let stream = cluster.subscribe(info);
        let subscribed = cluster.take_subscription_result(stream).subscribed.unwrap();
        assert_eq!(subscribed.acknowledgements_max, expected);
    }
}

#[test]
fn batch_of_acknowledgements_is_limited_and_skips_stale_entries() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    let entry = |uuid: u8| call::Acknowledge {
        agent_id: v1::AgentId { value: agent.clone() },
        task_id: v1::TaskId { value: "t".to_owned() },
        uuid: vec![uuid; 16].into(),
    };

    let limit = ACKNOWLEDGEMENTS_MAX as usize;
    for (length, is_accepted) in [(limit + 1, false), (limit, true)] {
        let result = cluster.call(stream, &id, call::Type::Acknowledge, |call| {
            call.acknowledge = Some(entry(9));
            call.more_acknowledgements = vec![entry(1); length - 1];
        });
        assert_eq!(result.is_ok(), is_accepted);
        assert_eq!(cluster.take_messages(link).len(), usize::from(is_accepted));
    }
}

#[test]
fn repeated_update_is_forwarded_only_until_acknowledged() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    cluster.take_statuses(stream);

    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    let statuses = cluster.take_statuses(stream);
    assert_eq!(
        statuses.len(),
        1,
        "the update is forwarded again, because the framework may have missed it"
    );
    assert!(cluster.take_messages(link).is_empty());

    cluster.acknowledge(stream, &id, &agent, "t", 1);
    cluster.take_messages(link);
    // The agent resent the update before the acknowledgement reached it.
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    assert!(
        cluster.take_statuses(stream).is_empty(),
        "an acknowledged update is not forwarded again"
    );
    let messages = cluster.take_messages(link);
    let [ToAgent::Acknowledge(acknowledge)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(acknowledge.uuid, [1u8; 16].as_slice());
}

#[test]
fn terminal_update_needs_own_acknowledgement_after_older_update() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    cluster.update(link, &id, "t", TaskState::TaskFailed, 2);
    // The agent loses power, restarts from an older checkpoint, and resends an older update.
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.acknowledge(stream, &id, &agent, "t", 1);
    cluster.take_messages(link);
    cluster.take_statuses(stream);
    cluster.update(link, &id, "t", TaskState::TaskFailed, 2);
    assert!(cluster.take_messages(link).is_empty(), "the agent may not forget the task");
    assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskFailed);
    assert_eq!(cluster.registry.placements.len(), 1);
}

#[test]
fn terminal_acknowledgement_waits_for_removal_from_ledger() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    cluster.acknowledge(stream, &id, &agent, "t", 1);

    cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
    assert_eq!(
        cluster.registry.placements.len(),
        1,
        "the task stays in the registry until its update is acknowledged"
    );

    cluster.take_messages(link);
    cluster.acknowledge(stream, &id, &agent, "t", 2);
    assert!(cluster.registry.placements.is_empty());
    let sent = cluster.to_agents.remove(&link).expect("the acknowledgement");
    let (ToAgent::Acknowledge(_), after) = &sent[0] else { panic!("{sent:?}") };
    assert_eq!(
        after.0,
        cluster.log.len() as u64,
        "the acknowledgement waits until the task's removal is committed"
    );
}

#[test]
fn resources_are_free_when_the_end_is_reported_not_when_it_is_acknowledged() {
    let RunningTask { mut cluster, stream, id, link, .. } = running_task();
    cluster.advance(Duration::from_secs(6));
    cluster.take_events(stream);

    cluster.update(link, &id, "t", TaskState::TaskFailed, 2);
    cluster.advance(Duration::from_secs(1));
    let offers = cluster
        .take_events(stream)
        .into_iter()
        .filter_map(|event| event.offers)
        .flat_map(|offers| offers.offers)
        .collect::<Vec<_>>();
    assert_eq!(offers.len(), 1, "the freed cpu is offered");
}

#[test]
fn resends_unacknowledged_updates_on_resubscription() {
    let RunningTask { mut cluster, stream, id, .. } = running_task();
    cluster.input(Input::StreamClosed { stream });
    let info = v1::FrameworkInfo { id: Some(id), ..framework_info(true) };
    let stream = cluster.subscribe(info);
    let events = cluster.take_events(stream);
    assert!(events[0].subscribed.is_some());
    let status = &events[1].update.as_ref().expect("the update is resent").status;
    assert_eq!(status.uuid.as_deref(), Some([1u8; 16].as_slice()));
}

#[test]
fn older_update_does_not_undo_terminal_state() {
    let RunningTask { mut cluster, stream, id, link, .. } = running_task();
    cluster.update(link, &id, "t", TaskState::TaskFinished, 2);
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.take_events(stream);
    cluster
        .call(stream, &id, call::Type::Reconcile, |c| c.reconcile = Some(Default::default()))
        .expect("accepted");
    let statuses = cluster.take_statuses(stream);
    assert_eq!(statuses.len(), 1);
    assert_eq!(statuses[0].state(), TaskState::TaskFinished);
}

#[test]
fn acknowledges_updates_of_unknown_tasks() {
    let RunningTask { mut cluster, stream, id, link, .. } = running_task();
    cluster.take_events(stream);
    cluster.update(link, &id, "unknown", TaskState::TaskRunning, 7);
    let messages = cluster.take_messages(link);
    let [ToAgent::Acknowledge(ack)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(ack.task_id, "unknown");
    assert!(cluster.take_statuses(stream).is_empty());
}

#[test]
fn reconciliation_follows_mesos_rules() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    cluster.take_events(stream);

    let reconcile = |cluster: &mut Cluster, task: &str, agent: Option<&str>| {
        let requested = call::reconcile::Task {
            task_id: v1::TaskId { value: task.to_owned() },
            agent_id: agent.map(|value| v1::AgentId { value: value.to_owned() }),
        };
        let call = call::Reconcile { tasks: vec![requested] };
        cluster
            .call(stream, &id, call::Type::Reconcile, |c| c.reconcile = Some(call))
            .expect("accepted");

        let status = cluster.take_statuses(stream).into_iter().next()?;
        assert_eq!(status.source(), Source::Master);
        assert_eq!(status.reason(), Reason::Reconciliation);
        assert_eq!(status.uuid, None);
        Some(status.state())
    };

    assert_eq!(reconcile(&mut cluster, "t", None), Some(TaskState::TaskRunning));
    assert_eq!(reconcile(&mut cluster, "no", Some(&agent)), Some(TaskState::TaskGone));
    assert_eq!(reconcile(&mut cluster, "no", Some("never")), Some(TaskState::TaskUnknown));
    assert_eq!(reconcile(&mut cluster, "no", None), Some(TaskState::TaskUnknown));

    // While the agent is disconnected, the master still knows which tasks it has, so reconciliation
    // gives the same answers.
    cluster.input(Input::LinkClosed { link });
    cluster.take_events(stream);
    assert_eq!(reconcile(&mut cluster, "no", Some(&agent)), Some(TaskState::TaskGone));
    assert_eq!(reconcile(&mut cluster, "no", None), Some(TaskState::TaskUnknown));

    cluster.advance(Duration::from_secs(601));
    cluster.take_events(stream);
    assert_eq!(reconcile(&mut cluster, "no", Some(&agent)), Some(TaskState::TaskUnreachable));
    assert_eq!(reconcile(&mut cluster, "t", None), Some(TaskState::TaskUnreachable));

    let request = RequestId(1);
    cluster.input(Input::MarkAgentGone { request, agent: agent.as_str().into() });
    cluster.take_events(stream);
    assert_eq!(reconcile(&mut cluster, "no", Some(&agent)), Some(TaskState::TaskGoneByOperator));
    assert_eq!(reconcile(&mut cluster, "t", Some(&agent)), Some(TaskState::TaskGoneByOperator));
}

#[test]
fn defers_reconciliation_while_recovered_agents_are_awaited() {
    let RunningTask { cluster, id, agent, .. } = running_task();
    let mut cluster = cluster.fail_over();
    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let (stream, _) = cluster.framework(info);

    for agent in [None, Some(agent.clone()), Some("never".to_owned())] {
        let requested = call::reconcile::Task {
            task_id: v1::TaskId { value: "no".to_owned() },
            agent_id: agent.clone().map(|value| v1::AgentId { value }),
        };
        let call = call::Reconcile { tasks: vec![requested] };
        cluster
            .call(stream, &id, call::Type::Reconcile, |c| c.reconcile = Some(call))
            .expect("accepted");
        let answers = cluster.take_statuses(stream).len();
        assert_eq!(answers, usize::from(agent.as_deref() == Some("never")), "{agent:?}");
    }
}

/// Regression test: 300 stored updates of 5 MB each took 1.5 GB on a master.
#[test]
fn a_large_update_reaches_the_framework_but_is_not_kept() {
    let RunningTask { mut cluster, stream, id, link, .. } = running_task();
    cluster.take_statuses(stream);
    let message = "x".repeat(1 << 20);
    let status = v1::TaskStatus {
        task_id: v1::TaskId { value: "t".to_owned() },
        state: TaskState::TaskRunning as i32,
        uuid: Some(vec![7; 16].into()),
        message: Some(message.clone()),
        ..v1::TaskStatus::default()
    };
    let update = StatusUpdate {
        framework_id: id.value.clone(),
        status: Some(status),
        latest_state: TaskState::TaskRunning as i32,
        last_launch: None,
    };

    cluster.send_from_agent(link, ToMaster::StatusUpdate(Box::new(update.clone())));
    assert_eq!(cluster.take_statuses(stream)[0].message(), message);
    let framework = cluster.master.frameworks.get(&id.value).expect("known");
    let task = framework.tasks().get("t").expect("known");
    assert!(task.last_status.as_ref().is_some_and(|status| status.message().len() == 4096));

    // The master stored only a truncated copy of the update, so it does not resend the update when
    // the framework resubscribes. The framework gets the full update when the agent retries it.
    let stream = cluster.subscribe(v1::FrameworkInfo { id: Some(id), ..framework_info(true) });
    assert!(cluster.take_statuses(stream).is_empty());
    cluster.send_from_agent(link, ToMaster::StatusUpdate(Box::new(update)));
    assert_eq!(cluster.take_statuses(stream)[0].message(), message);
}
