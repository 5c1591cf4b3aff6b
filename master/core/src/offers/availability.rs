//! The view of unused resources that frameworks with the capability OPTIMISTIC_OFFERS receive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_master_allocator::Allocator;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::master::CommitHistory;
use mezzo_proto::v1::scheduler::event::commit_result::Conflict;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Resources};
use prost::Message;

use super::{EVENT_BYTES, Offers, resources_for_framework};
use crate::agents::{Agent, Agents};
use crate::frameworks::{Framework, Frameworks, has_capability};
use crate::output::Output;
use crate::refusal::{Refusal, conflict};

/// Maximum number of connected frameworks with optimistic offers. Each change of an agent costs
/// work for each of them. A further subscription or update is refused.
const SUBSCRIBERS_MAX: usize = 64;
/// Minimum time between two rounds of events.
const INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of (agent, role) pairs in the events of one round, so that a round takes
/// milliseconds. The other agents follow in later rounds.
const ROUND_WORK_MAX: usize = 4096;

/// The parts of the master that know the unused resources: those that are free or offered.
pub(crate) struct UnusedResources<'a> {
    pub(crate) agents: &'a Agents,
    pub(crate) offers: &'a Offers,
    pub(crate) allocator: &'a dyn Allocator,
}

impl UnusedResources<'_> {
    /// Returns `None` if the agent may not be offered.
    fn of_agent(&self, id: &AgentId) -> Option<(&Agent, Resources)> {
        let agent = self.agents.get(id)?;
        if !self.allocator.is_active(id) {
            return None;
        }

        let offered: Resources = self.offers.outstanding(agent).map(|offer| offer.resources).sum();
        Some((agent, self.allocator.available(id)? + offered))
    }

    /// Returns the unused resources of an agent that the framework may use.
    pub(super) fn usable(&self, framework: &FrameworkId, agent: &AgentId) -> Resources {
        let usable = |(_, unused)| self.allocator.usable(framework, agent, &unused);
        self.of_agent(agent).and_then(usable).unwrap_or_default()
    }
}

/// The connected frameworks with the capability, and the changes that they have not received yet.
#[derive(Default)]
pub(crate) struct Availability {
    subscribers: BTreeMap<FrameworkId, Subscriber>,
    /// The registration time and the unused resources of each active agent in the latest round.
    /// Empty without subscribers.
    published: BTreeMap<AgentId, (i64, Resources)>,
    is_tracking: bool,
    /// Monotonic time before which no round may start.
    next_round_ns: Option<u64>,
}

#[derive(Default)]
struct Subscriber {
    needs_reset: bool,
    /// The agents to send, oldest change first. `queued` has the same agents.
    queue: VecDeque<AgentId>,
    queued: BTreeSet<AgentId>,
    history: CommitHistory,
}

impl Subscriber {
    fn enqueue<'a>(&mut self, agents: impl IntoIterator<Item = &'a AgentId>) {
        self.queue
            .extend(agents.into_iter().filter(|id| self.queued.insert((*id).clone())).cloned());
    }

    fn is_behind(&self) -> bool {
        self.needs_reset || !self.queue.is_empty()
    }

    /// Takes up to `agents_max` queued agents. Returns their event, and the log position that it
    /// must wait for.
    fn next_event(
        &mut self,
        framework: &Framework,
        unused: &UnusedResources<'_>,
        agents_max: usize,
    ) -> (Event, Position) {
        let reset = std::mem::take(&mut self.needs_reset).then_some(true);
        let mut update = event::Availability { reset, ..event::Availability::default() };
        let mut bytes = 0;
        let mut after = Position(0);

        for _ in 0..agents_max {
            let Some(id) = self.queue.pop_front() else { break };
            self.queued.remove(&id);
            let usable =
                |(agent, all)| Some((agent, unused.allocator.usable(framework.id(), &id, &all)?));
            let Some((agent, usable)) = unused.of_agent(&id).and_then(usable) else {
                update.removed.push((&id).into());
                continue;
            };

            let entry = event::availability::Agent {
                // The total would reveal the reservations of other roles.
                agent_info: v1::AgentInfo { resources: Vec::new(), ..agent.info().clone() },
                unused: resources_for_framework(framework.info(), &usable),
            };
            after = after.max(agent.admitted_position());
            bytes += entry.encoded_len();
            update.agents.push(entry);
            if bytes >= EVENT_BYTES {
                break;
            }
        }

        let r#type = Some(event::Type::Availability as i32);
        (Event { r#type, availability: Some(update), ..Event::default() }, after)
    }
}

impl Availability {
    /// Checks that a framework may subscribe with `info`, or change to it.
    pub(crate) fn check_room(&self, info: &v1::FrameworkInfo) -> Result<(), Refusal> {
        let has_room = self.subscribers.len() < SUBSCRIBERS_MAX
            || !has_capability(info, Capability::OptimisticOffers)
            || info.id.as_ref().is_some_and(|id| self.subscribers.contains_key(id.value.as_str()));
        if has_room {
            return Ok(());
        }
        Err(conflict!(
            "the master already serves {SUBSCRIBERS_MAX} frameworks with the capability \
             OPTIMISTIC_OFFERS, which is the limit; omit the capability, or try again later"
        ))
    }

    /// Starts, restarts or ends a framework's view after the framework connected, changed or
    /// disconnected.
    pub(crate) fn framework_changed(&mut self, id: &FrameworkId, frameworks: &Frameworks) {
        let connected = frameworks.get(id).filter(|framework| framework.stream().is_some());
        if connected.is_some_and(|framework| framework.has_capability(Capability::OptimisticOffers))
        {
            self.subscribers.entry(id.clone()).or_default().needs_reset = true;
        } else {
            self.subscribers.remove(id);
        }
    }

    /// Sends an agent again to the frameworks whose view depends on the agent's condition.
    pub(crate) fn condition_changed(&mut self, agent: &AgentId, frameworks: &Frameworks) {
        for (id, subscriber) in &mut self.subscribers {
            let Some(framework) = frameworks.get(id) else { continue };
            if framework.has_capability(Capability::AgentConditions) {
                subscriber.enqueue([agent]);
            }
        }
    }

    /// Counts a commit, and sends its agents again. A framework edits its view after a commit, and
    /// would not learn of an agent that returns to its published state within one interval.
    pub(super) fn record_commit<'a>(
        &mut self,
        framework: &FrameworkId,
        agents: impl Iterator<Item = &'a AgentId>,
        conflicts: &[Conflict],
    ) {
        let Some(subscriber) = self.subscribers.get_mut(framework) else { return };
        subscriber.enqueue(agents.filter(|id| self.published.contains_key(*id)));
        let history = &mut subscriber.history;
        match conflicts.first() {
            Some(conflict) => {
                history.conflicted += 1;
                history.last_conflict =
                    format!("agent '{}': {}", conflict.agent_id.value, conflict.message());
            }
            None => history.placed += 1,
        }
    }

    pub(crate) fn histories(&self) -> BTreeMap<FrameworkId, CommitHistory> {
        self.subscribers
            .iter()
            .map(|(id, subscriber)| (id.clone(), subscriber.history.clone()))
            .collect()
    }

    pub(crate) fn subscriber_count(&self) -> usize {
        self.subscribers.len()
    }

    /// Returns the monotonic time at which [`Self::publish`] must run even without an input.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.next_round_ns
    }

    /// Sends one round of events, if anything changed and the interval has passed.
    pub(crate) fn publish(
        &mut self,
        now: Now,
        allocator: &mut dyn Allocator,
        agents: &Agents,
        offers: &Offers,
        frameworks: &Frameworks,
        output: &mut Output,
    ) {
        self.next_round_ns.take_if(|due| now.reached(*due));
        let has_subscribers = !self.subscribers.is_empty();
        if self.next_round_ns.is_some() || !(has_subscribers || self.is_tracking) {
            return;
        }

        let mut changed = allocator.take_changed_agents(has_subscribers);
        if !std::mem::replace(&mut self.is_tracking, has_subscribers) {
            // Changes were not tracked without subscribers, so any agent may have changed.
            changed.extend(agents.iter().map(|agent| agent.id().clone()));
        } else if !has_subscribers {
            self.published.clear();
            return;
        }
        if changed.is_empty() && !self.subscribers.values().any(Subscriber::is_behind) {
            return;
        }

        self.next_round_ns = Some(now.plus(INTERVAL));
        let unused = UnusedResources { agents, offers, allocator };
        changed.retain(|id| self.refresh(id, &unused));

        let work_max = ROUND_WORK_MAX / self.subscribers.len();
        for (id, subscriber) in &mut self.subscribers {
            if subscriber.needs_reset {
                subscriber.enqueue(self.published.keys());
            } else {
                subscriber.enqueue(&changed);
            }

            if subscriber.is_behind()
                && let Some(framework) = frameworks.get(id)
                && let Some(stream) = framework.stream()
            {
                let agents_max = work_max.div_ceil(framework.roles().len().max(1));
                let (event, after) = subscriber.next_event(framework, &unused, agents_max);
                output.send_event(stream, event, after);
            }
        }
    }

    /// Returns whether the agent differs from the latest round. An offer alone makes no difference.
    fn refresh(&mut self, id: &AgentId, unused: &UnusedResources<'_>) -> bool {
        let Some((agent, resources)) = unused.of_agent(id) else {
            return self.published.remove(id).is_some();
        };
        let current = (agent.registered_unix_ns(), resources);
        self.published.insert(id.clone(), current.clone()) != Some(current)
    }
}
