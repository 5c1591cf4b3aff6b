//! The scans by which the demands of a client (a framework in a role) find free agents.
//!
//! A client that limits its offers gets no round over all agents. Instead, each of its demands
//! makes one *lap* over the free agents, and pauses while it has enough unanswered offers. Usually
//! the demand ends during its first pause.
//!
//! One lap is enough, because an agent is offered as usual when it changes, or when its decline
//! filter expires. So a demand that fits nowhere costs nothing after its lap.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use super::agents::{AgentIndex, Agents};
use super::demands::{DemandId, Demands, Wait};
use super::roles::NodeId;
use super::work_queue::WorkQueue;

/// Number of agents that are offered at the end of a lap although they do not fit. From these
/// offers, the framework can tell its users why a task waits.
pub(super) const EXAMPLES_MAX: usize = 8;

/// Number of other scans that compete for an agent that one scan has found.
const RIVALS_MAX: usize = 16;

/// The scans of all demands.
#[derive(Default)]
pub(super) struct Scans {
    by_demand: BTreeMap<DemandId, Scan>,
    /// The scans that are neither paused nor finished. They take turns, one agent at a time.
    running: BTreeSet<DemandId>,
    last_turn: Option<DemandId>,
    /// The scans that have an unanswered offer of each agent.
    by_offer: BTreeMap<AgentIndex, Vec<DemandId>>,
    /// The agent after the last offer. New scans start there, so that tasks spread over the
    /// cluster.
    origin: AgentIndex,
}

struct Scan {
    /// The revision of the demand for which the lap began. `None` asks for a new lap.
    revision: Option<u64>,
    lap: Lap,
    unanswered: u32,
    /// Agents that do not fit. Those that lack only resources come first, because they explain
    /// more.
    examples: VecDeque<AgentIndex>,
}

/// A walk over all candidates, from `start` round to `start`.
struct Lap {
    start: AgentIndex,
    next: AgentIndex,
    has_wrapped: bool,
    is_finished: bool,
}

impl Lap {
    fn starting_at(start: AgentIndex) -> Self {
        Lap { start, next: start, has_wrapped: false, is_finished: false }
    }

    fn advance(&mut self, queue: &WorkQueue) -> Option<AgentIndex> {
        let mut found = queue.next_candidate(self.next);
        if found.is_none() && !self.has_wrapped {
            self.has_wrapped = true;
            found = queue.next_candidate(AgentIndex::default());
        }

        let found = found.filter(|agent| !self.has_wrapped || *agent < self.start);
        self.next = found.map_or(self.start, |agent| agent.successor());
        self.is_finished = found.is_none();
        found
    }
}

impl Scans {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Begins a lap, unless the demand has begun one in its current form.
    pub(super) fn start(&mut self, id: DemandId, wait: &Wait) {
        let scan = self.by_demand.entry(id).or_insert_with(|| Scan {
            revision: None,
            lap: Lap::starting_at(self.origin),
            unanswered: 0,
            examples: VecDeque::new(),
        });
        if scan.revision.replace(wait.revision) == Some(wait.revision) {
            return;
        }

        // Continue an unfinished lap, so that frequent restarts cannot hide its last agents.
        scan.lap = Lap::starting_at(scan.lap.next);
        scan.examples.clear();
        if wait.demand.max_offers.is_none_or(|max| scan.unanswered < max) {
            self.running.insert(id);
        }
    }

    /// Lets the next [`start`](Self::start) begin a lap, because a passed agent may now be offered.
    pub(super) fn invalidate(&mut self, id: DemandId) {
        if let Some(scan) = self.by_demand.get_mut(&id) {
            scan.revision = None;
        }
    }

    pub(super) fn stop(&mut self, id: DemandId) {
        self.by_demand.remove(&id);
        self.running.remove(&id);
    }

    /// Queues the examples of a finished lap.
    pub(super) fn queue_examples(&self, id: DemandId, queue: &mut WorkQueue) {
        let Some(scan) = self.by_demand.get(&id).filter(|scan| scan.lap.is_finished) else {
            return;
        };
        for agent in &scan.examples {
            queue.add_for_client(*agent, id.client);
        }
    }

    /// Examines one agent for the next scan in turn. Returns both if the agent has room.
    pub(super) fn step(
        &mut self,
        demands: &Demands,
        agents: &Agents,
        queue: &mut WorkQueue,
        checks: &mut usize,
    ) -> Option<(DemandId, AgentIndex)> {
        let id = self.in_turn().next()?;
        self.last_turn = Some(id);
        let demand = &demands.get(id)?.demand;
        let scan = self.by_demand.get_mut(&id)?;

        let Some(number) = scan.lap.advance(queue) else {
            self.running.remove(&id);
            self.queue_examples(id, queue);
            return None;
        };

        let agent = agents.get(number)?;
        *checks += agent.checks_for(demand);
        if !agent.is_allowed_by(demand) {
            scan.examples.push_back(number);
            scan.examples.truncate(EXAMPLES_MAX);
        } else if demand.fits(&agent.free().resources) {
            return Some((id, number));
        } else {
            self.add_example(id, number);
        }
        None
    }

    /// Notes an agent that the demand allows, but whose offer would be too small.
    pub(super) fn add_example(&mut self, id: DemandId, agent: AgentIndex) {
        let Some(scan) = self.by_demand.get_mut(&id) else { return };
        scan.examples.push_front(agent);
        scan.examples.truncate(EXAMPLES_MAX);
    }

    /// Returns a few running scans of clients other than `client`.
    pub(super) fn rivals(&self, client: NodeId) -> impl Iterator<Item = DemandId> {
        self.in_turn().take(RIVALS_MAX).filter(move |id| id.client != client)
    }

    fn in_turn(&self) -> impl Iterator<Item = DemandId> {
        let after = self.last_turn.map_or(Bound::Unbounded, Bound::Excluded);
        let turns = self.running.range((after, Bound::Unbounded)).chain(&self.running);
        turns.take(self.running.len()).copied()
    }

    /// Counts an offer of an agent that the scan has found.
    pub(super) fn offered(&mut self, id: DemandId, agent: AgentIndex, max_offers: Option<u32>) {
        let Some(scan) = self.by_demand.get_mut(&id) else { return };
        scan.unanswered += 1;
        self.by_offer.entry(agent).or_default().push(id);
        self.origin = agent.successor();

        if max_offers.is_some_and(|max| scan.unanswered >= max) {
            self.running.remove(&id);
        }
    }

    /// Pauses a scan before `agent` until one of its offers ends. A scan without offers continues.
    pub(super) fn await_answer(&mut self, id: DemandId, agent: AgentIndex) {
        if let Some(scan) = self.by_demand.get_mut(&id).filter(|scan| scan.unanswered > 0) {
            scan.lap.next = agent;
            self.running.remove(&id);
        }
    }

    /// Resumes the scans that have an offer of the agent.
    pub(super) fn offer_ended(&mut self, agent: AgentIndex) {
        for id in self.by_offer.remove(&agent).unwrap_or_default() {
            let Some(scan) = self.by_demand.get_mut(&id) else { continue };
            // The offer may be older than the scan, if the role was suppressed in between.
            scan.unanswered = scan.unanswered.saturating_sub(1);
            if !scan.lap.is_finished {
                self.running.insert(id);
            }
        }
    }
}
