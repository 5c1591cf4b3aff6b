//! Containers after a restart of the agent.

use crate::{CommandExit, Limitation};

/// State in which a restarted agent finds a container.
#[derive(Clone, Debug, PartialEq)]
pub enum ObservedState {
    /// No command ever ran in the container.
    NotStarted,
    /// The launcher is starting the container: [`Started`](crate::ContainerEvent::Started) or
    /// [`LaunchFailed`](crate::ContainerEvent::LaunchFailed) will follow.
    Launching,
    /// The launch failed, or the restarted agent cannot determine whether the container's command
    /// ever ran.
    Failed {
        message: String,
    },
    Running {
        pid: i32,
        start_time_ticks: u64,
        limitation: Option<Limitation>,
    },
    Ended {
        exit: CommandExit,
        limitation: Option<Limitation>,
    },
}
