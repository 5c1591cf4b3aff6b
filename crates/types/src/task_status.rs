//! The part of a status update that every reader needs.

use mezzo_proto::v1::TaskStatus;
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

/// Encoded length up to which a part of a status is not measured, because measuring encodes the part.
const SMALL_PART_BYTES: usize = 128;

/// Estimates the memory of a status. Its lists can take sixty times their encoded length.
pub fn status_bytes(status: &TaskStatus) -> usize {
    fn length(message: &impl Required) -> usize {
        message.encoded_len()
    }
    fn overhead(part: &impl Required) -> usize {
        let encoded = length(part);
        if encoded <= SMALL_PART_BYTES { 0 } else { memory_of(part) - encoded }
    }
    length(status)
        + status.container_status.as_ref().map_or(0, overhead)
        + status.labels.as_ref().map_or(0, overhead)
        + status.limitation.as_ref().map_or(0, overhead)
}
