//! Events of containers.

use std::collections::BTreeMap;
use std::fmt;

use mezzo_proto::v1::NetworkInfo;
use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_proto::v1::task_status::Pause;
use mezzo_types::ContainerId;

use crate::{CheckKind, CheckOutcome, CommandExit, Limitation};

/// An event of one container. Events arrive in this order:
///
/// 1. `Pulling` and `Pulled`, if the container has images; then `Attached`, if it has its own
///    network namespace; then `Labelled`, if plugins set labels.
/// 2. `Started` or `LaunchFailed`.
/// 3. `StopRequested`, `Limited` or both, if the container exceeded a limit.
/// 4. `Reported`, if the command left a termination message; then `Exited`, if the command started.
///    Each slow step before `Exited` causes an `ExitDelayed`.
/// 5. `Destroyed`, in response to each destroy request.
///
/// If a pause has begun, `PauseEnded` precedes `LaunchFailed`, `ExitDelayed` and `Exited`.
///
/// A container is destroyed only on request, even after an exit, a failed launch or an exceeded
/// limit.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerEvent {
    /// The launch is waiting for an image or for a task's files. `progress` describes the download
    /// to the framework. This event is repeated at growing intervals.
    Pulling { container: ContainerId, progress: String },
    /// All images are available. `image` is the image of the root file system; `None` if only
    /// volumes use images.
    Pulled { container: ContainerId, image: Option<ResolvedImage> },
    /// The container's network namespace is ready. `networks` has its addresses and port mappings.
    Attached { container: ContainerId, networks: Vec<NetworkInfo> },
    /// The launch waits for the addresses of the tasks behind the cluster name `name`. Those tasks
    /// wait for this container's address, so the master must learn it now.
    AwaitsPeers { container: ContainerId, name: String },
    /// Plugins have set labels for the container's tasks.
    Labelled { container: ContainerId, labels: BTreeMap<String, String> },
    /// The container's command has started. `pid` is the container's first process (its init). Pids
    /// are reused, but the pair of `pid` and `start_time_ticks` (field 22 of `/proc/PID/stat`) is
    /// unique until the next reboot. Both are 0 for a pod, which is now ready for its tasks.
    Started { container: ContainerId, pid: i32, start_time_ticks: u64 },
    /// The launch failed before the command was executed. `message` explains the failure to the
    /// framework.
    LaunchFailed { container: ContainerId, stage: LaunchStage, message: String },
    /// A resource update has succeeded; `resize_seq` is its sequence number, or 0 for the resize of
    /// a task. Each update is answered while the container lives.
    Updated { container: ContainerId, resize_seq: u64 },
    /// Replaces `Updated` if the update has failed. `message` explains the failure to the
    /// framework.
    UpdateFailed { container: ContainerId, message: String },
    /// Replaces `Updated` if the new limits apply, but a plugin has failed. The container can keep
    /// running.
    UpdateRefused { container: ContainerId, resize_seq: u64, message: String },
    /// The container uses too much disk space and must end, but may have its grace period.
    /// `Limited` ends that period.
    StopRequested { container: ContainerId, limitation: Limitation },
    /// The container exceeded a resource limit and must be destroyed.
    Limited { container: ContainerId, limitation: Limitation },
    /// The result of a health check or a general check. Sent once for each requested check, unless
    /// the container ends first.
    Checked { container: ContainerId, kind: CheckKind, outcome: CheckOutcome },
    /// The writers that the container has paused run again. If `result` has a failure, the
    /// container's work is useless.
    PauseEnded { container: ContainerId, result: Pause },
    /// The termination message of a task, for the `data` of its last status update.
    Reported { container: ContainerId, data: Vec<u8> },
    /// The command has ended or has received SIGKILL, but `Exited` must wait for a slow step, such
    /// as an unmount. `message` names that step for the framework.
    ExitDelayed { container: ContainerId, exit: CommandExit, message: String },
    /// The command ended. Its child processes may still be running.
    Exited { container: ContainerId, exit: CommandExit },
    /// The container's processes and cgroups are gone. Its sandbox and the file with its command's
    /// exit status are kept.
    Destroyed { container: ContainerId },
}

impl ContainerEvent {
    pub fn container(&self) -> &ContainerId {
        match self {
            Self::Pulling { container, .. }
            | Self::Pulled { container, .. }
            | Self::PauseEnded { container, .. }
            | Self::Reported { container, .. }
            | Self::Attached { container, .. }
            | Self::AwaitsPeers { container, .. }
            | Self::Labelled { container, .. }
            | Self::UpdateRefused { container, .. }
            | Self::Started { container, .. }
            | Self::LaunchFailed { container, .. }
            | Self::Updated { container, .. }
            | Self::UpdateFailed { container, .. }
            | Self::StopRequested { container, .. }
            | Self::Limited { container, .. }
            | Self::Checked { container, .. }
            | Self::ExitDelayed { container, .. }
            | Self::Exited { container, .. }
            | Self::Destroyed { container, .. } => container,
        }
    }
}

/// Stage that a launch has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchStage {
    /// Deriving the settings of the container's process from the task's command, environment, user
    /// and limits.
    Task,
    /// Pulling the task's images.
    Image,
    /// Joining the task's networks.
    Network,
    Sandbox,
    /// Fetching the task's URIs.
    Fetch,
    /// Creating the cgroups and setting their limits.
    Isolate,
    /// Freezing the other writers of the task's volumes.
    Pause,
    /// Setting up the process in the launcher, up to the execution of the command.
    Launch,
    /// Finding the program of a container without an image.
    Program,
}

impl fmt::Display for LaunchStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LaunchStage::Task => "task",
            LaunchStage::Image => "image",
            LaunchStage::Network => "network",
            LaunchStage::Sandbox => "sandbox",
            LaunchStage::Fetch => "fetch",
            LaunchStage::Isolate => "isolate",
            LaunchStage::Pause => "pause",
            LaunchStage::Launch => "launch",
            LaunchStage::Program => "program",
        })
    }
}
