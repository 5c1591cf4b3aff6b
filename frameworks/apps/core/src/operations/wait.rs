//! The things that an operation waits for, each with its time limit.

use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::RunCommand;
use mezzo_apps_volumes::VolumeRefusal;
use mezzo_toolkit::{AgentProfile, Mismatch};

use crate::Config;
use crate::reservation_id::InstanceEngine;

/// Limit on the search for an agent. The master needs 5 s to rescind the offers of other
/// frameworks.
const PLACE_LIMIT: Duration = Duration::from_secs(30);
/// Limit on the waits for one agent. It covers a restart of that agent.
pub(super) const AGENT_LIMIT: Duration = Duration::from_secs(60);

/// The reason why an operation does not advance.
#[derive(Debug, thiserror::Error)]
pub(super) enum OperationWait {
    #[error("no agent can take the new volumes: {0}")]
    Place(String),
    #[error("{host} has not reserved the new volumes and the room for their apps: {cause}")]
    Reservation { host: String, cause: String },
    #[error(transparent)]
    Volume(VolumeRefusal),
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

impl OperationWait {
    /// Returns the reason why an agent cannot be relied on to start tasks.
    pub fn for_agent(agent: &AgentProfile, engine: &InstanceEngine) -> Option<OperationWait> {
        let condition = engine.conditions().get(&agent.id);
        let host = agent.name().to_owned();

        if condition.suspicion.is_some() {
            Some(OperationWait::Silent(host))
        } else if condition.shutting_down {
            Some(OperationWait::ShuttingDown(host))
        } else if condition.deactivated {
            Some(OperationWait::Deactivated(host))
        } else {
            condition.refusal(true).map(|problem| OperationWait::Refusing(host, problem))
        }
    }

    /// Returns the time after which the operation fails.
    pub fn limit(&self, config: &Config) -> Option<Duration> {
        match self {
            OperationWait::Task => None,
            OperationWait::Place(_) => Some(PLACE_LIMIT),
            OperationWait::Client | OperationWait::ClientArrival => {
                Some(RunCommand::CLIENT_TIMEOUT)
            }
            OperationWait::Launch(_) | OperationWait::Job(_) | OperationWait::Start(_) => {
                Some(config.launch_timeout)
            }
            OperationWait::Stop { grace, .. } => Some(AGENT_LIMIT.saturating_add(*grace)),
            OperationWait::Reservation { .. }
            | OperationWait::Volume(_)
            | OperationWait::Offer(_)
            | OperationWait::Result(_)
            | OperationWait::Silent(_)
            | OperationWait::Consent(_)
            | OperationWait::ShuttingDown(_)
            | OperationWait::Deactivated(_)
            | OperationWait::Refusing(..) => Some(AGENT_LIMIT),
        }
    }

    /// Returns whether the wait is the phase's actual work, which needs no explanation.
    pub fn is_work(&self) -> bool {
        matches!(self, OperationWait::Task | OperationWait::Client)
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
