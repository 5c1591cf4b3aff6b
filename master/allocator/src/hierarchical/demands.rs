//! The waiting times of clients (frameworks in roles) that may preempt.
//!
//! Each preemption doubles the client's waiting time. A client that then uses the resulting offer gets the initial
//! waiting time back, and may preempt again at once. A framework that wastes offers thus kills ever fewer tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::{Now, Resources};

use super::agents::AgentIndex;
use super::amounts::Amounts;
use super::preferences::meets_minimum;
use super::roles::NodeId;
use crate::PreemptionState;

/// Pause after a search that found no victims. It bounds the master's work, however many frameworks wait.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// The waiting time stops doubling at this multiple of its initial value.
const WAIT_FACTOR_MAX: u32 = 1024;

#[derive(Default)]
pub(super) struct Demands {
    /// The initial waiting time. `None` disables preemption.
    wait: Option<Duration>,
    by_client: BTreeMap<NodeId, Demand>,
    /// The clients that want offers, ordered by `Demand::due`.
    queue: BTreeSet<(u64, NodeId)>,
    /// The outstanding offer that each client got by preemption.
    offers: BTreeMap<NodeId, (AgentIndex, Resources)>,
    /// Such offers that have just ended, each with the amounts that the client has not returned.
    answers: BTreeMap<NodeId, (AgentIndex, Amounts)>,
    last_answer: u64,
    next_search: u64,
}

struct Demand {
    minimum: Arc<[Amounts]>,
    wait: Duration,
    /// Monotonic time of the next search for victims; `None` while the client wants no offers.
    due: Option<u64>,
    /// The agent at which the next search starts.
    cursor: AgentIndex,
    /// True if the search must continue with the first agent after the last agent.
    must_wrap: bool,
    found_no_victims: bool,
    /// The agent of the last preemption until the client is offered that agent.
    target: Option<AgentIndex>,
}

impl Demands {
    pub(super) fn new(wait: Option<Duration>) -> Self {
        Demands { wait, ..Demands::default() }
    }

    /// Starts the client's wait, unless the client is waiting already.
    pub(super) fn start(&mut self, now: Now, client: NodeId, minimum: &Arc<[Amounts]>) {
        let Some(wait) = self.wait else { return };
        let demand = self.by_client.entry(client).or_insert_with(|| Demand {
            minimum: Arc::default(),
            wait,
            due: None,
            cursor: AgentIndex::default(),
            must_wrap: false,
            found_no_victims: false,
            target: None,
        });
        demand.minimum = minimum.clone();
        let due = now.plus(demand.wait).min(demand.due.unwrap_or(u64::MAX));
        self.set_due(client, Some(due));
    }

    /// Ends the client's wait. Its doubled waiting time stays, so that SUPPRESS does not reset that time.
    pub(super) fn stop(&mut self, client: NodeId) {
        self.set_due(client, None);
    }

    pub(super) fn remove(&mut self, client: NodeId) {
        self.stop(client);
        self.by_client.remove(&client);
        self.offers.remove(&client);
        self.answers.remove(&client);
    }

    /// Starts the client's wait anew at the monotonic time `from`, unless the wait ends later anyway.
    pub(super) fn restart(&mut self, client: NodeId, from: u64) {
        if let Some(Demand { wait, due: Some(due), .. }) = self.by_client.get(&client) {
            let due = Now { mono_ns: from, ..Now::default() }.plus(*wait).max(*due);
            self.set_due(client, Some(due));
        }
    }

    fn set_due(&mut self, client: NodeId, due: Option<u64>) {
        let Some(demand) = self.by_client.get_mut(&client) else { return };
        if let Some(before) = std::mem::replace(&mut demand.due, due) {
            self.queue.remove(&(before, client));
        }
        self.queue.extend(due.map(|due| (due, client)));
    }

    pub(super) fn offered(
        &mut self,
        now: Now,
        client: NodeId,
        agent: AgentIndex,
        resources: &Resources,
    ) {
        let Some(demand) = self.by_client.get_mut(&client) else { return };
        demand.found_no_victims = false;
        if demand.target.take_if(|target| *target == agent).is_some() {
            self.offers.insert(client, (agent, resources.clone()));
        }
        self.restart(client, now.mono_ns);
    }

    pub(super) fn awaits_answers(&self) -> bool {
        !self.offers.is_empty()
    }

    pub(super) fn offer_ended(&mut self, now: Now, agent: AgentIndex, resources: &Resources) {
        let found = self.offers.iter().find(|(_, offer)| offer.0 == agent && offer.1 == *resources);
        if let Some((&client, _)) = found {
            self.offers.remove(&client);
            self.last_answer = now.mono_ns;
            self.answers.insert(client, (agent, Amounts::from(resources)));
        }
    }

    /// Records that the client returned resources, possibly with a decline filter.
    pub(super) fn released(
        &mut self,
        client: NodeId,
        agent: AgentIndex,
        amounts: &Amounts,
        refused_until: Option<u64>,
    ) {
        let Some(demand) = self.by_client.get(&client) else { return };
        if let Some((_, kept)) = self.answers.get_mut(&client).filter(|answer| answer.0 == agent) {
            kept.subtract(amounts);
        }
        // Nearly every ACCEPT leaves a filter on some remainder. Only a filter that can block an offer counts.
        if let Some(until) = refused_until
            && meets_minimum(amounts, &demand.minimum, true)
        {
            self.restart(client, until);
        }
    }

    /// Lets the clients that have used the offer from their last preemption preempt again at once.
    pub(super) fn settle_answers(&mut self, now: Now) {
        while let Some((client, (_, kept))) = self.answers.pop_first() {
            if let Some(demand) = self.by_client.get_mut(&client)
                && meets_minimum(&kept, &demand.minimum, true)
            {
                // Only a decline filter puts the search more than one waiting time ahead.
                let is_unfiltered = demand.due.is_some_and(|due| due <= now.plus(demand.wait));
                demand.wait = self.wait.unwrap_or_default();
                if is_unfiltered {
                    self.set_due(client, Some(now.mono_ns));
                }
            }
        }
    }

    /// Returns the time since which `settle_answers` is due.
    pub(super) fn answered_at(&self) -> Option<u64> {
        (!self.answers.is_empty()).then_some(self.last_answer)
    }

    /// Returns the time of the next search for victims, its client and its first agent.
    pub(super) fn next_search(&self) -> Option<(u64, NodeId, AgentIndex)> {
        let (due, client) = *self.queue.first()?;
        Some((due.max(self.next_search), client, self.by_client.get(&client)?.cursor))
    }

    /// Records a search without a result. `rest` is the first agent that remains to be examined.
    pub(super) fn search_failed(&mut self, now: Now, client: NodeId, rest: Option<AgentIndex>) {
        self.next_search = now.plus(SEARCH_INTERVAL);
        let Some(demand) = self.by_client.get_mut(&client) else { return };
        // A search that resumed after a preemption has not seen the first agents.
        let is_complete = rest.is_none() && !std::mem::take(&mut demand.must_wrap);
        demand.cursor = rest.unwrap_or_default();
        demand.found_no_victims |= is_complete;
        let due = if is_complete { now.plus(demand.wait) } else { now.mono_ns };
        self.set_due(client, Some(due));
    }

    pub(super) fn preempted(&mut self, now: Now, client: NodeId, agent: AgentIndex) {
        let Some(demand) = self.by_client.get_mut(&client) else { return };
        let wait_max = self.wait.unwrap_or_default().saturating_mul(WAIT_FACTOR_MAX);
        demand.wait = demand.wait.saturating_mul(2).min(wait_max);
        demand.target = Some(agent);
        demand.must_wrap = demand.cursor != AgentIndex::default();
        self.restart(client, now.mono_ns);
    }

    /// Returns `None` if the client is not waiting.
    pub(super) fn state(&self, client: NodeId) -> Option<PreemptionState> {
        let demand = self.by_client.get(&client).filter(|demand| demand.due.is_some())?;
        Some(match demand.found_no_victims {
            true => PreemptionState::NoVictims,
            false => PreemptionState::Waiting(demand.wait),
        })
    }
}
