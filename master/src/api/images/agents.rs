//! The agents that can prepare images, and the order in which a call asks them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mezzo_proto::internal::v1::PrepareImage;
use mezzo_proto::v1::master::prepare_image_response::Outcome;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::PrepareError;
use super::link::{AgentHandle, Answer};

/// Maximum number of agents that are asked for one tag. If all fail, the registry is the likely
/// cause.
const AGENTS_MAX: usize = 3;
/// Time after which the next agent is asked too. A slow agent's answer still counts.
const NEXT_AGENT_DELAY: Duration = Duration::from_secs(2);
/// Maximum time for resolving a tag, for which a user waits.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time for a download. The next call resumes the download.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The registered agents. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ImageAgents(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// The agents that answer `PrepareImage`.
    by_id: BTreeMap<String, AgentHandle>,
    /// The id of the last agent that the master chose. Agents take turns, so that a few broken
    /// agents cannot fail every call.
    last_chosen: String,
}

impl ImageAgents {
    pub(super) fn insert(&self, agent_id: &str, agent: AgentHandle) {
        self.0.lock().by_id.insert(agent_id.to_owned(), agent);
    }

    /// Removes an agent, unless it has registered again over another link.
    pub(super) fn remove(&self, agent_id: &str, agent: &AgentHandle) {
        let agents = &mut self.0.lock().by_id;
        if agents.get(agent_id) == Some(agent) {
            agents.remove(agent_id);
        }
    }

    pub(super) async fn download(&self, request: PrepareImage, agent_id: &str) -> Answer {
        let agent = self.0.lock().by_id.get(agent_id).cloned();
        let agent = agent.ok_or_else(|| PrepareError::NotConnected(agent_id.to_owned()))?;

        let answer = agent.ask(request, Instant::now() + DOWNLOAD_TIMEOUT).await;
        answer.unwrap_or_else(|| Err(PrepareError::Interrupted(agent_id.to_owned())))
    }

    /// Returns the first digest or refusal, or else the last failure that an agent has reported.
    pub(super) async fn resolve(&self, request: PrepareImage, preferred: &[String]) -> Answer {
        let candidates = self.choose(preferred);
        if candidates.is_empty() {
            return Err(PrepareError::NoAgent);
        }

        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        let mut unasked = candidates.into_iter();
        let mut answers = FuturesUnordered::new();
        let mut failure = PrepareError::Silent;
        loop {
            if let Some(agent) = unasked.next() {
                answers.push(agent.ask(request.clone(), deadline));
            }
            let next = tokio::select! {
                next = answers.next() => next,
                () = sleep(NEXT_AGENT_DELAY), if unasked.len() > 0 => continue,
            };

            let Some(answer) = next else { return Err(failure) };
            match answer {
                Some(Err(error)) if error.outcome() != Outcome::Refused => failure = error,
                Some(definitive) => return definitive,
                None => {}
            }
        }
    }

    fn choose(&self, preferred: &[String]) -> Vec<AgentHandle> {
        let mut table = self.0.lock();
        let Table { by_id, last_chosen, .. } = &mut *table;

        let mut chosen = Vec::new();
        for agent in preferred.iter().filter_map(|agent_id| by_id.get(agent_id)) {
            if chosen.len() < AGENTS_MAX && !chosen.contains(agent) {
                chosen.push(agent.clone());
            }
        }

        let following = by_id.range((Bound::Excluded(last_chosen.clone()), Bound::Unbounded));
        for (agent_id, agent) in following.chain(by_id.iter()).take(AGENTS_MAX) {
            if chosen.len() < AGENTS_MAX && !chosen.contains(agent) {
                chosen.push(agent.clone());
                last_chosen.clone_from(agent_id);
            }
        }
        chosen
    }
}
