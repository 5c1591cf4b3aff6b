//! The things that an operation waits for, each with its time limit.

use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::RunCommand;
use mezzo_toolkit::{AgentProfile, Mismatch};

use crate::context::Context;

/// Limit on the search for an agent. The master needs 5 s to rescind the offers of other
/// frameworks.
const PLACE_LIMIT: Duration = Duration::from_secs(30);
/// Limit on the waits for one agent. It covers a restart of that agent.
pub(super) const AGENT_LIMIT: Duration = Duration::from_secs(60);

/// The reason why an operation does not advance.
#[derive(Debug, thiserror::Error)]
pub(super) enum Wait {
    #[error("no agent can take the new volumes: {0}")]
    Place(String),
    #[error("{host} has not reserved the new volumes and the room for their apps: {cause}")]
    Reservation { host: String, cause: String },
    #[error("the task of the next step cannot start: {0}")]
    Offer(String),
    #[error("{0} has not started the task of the step yet")]
    Launch(String),
    /// The agent enforces the task's time limit.
    #[error("the task of the step is running")]
    Task,
    #[error("{0} has not reported the result of the step yet")]
    Result(String),
    #[error("the client has not reported that it still copies the data")]
    Client,
    #[error("the client that must copy the data has not answered; if it has ended, move again")]
    ClientArrival,
    #[error("{0} does not answer")]
    Silent(String),
    #[error("{0} has not confirmed yet that it would start the apps again")]
    Consent(String),
    #[error("{0} is shutting down")]
    ShuttingDown(String),
    #[error("{0} is deactivated, and starts no tasks; `mezzo reactivate {0}` ends that")]
    Deactivated(String),
    #[error("{0} starts no tasks, because {1}")]
    Refusing(String, Mismatch),
    #[error(
        "the job {0} is running, and must not be interrupted; wait for its end, or run \
         `mezzo job stop {0}`"
    )]
    Job(PathId),
    #[error("{app} has not stopped yet")]
    Stop { app: PathId, grace: Duration },
    #[error("{0} is not ready on its volumes yet; see `mezzo app explain {0}`")]
    Start(PathId),
}

impl Wait {
    /// Returns the reason why an agent cannot be relied on to start tasks.
    pub fn for_agent(agent: &AgentProfile, cx: &Context) -> Option<Wait> {
        let condition = cx.engine.conditions().get(&agent.id);
        let host = agent.name().to_owned();

        if condition.suspicion.is_some() {
            Some(Wait::Silent(host))
        } else if condition.shutting_down {
            Some(Wait::ShuttingDown(host))
        } else if condition.deactivated {
            Some(Wait::Deactivated(host))
        } else {
            condition.refusal(true).map(|problem| Wait::Refusing(host, problem))
        }
    }

    /// Returns the time after which the operation fails.
    pub fn limit(&self, cx: &Context) -> Option<Duration> {
        match self {
            Wait::Task => None,
            Wait::Place(_) => Some(PLACE_LIMIT),
            Wait::Client | Wait::ClientArrival => Some(RunCommand::CLIENT_TIMEOUT),
            Wait::Launch(_) | Wait::Job(_) | Wait::Start(_) => Some(cx.config.launch_timeout),
            Wait::Stop { grace, .. } => Some(AGENT_LIMIT.saturating_add(*grace)),
            Wait::Reservation { .. }
            | Wait::Offer(_)
            | Wait::Result(_)
            | Wait::Silent(_)
            | Wait::Consent(_)
            | Wait::ShuttingDown(_)
            | Wait::Deactivated(_)
            | Wait::Refusing(..) => Some(AGENT_LIMIT),
        }
    }

    /// Returns whether the wait is the phase's actual work, which needs no explanation.
    pub fn is_work(&self) -> bool {
        matches!(self, Wait::Task | Wait::Client)
    }
}

/// Explains the lack of any offer. `agent` is the only agent that could help.
pub(super) fn no_offer_phrase(agent: Option<&str>, role: &str) -> String {
    let subject = match agent {
        Some(host) => format!("{host} has offered no resources"),
        None => "no suitable agent has offered resources".to_owned(),
    };
    format!("{subject} to the role {role}; check `mezzo agents` and the role's quota")
}
