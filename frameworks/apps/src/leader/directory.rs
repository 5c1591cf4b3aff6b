//! The master's latest list of agents, for the calls that go directly to agents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_core::ImageAgents;
use mezzo_sdk::v1::master::response::{GetAgents, get_agents};
use mezzo_sdk::{Agent, Master, OperatorError, agent_addresses};
use mezzo_types::AgentId;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// Maximum time for a new list, including the wait for an earlier request.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectoryError {
    #[error("the master did not list the agents within {} s", LIST_TIMEOUT.as_secs())]
    Timeout,
    #[error("the agent is not registered with the master")]
    Unlisted,
    #[error(transparent)]
    Request(#[from] OperatorError),
}

/// One answer of the master.
pub(crate) struct AgentList {
    pub(crate) answer: GetAgents,
    /// Derived here, because the leader's loop must not visit all agents.
    pub(super) image_agents: ImageAgents,
    /// Indexes into the agents of `answer`.
    positions: BTreeMap<AgentId, usize>,
    asked_at: Instant,
}

/// The checks of the cluster refresh the list regularly. A list never replaces a newer list, so an
/// agent that has just registered does not vanish again.
pub(crate) struct Directory {
    /// Held during a request to the master.
    turn: Mutex<()>,
    latest: watch::Sender<Option<Arc<AgentList>>>,
}

impl Directory {
    pub(super) fn new() -> Directory {
        Directory { turn: Mutex::new(()), latest: watch::Sender::new(None) }
    }

    /// Returns a receiver that sees each later list as a change.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Arc<AgentList>>> {
        self.latest.subscribe()
    }

    pub(super) fn latest(&self) -> Option<Arc<AgentList>> {
        self.latest.borrow().clone()
    }

    pub(super) fn contains(&self, id: &AgentId) -> bool {
        self.latest().is_some_and(|list| list.get(id).is_some())
    }

    /// Returns a list that is newer than this call. Callers that wait together share the list.
    pub(crate) async fn refresh(&self, master: &Master) -> Result<Arc<AgentList>, DirectoryError> {
        let called_at = Instant::now();
        let listing = async {
            let _turn = self.turn.lock().await;
            if let Some(list) = self.latest()
                && list.asked_at >= called_at
            {
                return Ok(list);
            }

            let asked_at = Instant::now();
            let list = Arc::new(AgentList::new(master.agents().await?, asked_at));
            self.latest.send_replace(Some(Arc::clone(&list)));
            Ok(list)
        };
        timeout(LIST_TIMEOUT, listing).await.unwrap_or(Err(DirectoryError::Timeout))
    }

    /// Connects to an agent at its address in the latest list.
    pub(super) async fn connect(
        &self,
        master: &Master,
        id: &AgentId,
    ) -> Result<Agent, DirectoryError> {
        let list = self.latest().ok_or(DirectoryError::Unlisted)?;
        let agent = list.get(id).ok_or(DirectoryError::Unlisted)?;
        Ok(master.agent_directly(agent).await?)
    }
}

impl AgentList {
    fn new(answer: GetAgents, asked_at: Instant) -> AgentList {
        let mut positions = BTreeMap::new();
        for (position, agent) in answer.agents.iter().enumerate() {
            if let Some(id) = &agent.agent_info.id {
                positions.insert(AgentId::from(id), position);
            }
        }

        let image_agents = ImageAgents::new(&answer, agent_addresses);
        AgentList { answer, image_agents, positions, asked_at }
    }

    fn get(&self, id: &AgentId) -> Option<&get_agents::Agent> {
        self.answer.agents.get(*self.positions.get(id)?)
    }
}
