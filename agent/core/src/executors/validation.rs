//! Stateless validation of executor calls.

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor::{Call, call};
use mezzo_proto::v1::task_status::Source;
use mezzo_types::{ExecutorId, Uuid16};

/// The beginning of Mesos' message for an invalid call.
const PREFIX: &str = "Failed to validate Executor::Call";

/// A rule that a call of an executor breaks.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCall {
    #[error("{PREFIX}: Expecting '{0}' to be present")]
    Missing(&'static str),
    #[error("{PREFIX}: update.status.uuid has {0} bytes but a UUID has 16")]
    UuidLength(usize),
    #[error(
        "{PREFIX}: ExecutorID in Call: {in_call} does not match ExecutorID in TaskStatus: {in_status}"
    )]
    OtherExecutor { in_call: ExecutorId, in_status: ExecutorId },
    #[error(
        "{PREFIX}: Received Call from executor {0} with invalid source, expecting 'SOURCE_EXECUTOR'"
    )]
    Source(ExecutorId),
    #[error("{PREFIX}: executor {executor} sent {}, a state that executors may not send", .state.as_str_name())]
    State { executor: ExecutorId, state: TaskState },
}

/// Performs the checks of an executor's call that do not depend on the agent's state.
///
/// The checks and their order follow Mesos 1.11, `src/common/validation.cpp`.
///
/// # Errors
/// Returns the first rule that the call breaks.
pub fn validate_call(call: &Call) -> Result<(), InvalidCall> {
    let number = call.r#type.ok_or(InvalidCall::Missing("type"))?;
    let missing_field = |field| Err(InvalidCall::Missing(field));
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
) -> Result<(), InvalidCall> {
    let uuid = status.uuid.as_deref().ok_or(InvalidCall::Missing("uuid"))?;
    if Uuid16::from_slice(uuid).is_none() {
        return Err(InvalidCall::UuidLength(uuid.len()));
    }

    if let Some(status_executor) = &status.executor_id
        && status_executor.value != executor.as_str()
    {
        return Err(InvalidCall::OtherExecutor {
            in_call: executor.clone(),
            in_status: status_executor.into(),
        });
    }

    // A missing source is rejected too, because its protobuf default is SOURCE_MASTER.
    if status.source != Some(Source::Executor as i32) {
        return Err(InvalidCall::Source(executor.clone()));
    }

    // Mesos refuses only TASK_STAGING from an executor. Mezzo also refuses TASK_UNREACHABLE and
    // TASK_UNKNOWN. The operator API does not count the resources of tasks in these states, so an
    // executor could hide a running task.
    let state = status.state();
    if matches!(state, TaskState::TaskStaging | TaskState::TaskUnreachable | TaskState::TaskUnknown)
    {
        return Err(InvalidCall::State { executor: executor.clone(), state });
    }
    Ok(())
}
