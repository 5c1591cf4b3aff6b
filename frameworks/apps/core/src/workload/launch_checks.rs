//! Asks an agent whether it would start a replacement, before an instance stops for it.
//!
//! The agent's condition is not enough: it may be seconds old, and covers only the refusals that
//! apply to all tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, Timestamp};
use mezzo_types::AgentId;

use crate::round::Round;
use crate::timers::{AppTimer, Timer};
use crate::{Effect, LaunchCheck};

/// Time after which an agent that has refused is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The reason why no instance may stop for a launch on an agent.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum NoConsent {
    #[error("the agent has not answered yet")]
    Unanswered,
    #[error("{0}")]
    Refused(String),
}

#[derive(Clone, Copy, Default, PartialEq)]
enum QuestionPhase {
    /// The next stop needs a new question.
    #[default]
    Due,
    Asked,
    Answered,
    /// The answer has allowed a stop at this monotonic time, and covers only that round.
    Used(u64),
}

#[derive(Default)]
struct LaunchQuestion {
    phase: QuestionPhase,
    /// The last answer. It explains the wait until the next answer arrives.
    refusal: Option<String>,
}

/// The questions, by agent and release.
#[derive(Default)]
pub(super) struct LaunchChecks(BTreeMap<(AgentId, Timestamp), LaunchQuestion>);

impl LaunchChecks {
    /// Checks that `agent` has just agreed to launch `app`, or else asks it.
    pub fn require(
        &mut self,
        app: &Arc<App>,
        agent: &AgentId,
        round: &mut Round,
    ) -> Result<(), NoConsent> {
        let question = self.0.entry((agent.clone(), app.config_version())).or_default();
        let used_now = QuestionPhase::Used(round.now.mono_ns);
        if question.refusal.is_none()
            && [QuestionPhase::Answered, used_now].contains(&question.phase)
        {
            question.phase = used_now;
            return Ok(());
        }

        if matches!(question.phase, QuestionPhase::Due | QuestionPhase::Used(_)) {
            question.phase = QuestionPhase::Asked;
            round.ask(Effect::CheckLaunch(LaunchCheck { app: app.clone(), agent: agent.clone() }));
        }
        Err(question.refusal.clone().map_or(NoConsent::Unanswered, NoConsent::Refused))
    }

    pub fn answer(&mut self, check: &LaunchCheck, refusal: Option<String>, round: &mut Round) {
        let LaunchCheck { app, agent } = check;
        let Some(question) = self.0.get_mut(&(agent.clone(), app.config_version())) else { return };

        // The next offers show this agent again, or another agent to try.
        if question.refusal.is_none() || refusal.is_none() {
            round.wakeups.add_role(&app.role);
        }
        if refusal.is_some() {
            round.ensure_timer(Timer::App(app.id.clone(), AppTimer::LaunchCheck), RETRY_DELAY);
        }
        *question = LaunchQuestion { phase: QuestionPhase::Answered, refusal };
    }

    /// Returns whether the last answer of an agent about `app` was a refusal.
    pub fn has_refused(&self, agent: &AgentId, app: &App) -> bool {
        let question = self.0.get(&(agent.clone(), app.config_version()));
        question.is_some_and(|question| question.refusal.is_some())
    }

    /// Returns the reason of an agent that has refused.
    pub fn refusal(&self) -> Option<&str> {
        self.0.values().find_map(|question| question.refusal.as_deref())
    }

    /// Lets the next stop ask the agents that have refused again.
    pub fn expire_refusals(&mut self) {
        for question in self.0.values_mut() {
            if question.phase == QuestionPhase::Answered && question.refusal.is_some() {
                question.phase = QuestionPhase::Due;
            }
        }
    }
}
