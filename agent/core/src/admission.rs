//! The reasons for which the agent turns down the launch of a task or an executor.

use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{FrameworkId, ResourceError};

use crate::role_shares::TopLevelRole;
use crate::tasks::Failure;

const MEMORY_ADVICE: &str =
    "launch the task again when other tasks have ended or have been delivered to their executors";
const COUNT_ADVICE: &str =
    "launch the task again when other tasks have ended and their status updates are acknowledged";

/// A rule that the description of a task or an executor breaks.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidLaunch {
    #[error("both command and executor are set; set one of them")]
    CommandAndExecutor,
    #[error("command must be set")]
    NoCommand,
    #[error("no user to run as; set command.user or the framework's user")]
    NoUser,
    #[error("type DEFAULT needs a task group; use LAUNCH_GROUP, or set type to CUSTOM")]
    PodWithoutGroup,
    #[error("each task of a pod must have a command")]
    NoCommandInPod,
    #[error("{field}: {error}")]
    Resources { field: String, error: ResourceError },
}

/// The reason why a valid launch cannot be accepted now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdmissionError {
    #[error(
        "the agent still has tasks or executors of a framework with the id '{0}' and another user; \
         wait until they have ended, or subscribe without an id"
    )]
    OtherUser(FrameworkId),
    #[error(
        "the agent accepts no new tasks from this framework, because the framework has not \
         acknowledged {} KiB of status updates; acknowledge them, and launch the task again",
        .bytes >> 10
    )]
    FullBacklog { bytes: usize },
    #[error(
        "the task descriptions of the framework already use {} MiB of the agent's memory, and \
         another {} KiB would exceed the limit; {MEMORY_ADVICE}",
        .used_bytes >> 20, .bytes.div_ceil(1024)
    )]
    FrameworkMemory { used_bytes: usize, bytes: usize },
    #[error(
        "the task descriptions of role '{}' already use {} MiB of the agent's memory, and another \
         {} KiB would exceed the limit; {MEMORY_ADVICE}",
        .role.as_str(), .used_bytes >> 20, .bytes.div_ceil(1024)
    )]
    RoleMemory { role: TopLevelRole, used_bytes: usize, bytes: usize },
    #[error(
        "the framework's principal already has {used} tasks and executors on this agent, and \
         {count} more would exceed its share of the agent's task limit; {COUNT_ADVICE}"
    )]
    PrincipalCount { used: usize, count: usize },
    #[error(
        "role '{}' already has {used} tasks and executors of the framework on this agent, and \
         {count} more would exceed its share of the agent's task limit; {COUNT_ADVICE}",
        .role.as_str()
    )]
    RoleCount { role: TopLevelRole, used: usize, count: usize },
}

impl From<AdmissionError> for Failure {
    fn from(error: AdmissionError) -> Self {
        Failure::dropped(Reason::ContainerLaunchFailed, error.to_string())
    }
}
