//! Reduces a task status to its essential fields, and estimates the memory of a status.

use mezzo_proto::v1::{Labels, TaskStatus};
use mezzo_proto::{Required, memory_of};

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
        ..TaskStatus::default()
    }
}

/// Estimates the memory that a status takes. The encoded length is not enough: a list element can take sixty times as
/// much in memory as on the wire.
///
/// This function runs for every update, so it adds up the sizes of the common lists itself. The general [`memory_of`]
/// is slower, because it encodes the status.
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
                    + size_of_val(&*network.port_mappings)
                    + labels(&network.labels)
            },
        );
    length(status)
        + networks.sum::<usize>()
        + labels(&status.labels)
        + status.limitation.as_ref().map_or(0, memory_of)
}
