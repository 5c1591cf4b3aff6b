//! The steps between the end of a command and the report of its exit.
//!
//! A framework reuses a task's ports and volumes as soon as it learns of the exit, so the report
//! must wait for these steps. Any step can hang, and the task must not look alive meanwhile.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::{CommandExit, ContainerEvent};
use mezzo_types::ContainerId;
use tokio::time::timeout;

use crate::shared::Shared;

/// Time after which a step is reported. An ordinary exit takes less, and so causes no further
/// status update.
pub(super) const STEP_PATIENCE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Step {
    Kill,
    SaveOutput,
    ReadResults,
    Detach,
    Unmount,
}

/// Runs the steps of one container, and reports the slow steps.
pub(super) struct Cleanup {
    shared: Arc<Shared>,
    container: ContainerId,
    exit: CommandExit,
}

impl Cleanup {
    pub(super) fn new(shared: &Arc<Shared>, container: &ContainerId, exit: CommandExit) -> Self {
        Cleanup { shared: Arc::clone(shared), container: container.clone(), exit }
    }

    /// Waits for `work` without a time limit.
    pub(super) async fn run<T>(&self, step: Step, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(result) = timeout(STEP_PATIENCE, &mut work).await {
            return result;
        }

        self.report(step).await;
        work.await
    }

    /// Reports that the exit waits for `step`.
    pub(super) async fn report(&self, step: Step) {
        let activity = match step {
            Step::Kill => "waiting for its killed processes; a file system may hang",
            Step::SaveOutput => "saving its last output",
            Step::ReadResults => "reading its results",
            Step::Detach => "removing it from its networks",
            Step::Unmount => {
                let volumes = self.shared.external_volumes.mounted_for(&self.container);
                let names = Vec::from_iter(volumes.iter().map(ToString::to_string)).join(" and ");
                &format!("unmounting {names}; if this lasts, check or restart the plugin")
            }
        };

        let message = format!("The task has stopped, but the agent is still {activity}");
        let container = self.container.clone();
        self.shared.emit(ContainerEvent::ExitDelayed { container, exit: self.exit, message }).await;
    }
}
