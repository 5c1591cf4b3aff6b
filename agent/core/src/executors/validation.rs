//! Stateless validation of executor calls.

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor::{Call, call};
use mezzo_proto::v1::task_status::Source;
use mezzo_types::{ExecutorId, Uuid16};

/// Performs the checks of an executor's call that do not depend on the agent's state.
///
/// The checks and their order follow Mesos 1.11, `src/common/validation.cpp`.
///
/// # Errors
/// Returns a message that names the field and the rule. The message is meant to follow the prefix "Failed to validate
/// Executor::Call: ".
pub fn validate_call(call: &Call) -> Result<(), String> {
    let Some(number) = call.r#type else {
        return Err("Expecting 'type' to be present".to_owned());
    };
    let missing_field = |field: &str| Err(format!("Expecting '{field}' to be present"));
    match call::Type::try_from(number).unwrap_or(call::Type::Unknown) {
        call::Type::Subscribe if call.subscribe.is_none() => missing_field("subscribe"),
        call::Type::Message if call.message.is_none() => missing_field("message"),
        call::Type::Update => match &call.update {
            None => missing_field("update"),
            Some(call_update) => validate_update(&call_update.status, &(&call.executor_id).into()),
        },
        _ => Ok(()),
    }
}

/// Validates a status update that an executor sent.
pub(super) fn validate_update(
    status: &v1::TaskStatus,
    executor: &ExecutorId,
) -> Result<(), String> {
    let Some(uuid) = status.uuid.as_deref() else {
        return Err("Expecting 'uuid' to be present".to_owned());
    };
    if Uuid16::from_slice(uuid).is_none() {
        return Err(format!("update.status.uuid has {} bytes but a UUID has 16", uuid.len()));
    }
    if let Some(status_executor) = &status.executor_id
        && status_executor.value != executor.as_str()
    {
        return Err(format!(
            "ExecutorID in Call: {executor} does not match ExecutorID in TaskStatus: {}",
            status_executor.value
        ));
    }
    // A missing source is rejected too, because its protobuf default is SOURCE_MASTER.
    if status.source != Some(Source::Executor as i32) {
        return Err(format!(
            "Received Call from executor {executor} with invalid source, expecting 'SOURCE_EXECUTOR'"
        ));
    }
    // Mesos refuses only TASK_STAGING from an executor. Mezzo also refuses TASK_UNREACHABLE and TASK_UNKNOWN. The
    // operator API does not count the resources of tasks in these states, so an executor could hide a running task.
    let state = status.state();
    if matches!(state, TaskState::TaskStaging | TaskState::TaskUnreachable | TaskState::TaskUnknown)
    {
        let state = state.as_str_name();
        return Err(format!(
            "executor {executor} sent {state}, a state that executors may not send"
        ));
    }
    Ok(())
}
