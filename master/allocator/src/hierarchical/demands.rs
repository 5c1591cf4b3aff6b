//! The demands of all clients (frameworks in roles), and their waiting times.
//!
//! Each preemption doubles the demand's waiting time. If the client then uses the resulting offer,
//! the demand gets the initial waiting time back, and may preempt again at once. A framework that
//! wastes offers thus kills ever fewer tasks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use mezzo_types::{AgentId, Now, Resources};

use super::agents::Agent;
use super::roles::NodeId;
use super::searches::Searches;
use crate::{Demand, OfferAnswer, PreemptionState};

/// The waiting time stops doubling at this multiple of its initial value.
const DELAY_FACTOR_MAX: u32 = 1024;

/// Number of agents that a demand remembers as declined. The oldest entry is dropped first.
const DECLINED_MAX: usize = 64;

/// Maximum time for which a decline filter on the sufficient rest of a used offer delays
/// preemption.
const FILTER_DELAY_MAX: Duration = Duration::from_secs(60);

/// The id of a demand, which is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemandId {
    pub(super) client: NodeId,
    serial: u64,
}

#[derive(Default)]
pub(super) struct Demands {
    /// The initial waiting time. `None` disables preemption.
    preempt_after: Option<Duration>,
    waits: BTreeMap<DemandId, Wait>,
    /// The clients that have sent DEMAND. The demands of all other clients come from their minimum
    /// offer sizes.
    stated: BTreeSet<NodeId>,
    last_serial: u64,
    /// The demand that [`Demands::next_overdue`] has examined last.
    last_examined: Option<DemandId>,
    /// The searches for tasks to evict.
    pub(super) victim_searches: Searches,
    /// The searches for unused offers to rescind.
    pub(super) offer_searches: Searches,
}

/// A demand and its history.
pub(super) struct Wait {
    pub(super) demand: Demand,
    /// Number of changes of `demand`.
    pub(super) revision: u64,
    /// The current waiting time.
    pub(super) delay: Duration,
    /// Monotonic time since which a stated demand has wanted an offer that fits.
    waiting_since: Option<u64>,
    /// The agent of the last preemption, until the client answers an offer of that agent that fits.
    target: Option<AgentId>,
    /// The agents of which the client declined an offer that fitted, each with the monotonic time
    /// of that decline.
    declined: VecDeque<(AgentId, u64)>,
    /// The reason why the last search of all agents found no victims.
    pub(super) failure: Option<PreemptionState>,
    /// The same reason for the agents that the current search has examined so far.
    pub(super) partial_failure: Option<PreemptionState>,
}

impl Wait {
    /// Returns the time at which the client last declined an offer of the agent that fitted the
    /// demand.
    pub(super) fn declined_at(&self, agent: &AgentId) -> Option<u64> {
        self.declined.iter().find(|(other, _)| other == agent).map(|(_, time)| *time)
    }
}

impl Demands {
    pub(super) fn new(preempt_after: Option<Duration>) -> Self {
        Demands { preempt_after, ..Demands::default() }
    }

    pub(super) fn get(&self, id: DemandId) -> Option<&Wait> {
        self.waits.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: DemandId) -> Option<&mut Wait> {
        self.waits.get_mut(&id)
    }

    pub(super) fn of(&self, client: NodeId) -> impl Iterator<Item = (DemandId, &Wait)> {
        let range = DemandId { client, serial: 0 }..=DemandId { client, serial: u64::MAX };
        self.waits.range(range).map(|(id, wait)| (*id, wait))
    }

    pub(super) fn ids(&self, client: NodeId) -> Vec<DemandId> {
        self.of(client).map(|(id, _)| id).collect()
    }

    pub(super) fn is_stated(&self, client: NodeId) -> bool {
        self.stated.contains(&client)
    }

    /// Replaces the client's demands; those that remain keep their history. Returns the demands
    /// that have ended.
    pub(super) fn replace(
        &mut self,
        client: NodeId,
        mut demands: Vec<Demand>,
        is_stated: bool,
    ) -> Vec<DemandId> {
        if is_stated {
            self.stated.insert(client);
        } else {
            self.stated.remove(&client);
        }

        let mut ended = self.ids(client);
        // Match the unchanged demands first, so that a similar new demand does not take over their
        // history.
        for is_match in [Demand::eq as fn(&Demand, &Demand) -> bool, Demand::is_same_task] {
            ended.retain(|id| {
                let Some(wait) = self.waits.get_mut(id) else { return false };
                let found = demands.iter().position(|new| is_match(new, &wait.demand));
                if let Some(index) = found {
                    wait.revision += u64::from(demands[index] != wait.demand);
                    wait.demand = demands.remove(index);
                }
                found.is_none()
            });
        }

        for id in &ended {
            self.stop(*id);
            self.waits.remove(id);
        }

        for demand in demands {
            self.last_serial += 1;
            let wait = Wait {
                demand,
                revision: 0,
                delay: self.preempt_after.unwrap_or_default(),
                waiting_since: None,
                target: None,
                declined: VecDeque::new(),
                failure: None,
                partial_failure: None,
            };
            self.waits.insert(DemandId { client, serial: self.last_serial }, wait);
        }
        ended
    }

    /// Starts the waits of the client's demands, except those that have started already.
    pub(super) fn start(&mut self, now: Now, client: NodeId, top_role: NodeId) {
        for id in self.ids(client) {
            let Some(wait) = self.waits.get_mut(&id) else { continue };
            if wait.demand.may_preempt() && self.preempt_after.is_some() {
                self.victim_searches.start(id, top_role, now.plus(wait.delay));
            }
            // A minimum offer size does not say that a task waits, so it is no reason to disturb
            // another framework.
            if self.stated.contains(&client) {
                wait.waiting_since.get_or_insert(now.mono_ns);
                self.offer_searches.start(id, top_role, now.mono_ns);
            }
        }
    }

    /// Ends the demand's wait. Its doubled waiting time stays, so that SUPPRESS does not reset that
    /// time.
    pub(super) fn stop(&mut self, id: DemandId) {
        self.victim_searches.stop(id);
        self.offer_searches.stop(id);
        if let Some(wait) = self.waits.get_mut(&id) {
            wait.waiting_since = None;
        }
    }

    /// Examines the next demand in turn, and returns it if it has waited for `time` without an
    /// offer that fits.
    pub(super) fn next_overdue(&mut self, now: Now, time: Duration) -> Option<(DemandId, &Wait)> {
        let after = self.last_examined.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.waits.range((after, Bound::Unbounded)).next();
        let (id, wait) = next.or_else(|| self.waits.first_key_value())?;
        self.last_examined = Some(*id);
        (now.since(wait.waiting_since?) >= time).then_some((*id, wait))
    }

    pub(super) fn preempted(&mut self, now: Now, id: DemandId, agent: &AgentId) {
        let Some(wait) = self.waits.get_mut(&id) else { return };
        let delay_max = self.preempt_after.unwrap_or_default().saturating_mul(DELAY_FACTOR_MAX);
        wait.delay = wait.delay.saturating_mul(2).min(delay_max);
        wait.target = Some(agent.clone());
        wait.failure = None;
        wait.partial_failure = None;
        self.victim_searches.succeeded(id, now.plus(wait.delay));
    }

    /// Updates the client's demands after it has answered an offer of `agent`.
    pub(super) fn answered(
        &mut self,
        now: Now,
        client: NodeId,
        agent: &Agent,
        answer: &OfferAnswer<'_>,
    ) {
        let ids = self.ids(client);
        if ids.is_empty() {
            return;
        }
        let used = answer.offered.without(answer.declined);
        for id in ids {
            self.record_answer(now, id, agent, answer, &used);
        }
    }

    fn record_answer(
        &mut self,
        now: Now,
        id: DemandId,
        agent: &Agent,
        answer: &OfferAnswer<'_>,
        used: &Resources,
    ) {
        let is_stated = self.is_stated(id.client);
        let Some(wait) = self.waits.get_mut(&id) else { return };
        let is_used = wait.demand.fits(used);
        let rest_fits = wait.demand.fits(answer.declined) && agent.suits(now, &wait.demand);
        if !is_used && !rest_fits {
            return;
        }

        self.offer_searches.set_due(id, now.mono_ns);
        if let Some(since) = &mut wait.waiting_since {
            *since = now.mono_ns;
        }

        let was_target = wait.target.take_if(|target| *target == agent.id).is_some();
        wait.declined.retain(|(other, _)| *other != agent.id);
        if !is_used {
            if wait.declined.len() == DECLINED_MAX {
                wait.declined.pop_front();
            }
            wait.declined.push_back((agent.id.clone(), now.mono_ns));
            return;
        }

        wait.failure = None;
        if was_target {
            wait.delay = self.preempt_after.unwrap_or_default();
            self.victim_searches.set_due(id, now.mono_ns);
        }
        if rest_fits {
            // The next task can run on the rest when the filter has expired.
            let filter = answer.refuse_for.min(FILTER_DELAY_MAX);
            self.victim_searches.postpone(id, now.plus(wait.delay.saturating_add(filter)));
        } else if !is_stated && !was_target {
            // A minimum offer size stays after the last launch, so only a new wait shows that more
            // tasks are waiting.
            self.victim_searches.postpone(id, now.plus(wait.delay));
        }
    }
}
