//! Events of containers.

use std::fmt;

use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_types::ContainerId;

use crate::{CheckKind, CheckOutcome, Ending, Limitation};

/// An event of one container. Events arrive in this order:
///
/// 1. `Pulling` and `Pulled`, if the container has images.
/// 2. `Started` or `LaunchFailed`.
/// 3. `Limited`, if the container exceeded a limit.
/// 4. `Exited`, if the command started.
/// 5. `Destroyed`, in response to each destroy request.
///
/// A container is destroyed only on request, even after an exit, a failed launch or an exceeded limit.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerEvent {
    /// The launch waits for an image. `progress` is a sentence for the framework. Repeated at growing intervals.
    Pulling { container: ContainerId, progress: String },
    /// All images are available. `image` is the image of the root file system; `None` if only volumes use images.
    Pulled { container: ContainerId, image: Option<ResolvedImage> },
    /// The command was executed. `pid` is the container's first process, its init. With the boot id, `pid` and `start_time_ticks`
    /// (field 22 of `/proc/PID/stat`) name it uniquely.
    Started { container: ContainerId, pid: i32, start_time_ticks: u64 },
    /// The command was never executed. `message` is a sentence for the framework.
    LaunchFailed { container: ContainerId, stage: LaunchStage, message: String },
    /// Result of a resource update; `grant` is the sequence number of that update. Sent for each update while the container
    /// lives.
    Updated { container: ContainerId, grant: u64, result: Result<(), String> },
    /// The container exceeded a resource limit and must be destroyed.
    Limited { container: ContainerId, limitation: Limitation },
    /// The result of a health check or a general check. Sent once for each requested check, unless the container ends
    /// first.
    Checked { container: ContainerId, kind: CheckKind, outcome: CheckOutcome },
    /// The command ended. Its child processes may still be running.
    Exited { container: ContainerId, ending: Ending },
    /// The container's processes and cgroups are gone. Its sandbox and its exit file are kept.
    Destroyed { container: ContainerId },
}

/// Stage that a launch has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchStage {
    /// Interpreting the task's command, environment, user and limits.
    Task,
    /// Pulling the task's images.
    Image,
    Sandbox,
    /// Fetching the task's URIs.
    Fetch,
    /// Creating the cgroups and setting their limits.
    Isolate,
    /// Setting up the process in the launcher, up to the execution of the command.
    Launch,
}

impl fmt::Display for LaunchStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LaunchStage::Task => "task",
            LaunchStage::Image => "image",
            LaunchStage::Sandbox => "sandbox",
            LaunchStage::Fetch => "fetch",
            LaunchStage::Isolate => "isolate",
            LaunchStage::Launch => "launch",
        })
    }
}
