//! Counters of messages, terminal task states and operations, by type, under Mesos' names.

use mezzo_master_core::{OPERATION_TYPES, Statistics};
use mezzo_proto::v1::OperationState;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::scheduler::call::Type as CallType;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_telemetry::Readings;

/// Mesos counters that are always 0 in Mezzo.
const ALWAYS_ZERO: [&str; 8] = [
    // Mesos counts the messages that a master discards before it is the leader and has recovered.
    // Mezzo answers such requests with a redirect or an error, so it discards nothing.
    "master/dropped_messages",
    // Sent only by pre-v1 drivers; v1 frameworks close their stream instead.
    "master/messages_deactivate_framework",
    // Mesos counts its SASL authentication messages here. Mezzo authenticates the HTTP or gRPC
    // request instead.
    "master/messages_authenticate",
    // Mezzo has no such message: agents report their resources when they register, and report later
    // changes as results of operations.
    "master/messages_update_slave",
    // Mesos removes an agent when a new agent registers from the same address. Mezzo lets the old
    // agent time out instead.
    "master/slave_removals/reason_registered",
    // These three counters are always 0 in Mesos too, because Mesos now marks agents unreachable
    // instead of shutting them down.
    "master/slave_shutdowns_scheduled",
    "master/slave_shutdowns_completed",
    "master/slave_shutdowns_canceled",
];

/// Operation states that Mesos has metrics for. `unreachable` is missing, because operations keep
/// their state when their agent becomes unreachable.
const OPERATION_STATES: [(OperationState, &str); 7] = [
    (OperationState::OperationPending, "pending"),
    (OperationState::OperationRecovering, "recovering"),
    (OperationState::OperationFinished, "finished"),
    (OperationState::OperationFailed, "failed"),
    (OperationState::OperationError, "error"),
    (OperationState::OperationDropped, "dropped"),
    (OperationState::OperationGoneByOperator, "gone_by_operator"),
];

pub(super) fn read(statistics: &Statistics, readings: &mut Readings) {
    for name in ALWAYS_ZERO {
        readings.counter(name, 0);
    }

    let calls = |kind: CallType| {
        let index = usize::try_from(kind as i32).ok();
        index.and_then(|index| statistics.calls_by_type.get(index)).copied().unwrap_or_default()
    };
    let resubscribes = statistics.resubscribes;
    let agents = &statistics.agent_messages;
    for (name, value) in [
        ("register_framework", calls(CallType::Subscribe).saturating_sub(resubscribes)),
        ("reregister_framework", resubscribes),
        ("unregister_framework", calls(CallType::Teardown)),
        // As in Mesos, a LAUNCH without tasks counts as a decline.
        ("launch_tasks", statistics.launches),
        ("decline_offers", calls(CallType::Decline) + statistics.launches_empty),
        ("revive_offers", calls(CallType::Revive)),
        ("suppress_offers", calls(CallType::Suppress)),
        ("resource_request", calls(CallType::Request)),
        ("kill_task", calls(CallType::Kill)),
        ("status_update_acknowledgement", calls(CallType::Acknowledge)),
        ("operation_status_update_acknowledgement", calls(CallType::AcknowledgeOperationStatus)),
        ("reconcile_tasks", calls(CallType::Reconcile)),
        ("reconcile_operations", calls(CallType::ReconcileOperations)),
        ("framework_to_executor", calls(CallType::Message)),
        ("executor_to_framework", agents.executor_message),
        ("register_slave", agents.register),
        ("reregister_slave", agents.reregister),
        ("unregister_slave", agents.unregister),
        ("status_update", agents.status_update),
        ("operation_status_update", agents.operation_update),
        ("exited_executor", agents.executor_exited),
    ] {
        readings.counter(format!("master/messages_{name}"), value);
    }

    for (name, value) in [
        ("resizes_refused", statistics.resizes_refused),
        ("commits_placed", statistics.commits_placed),
        ("commits_conflicted", statistics.commits_conflicted),
        ("valid_operation_status_updates", statistics.operation_updates_valid),
        ("invalid_operation_status_updates", statistics.operation_updates_invalid),
        (
            "valid_operation_status_update_acknowledgements",
            statistics.operation_acknowledgements_valid,
        ),
        (
            "invalid_operation_status_update_acknowledgements",
            statistics.operation_acknowledgements_invalid,
        ),
    ] {
        readings.counter(format!("master/{name}"), value);
    }

    read_endings(statistics, readings);
    read_operations(statistics, readings);
}

/// Reports counters such as `master/task_lost/source_master/reason_slave_removed`. As in Mesos,
/// each appears on first use.
fn read_endings(statistics: &Statistics, readings: &mut Readings) {
    for ((state, source, reason), count) in statistics.endings.iter() {
        let (Ok(state), Ok(source), Ok(reason)) =
            (TaskState::try_from(*state), Source::try_from(*source), Reason::try_from(*reason))
        else {
            continue;
        };
        let parts = [state.as_str_name(), source.as_str_name(), reason.as_str_name()];
        let [state, source, reason] = parts.map(pre_v1_name);
        readings.counter(format!("master/{state}/{source}/{reason}"), count.get());
    }
}

/// Converts a name to the pre-v1 spelling of Mesos metrics, which says "slave" for "agent".
fn pre_v1_name(name: &str) -> String {
    name.to_lowercase().replace("_agent", "_slave")
}

/// Reports the number of offer operations in each state. As in Mesos, these metrics are gauges,
/// because they can decrease: for example, when an operation is removed before it reaches a
/// terminal state.
fn read_operations(statistics: &Statistics, readings: &mut Readings) {
    let mut totals = [0; OPERATION_STATES.len()];
    for number in (1..).take(OPERATION_TYPES - 1).chain([OperationType::Resize as i32]) {
        let Ok(kind) = OperationType::try_from(number) else { continue };
        // Skip launch operations, which the task metrics already count.
        if matches!(kind, OperationType::Launch | OperationType::LaunchGroup) {
            continue;
        }

        let counts = statistics.operations.by_state(kind);
        let by_state = OPERATION_STATES.map(|(state, _)| {
            let index = usize::try_from(state as i32).ok();
            index.and_then(|index| counts.get(index)).copied().unwrap_or_default()
        });
        let name = kind.as_str_name().to_lowercase();
        read_states(&format!("master/operations/{name}"), &by_state, readings);
        for (sum, count) in totals.iter_mut().zip(by_state) {
            *sum += count;
        }
    }

    read_states("master/operations", &totals, readings);
}

fn read_states(prefix: &str, counts: &[i64; OPERATION_STATES.len()], readings: &mut Readings) {
    readings.gauge(format!("{prefix}/total"), counts.iter().sum::<i64>() as f64);
    for ((_, name), count) in OPERATION_STATES.iter().zip(counts) {
        readings.gauge(format!("{prefix}/{name}"), *count as f64);
    }
}
