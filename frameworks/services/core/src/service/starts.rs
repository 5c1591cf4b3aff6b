//! Fails a step whose server does not become ready.

use std::time::Duration;

use super::Service;
use crate::StepState;
use crate::action::Action;
use crate::context::Context;
use crate::node::Mode;
use crate::package::Hook;
use crate::plan::Step;

/// Number of failed starts of a new node. Such a node may exit until its peers are up, and this
/// allows three minutes.
const FIRST_START_FAILURES_MAX: u32 = 8;

/// Times within which a running server must be ready. A new node may have to copy its data first.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    #[error("the server ended {0} times before it was ready")]
    Crashes(u32),
    #[error("the server is not ready after {} minutes", .0.as_secs() / 60)]
    Timeout(Duration),
}

impl Service {
    /// Checks the server for which the step's next action waits. The node keeps trying after an
    /// error.
    pub(super) fn check_start(&mut self, step: &Step, cx: &Context) -> Result<(), StartError> {
        let Some(node) = self.nodes.get_mut(&step.node) else { return Ok(()) };
        let is_awaited = match step.actions.front() {
            Some(Action::AwaitReady) => !node.is_ready() && !node.is_abandoned(),
            Some(Action::Run(task)) => task.hook == Some(Hook::Join) && !node.is_running(),
            _ => false,
        };
        if !is_awaited {
            return Ok(());
        }

        let (has_crashed, timeout) = match node.mode {
            Mode::Restart => (node.is_crash_looping(), RESTART_TIMEOUT),
            _ => (node.starts.failures >= FIRST_START_FAILURES_MAX, FIRST_START_TIMEOUT),
        };
        if !node.is_running() {
            node.starts.deadline_ns = None;
        }

        if has_crashed {
            return Err(StartError::Crashes(node.starts.failures));
        }
        if node.is_running()
            && cx.is_due(*node.starts.deadline_ns.get_or_insert(cx.now.plus(timeout)))
        {
            // A server that hangs has nothing to lose, so the next update may replace it at once.
            node.applied.has_worked = false;
            return Err(StartError::Timeout(timeout));
        }
        Ok(())
    }

    /// Continues a failed step whose server has started after all.
    pub(super) fn resume_if_ready(&self, step: &mut Step) {
        let Some(node) = self.nodes.get(&step.node) else { return };
        let has_started = match step.actions.front() {
            Some(Action::AwaitReady) => node.is_ready(),
            // The server may need the hook `join` to become ready.
            _ => step.has_failed_start && node.is_running(),
        };
        if step.state == StepState::Failed && has_started {
            step.state = StepState::Running;
        }
    }
}
