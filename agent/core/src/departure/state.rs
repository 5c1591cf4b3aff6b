//! [`Departure`]: the agent's progress in leaving the cluster.

use crate::effect::Effect;
use crate::identity::IdentityState;
use crate::output::Output;

#[derive(Debug, Default)]
pub(crate) struct Departure {
    phase: Phase,
    /// The master's message, if the master shut the agent down.
    reason: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Staying,
    /// The agent unregisters when its tasks have ended.
    EndingTasks,
    /// The agent unregisters as soon as it reaches a master.
    Unregistering,
    /// The agent has deleted its id from the checkpoint. Some tasks may still be shutting down.
    Unregistered,
    Left,
}

impl Departure {
    pub(crate) fn has_begun(&self) -> bool {
        self.phase != Phase::Staying
    }

    pub(crate) fn stays_registered(&self) -> bool {
        matches!(self.phase, Phase::Staying | Phase::EndingTasks)
    }

    pub(crate) fn is_member(&self) -> bool {
        !matches!(self.phase, Phase::Unregistered | Phase::Left)
    }

    pub(crate) fn has_left(&self) -> bool {
        self.phase == Phase::Left
    }

    pub(super) fn begin_ending_tasks(&mut self) {
        self.phase = Phase::EndingTasks;
    }

    pub(super) fn begin_unregistering(&mut self, reason: Option<String>) {
        if self.stays_registered() {
            *self = Departure { phase: Phase::Unregistering, reason };
        }
    }

    /// Deletes the agent's id from the checkpoint if the phase is `Unregistering`. Returns `false`
    /// in any other phase.
    pub(super) fn end_membership(
        &mut self,
        identity: &mut IdentityState,
        output: &mut Output,
    ) -> bool {
        if self.phase != Phase::Unregistering {
            return false;
        }
        self.phase = Phase::Unregistered;
        identity.delete(output);
        true
    }

    pub(super) fn finish(&mut self, output: &mut Output) {
        self.phase = Phase::Left;
        output.when_durable(|after| Effect::Left { reason: self.reason.take(), after });
    }
}
