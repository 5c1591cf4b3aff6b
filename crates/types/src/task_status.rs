//! Reduces a task status to its essential fields, and estimates the memory of a status.

use mezzo_proto::v1::{Labels, TaskStatus};
use mezzo_proto::{Required, memory_of};

/// Maximum number of stored statuses per task. Only a flapping task exceeds the limit. Its oldest
/// statuses are then dropped.
pub const STATUSES_MAX: usize = 16;

/// Maximum total size of a task's stored statuses, excluding the newest status. These older
/// statuses need their own limit, because the memory budgets of principals do not count them.
pub const EARLIER_STATUSES_BYTES_MAX: usize = 8 << 10;

/// Name of the file in its sandbox to which a task writes its termination message.
pub const TERMINATION_MESSAGE_FILE: &str = ".termination-log";

/// Maximum size of a termination message. The agent truncates a longer message.
pub const TERMINATION_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// Appends a status to a task's history, and drops the oldest statuses beyond the limits. As in
/// Mesos, the status replaces the last status if both have the same state.
pub fn push_status(history: &mut Vec<TaskStatus>, status: TaskStatus) {
    history.pop_if(|last| last.state == status.state);
    while history.len() >= STATUSES_MAX
        || history.iter().map(status_bytes).sum::<usize>() > EARLIER_STATUSES_BYTES_MAX
    {
        history.remove(0);
    }
    // A status takes hundreds of bytes, so avoid spare capacity.
    history.reserve_exact(1);
    history.push(status);
}

/// Returns the status without the fields that can be large, such as message, data and labels.
pub fn essential_status(status: &TaskStatus) -> TaskStatus {
    TaskStatus {
        task_id: status.task_id.clone(),
        state: status.state,
        source: status.source,
        reason: status.reason,
        agent_id: status.agent_id.clone(),
        executor_id: status.executor_id.clone(),
        timestamp: status.timestamp,
        uuid: status.uuid.clone(),
        healthy: status.healthy,
        ready: status.ready,
        ..TaskStatus::default()
    }
}

/// Estimates the memory that a status takes. The encoded length is not enough: a list element can
/// take sixty times as much in memory as on the wire.
///
/// This function runs for every update, so it adds up the sizes of the common lists itself. The
/// general [`memory_of`] is slower, because it encodes the status.
pub fn status_bytes(status: &TaskStatus) -> usize {
    fn length(message: &impl Required) -> usize {
        message.encoded_len()
    }

    let labels =
        |labels: &Option<Labels>| labels.as_ref().map_or(0, |labels| size_of_val(&*labels.labels));
    let networks =
        status.container_status.iter().flat_map(|container| &container.network_infos).map(
            |network| {
                size_of_val(network)
                    + size_of_val(&*network.ip_addresses)
                    + size_of_val(&*network.groups)
                    + size_of_val(&*network.segments)
                    + size_of_val(&*network.port_mappings)
                    + labels(&network.labels)
            },
        );

    length(status)
        + networks.sum::<usize>()
        + labels(&status.labels)
        + labels(&status.plugin_labels)
        + status.limitation.as_ref().map_or(0, memory_of)
        + status.size.as_deref().map_or(0, memory_of)
}
