//! The life of an instance's task, as status updates reveal it.

use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::is_terminal;
use serde::{Deserialize, Serialize};

/// The progress of an instance's task.
///
/// To survive a failover, store `Launched { answered: false }` before sending the launch.
/// Reconciliation then either finds the task or reports [`Transition::NeverRan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The task waits for an offer.
    #[default]
    Waiting,
    /// The launch was sent. Without an answer from the master, it may or may not have arrived.
    Launched {
        answered: bool,
    },
    /// A status update has confirmed the launch.
    Starting,
    Running,
    Ended,
}

/// The effect of a status update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The update needs no reaction, for example because it is a duplicate.
    None,
    /// The task has begun to run.
    Running,
    /// The launch had no effect, and the task waits for an offer again.
    NeverRan,
    /// The task's agent is unreachable. The task may still run.
    Unreachable,
    Ended,
}

impl Phase {
    /// Returns whether the task was launched and has not ended. Such tasks must be reconciled after
    /// each subscription.
    pub fn is_active(self) -> bool {
        !matches!(self, Phase::Waiting | Phase::Ended)
    }

    /// Applies a status update of the task.
    pub fn update(&mut self, status: &TaskStatus) -> Transition {
        let (phase, transition) = match status.state() {
            _ if !self.is_active() => (*self, Transition::None),
            _ if self.never_ran(status) => (Phase::Waiting, Transition::NeverRan),
            // The master no longer knows the task's agent, so no further updates are expected.
            TaskState::TaskUnknown => (Phase::Ended, Transition::Ended),
            state if is_terminal(state) => (Phase::Ended, Transition::Ended),
            TaskState::TaskUnreachable => (*self, Transition::Unreachable),
            _ if *self == Phase::Running => (*self, Transition::None),
            TaskState::TaskRunning => (Phase::Running, Transition::Running),
            _ => (Phase::Starting, Transition::None),
        };
        *self = phase;
        transition
    }

    fn never_ran(self, status: &TaskStatus) -> bool {
        use TaskState::{TaskDropped, TaskGone, TaskGoneByOperator, TaskLost, TaskUnknown};
        let Phase::Launched { answered } = self else { return false };
        match (status.reason(), status.state()) {
            (Reason::InvalidOffers, TaskDropped | TaskLost) => true,
            (
                Reason::Reconciliation,
                TaskUnknown | TaskGone | TaskDropped | TaskLost | TaskGoneByOperator,
            ) => !answered,
            _ => false,
        }
    }
}
