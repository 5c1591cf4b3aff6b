//! The part of a status update that every reader needs.

use mezzo_proto::v1::TaskStatus;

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
