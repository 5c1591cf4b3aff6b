//! Asks a node's agent whether it would start the node again, before the node stops for a restart.
//!
//! The agent's condition is not enough: it may be seconds old, and covers only a full disk.

use std::time::Duration;

use super::Service;
use super::steps::{Obstacle, Progress};
use crate::context::Context;
use crate::node::Node;
use crate::plan::{Consent, Plan, Step};
use crate::{Effect, LaunchCheck, Operation};

/// Time after which a blocked step asks the agent again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Lets a restart go on only after a fresh answer of the node's agent.
pub(super) fn await_consent(node: &Node, step: &mut Step) -> Progress {
    if step.operation != Some(Operation::Restart) || !node.is_serving() {
        step.consent = Consent::Unasked;
        return Progress::Done;
    }

    match std::mem::take(&mut step.consent) {
        Consent::Answered(None) => return Progress::Done,
        Consent::Answered(Some(reason)) => {
            return Progress::Blocked(Obstacle::Refused(node.name.clone(), reason));
        }
        Consent::Unasked | Consent::Wanted => step.consent = Consent::Wanted,
        Consent::Asked => step.consent = Consent::Asked,
    }
    Progress::Underway
}

/// Delays a step that has got an answer, and must start over. Its next question would otherwise
/// follow at once, and no other plan would get the turn.
pub(super) fn ask_again_later(step: &mut Step, cx: &Context) {
    step.retry_at_ns = cx.now.plus(RETRY_DELAY);
    cx.wake_at(step.retry_at_ns);
}

impl Service {
    /// Sends the questions for which steps wait.
    pub(super) fn ask_agents(&mut self, cx: &mut Context) {
        let mut names = Vec::new();
        for step in self.plans.iter_mut().flat_map(Plan::steps_mut) {
            if step.consent == Consent::Wanted {
                step.consent = Consent::Asked;
                names.push(step.node.clone());
            }
        }

        for node in names.iter().filter_map(|name| self.nodes.get(name)) {
            let Some(volume) = &node.volume else { continue };
            cx.effects.push_back(Effect::CheckLaunch(LaunchCheck {
                service: self.name().to_owned(),
                node: node.name.clone(),
                role: self.role(),
                agent: volume.agent.id.clone(),
                runs_on_host: self.definition.text("runtime", Some(node)) == "host",
                volume: format!("{}#{}", volume.id, crate::launch::DATA),
            }));
        }
    }

    pub(crate) fn launch_checked(&mut self, node: &str, refusal: Option<&str>) {
        for step in self.plans.iter_mut().flat_map(Plan::steps_mut) {
            if step.node == node && step.consent == Consent::Asked {
                step.consent = Consent::Answered(refusal.map(str::to_owned));
            }
        }
    }
}
