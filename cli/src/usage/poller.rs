//! Polls all agents for task usage and compares it with the previous poll.

use std::collections::HashMap;
use std::time::Duration;

use mezzo_sdk::v1::agent::{StatisticsResponse, TaskStatistics};
use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::{Agent, Master, OperatorError};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::usage::figures::{AgentRef, Figures};

/// Timeout after which an agent is left out of the current poll.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of agents queried concurrently.
const AT_ONCE: usize = 64;

/// Framework id and task id.
type Key = (String, String);

/// An agent's response, with the connection to reuse.
type PollResult = Result<(Agent, StatisticsResponse), OperatorError>;

/// Connections and measurements from the previous poll.
#[derive(Debug, Default)]
pub(crate) struct Poller {
    connections: HashMap<String, Agent>,
    before: HashMap<Key, TaskStatistics>,
    asked: bool,
}

/// Result of one poll.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(crate) tasks: Vec<Figures>,
    pub(crate) agents: usize,
    /// Host names of agents that did not answer.
    pub(crate) silent: Vec<String>,
    /// First error that an agent returned, if any.
    refusal: Option<String>,
    /// Number of agents whose statistics are incomplete, because at least one of their eBPF features is off.
    pub(crate) partial: usize,
    /// True from the second poll on, when rates are known.
    pub(crate) compared: bool,
}

impl Poller {
    /// Polls all registered agents, or only the agent with the id or host name `only`.
    pub(crate) async fn poll(
        &mut self,
        master: &Master,
        only: Option<&str>,
    ) -> Result<Sample, Failure> {
        let agents = master.agents().await?.agents;
        let mut seen = Sample { compared: self.asked, ..Sample::default() };
        let mut before = std::mem::take(&mut self.before);
        let mut asking = JoinSet::new();
        let mut connections = std::mem::take(&mut self.connections);
        for agent in agents {
            let hostname = agent.agent_info.hostname.clone();
            let agent_id =
                agent.agent_info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
            if only.is_some_and(|only| only != agent_id && only != hostname) {
                continue;
            }
            seen.agents += 1;
            let place = AgentRef { agent_id, hostname };
            let known = connections.remove(&place.agent_id);
            if asking.len() >= AT_ONCE
                && let Some(Ok(answer)) = asking.join_next().await
            {
                self.take(answer, &mut before, &mut seen);
            }
            let master = master.clone();
            asking.spawn(async move {
                let answer = tokio::time::timeout(TIMEOUT, ask(known, &master, &agent)).await;
                (place, answer.ok())
            });
        }
        while let Some(answer) = asking.join_next().await {
            if let Ok(answer) = answer {
                self.take(answer, &mut before, &mut seen);
            }
        }
        if let (Some(agent), 0) = (only, seen.agents) {
            return Err(Failure::new(format!("no agent {agent:?} is connected to the master"))
                .hint("`mezzo agents` lists the agents and their states"));
        }
        // Fail only if no agent answers the very first poll. Errors in later polls may be temporary: a restarted agent
        // rejects all callers until it has registered.
        if let (false, Some(refusal)) = (self.asked, &seen.refusal)
            && seen.silent.len() == seen.agents
        {
            return Err(Failure::new(refusal));
        }
        self.asked = true;
        Ok(seen)
    }

    fn take(
        &mut self,
        (place, answer): (AgentRef, Option<PollResult>),
        before: &mut HashMap<Key, TaskStatistics>,
        seen: &mut Sample,
    ) {
        let (agent, told) = match answer {
            Some(Ok(answer)) => answer,
            Some(Err(error)) if !error.is_lost() => {
                seen.refusal.get_or_insert(error.to_string());
                return seen.silent.push(place.hostname);
            }
            _ => return seen.silent.push(place.hostname),
        };
        seen.partial += usize::from(!told.features_off.is_empty());
        for task in told.tasks {
            let id = |id: Option<&String>| id.cloned().unwrap_or_default();
            let key = (
                id(task.framework_id.as_ref().map(|id| &id.value)),
                id(task.task_id.as_ref().map(|id| &id.value)),
            );
            seen.tasks.push(Figures::new(&task, before.remove(&key).as_ref(), &place));
            self.before.insert(key, task);
        }
        self.connections.insert(place.agent_id, agent);
    }
}

/// Fetches an agent's task statistics over the existing connection `known`. If there is no such connection or the call
/// fails, gets a new access token from the master and reconnects.
async fn ask(known: Option<Agent>, master: &Master, agent: &get_agents::Agent) -> PollResult {
    if let Some(agent) = known
        && let Ok(told) = agent.statistics(None).await
    {
        return Ok((agent, told));
    }
    let agent = master.agent(agent).await?;
    let told = agent.statistics(None).await?;
    Ok((agent, told))
}
