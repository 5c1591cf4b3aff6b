//! Inverse offers ask frameworks to vacate agents that are scheduled for maintenance, or drained
//! gracefully.
//!
//! Each framework with a task or an offer on such an agent gets one inverse offer. The framework's
//! response sets a filter. When the filter expires, the framework is asked again if it still holds
//! resources on the agent. Responses are not binding: they inform operators, and a drain does not
//! wait for a framework that has declined. They are not replicated, so a new leader asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::allocator::{InverseOfferStatus, inverse_offer_status};
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, FrameworkId, Now, OfferId, Position};

use crate::effect::ViewChange;
use crate::invariants::Violation;
use crate::master::Master;
use crate::offers::{agent_url, refuse_duration};
use crate::timers::{Timer, Timers};
use crate::validation::MachineKey;

/// Minimum time between a framework's response and the next inverse offer to it. Mesos waits for
/// its allocation interval instead. The pause prevents a busy loop if the framework responds with
/// `refuse_seconds` of zero.
const PAUSE: Duration = Duration::from_secs(1);

/// Outstanding inverse offers and the frameworks' responses.
#[derive(Debug, Default)]
pub(crate) struct InverseOffers {
    by_id: BTreeMap<OfferId, (AgentId, FrameworkId)>,
    /// The inverse offer and the framework's response, by agent and framework. An entry is created
    /// when a framework holds resources on an agent that is scheduled for maintenance.
    states: BTreeMap<(AgentId, FrameworkId), InverseOfferState>,
    /// Agents that may need inverse offers. They are checked once the current input has been
    /// handled.
    due: BTreeSet<AgentId>,
    /// Agents whose drain waits for frameworks, each with the due time of its
    /// [`Timer::MoveDeadline`].
    deadlines: BTreeMap<AgentId, u64>,
}

#[derive(Debug)]
struct InverseOfferState {
    /// The machine under maintenance, or `None` for a drain.
    machine: Option<MachineKey>,
    outstanding: Option<OfferId>,
    /// Monotonic time before which the framework is not sent another inverse offer for the agent.
    refused_until_ns: u64,
    answer: Option<InverseOfferStatus>,
}

impl InverseOffers {
    /// Marks a changed agent to be checked for inverse offers.
    pub(crate) fn mark_changed(&mut self, agent: &AgentId) {
        self.due.insert(agent.clone());
    }

    /// Sets or replaces the timer that ends a drain's wait for frameworks.
    pub(crate) fn set_deadline(&mut self, timers: &mut Timers, agent: &AgentId, due_ns: u64) {
        self.clear_deadline(timers, agent);
        self.deadlines.insert(agent.clone(), due_ns);
        timers.set(due_ns, Timer::MoveDeadline(agent.clone()));
    }

    pub(crate) fn clear_deadline(&mut self, timers: &mut Timers, agent: &AgentId) {
        if let Some(due_ns) = self.deadlines.remove(agent) {
            timers.cancel(due_ns, Timer::MoveDeadline(agent.clone()));
        }
    }

    /// Returns whether the framework's latest response says that it will not leave the agent.
    pub(crate) fn has_declined(&self, agent: &AgentId, framework: &FrameworkId) -> bool {
        let state = self.states.get(&(agent.clone(), framework.clone()));
        let answer = state.and_then(|state| state.answer.as_ref());
        answer.is_some_and(|answer| answer.status() == inverse_offer_status::Status::Decline)
    }

    /// Returns the frameworks' responses for all machines.
    pub(crate) fn answers_by_machine(&self) -> BTreeMap<&MachineKey, Vec<InverseOfferStatus>> {
        let mut answers: BTreeMap<&MachineKey, Vec<InverseOfferStatus>> = BTreeMap::new();
        for state in self.states.values() {
            let Some(machine) = &state.machine else { continue };
            answers.entry(machine).or_default().extend(state.answer.clone());
        }
        answers
    }

    /// Returns the frameworks' responses for a machine.
    #[cfg(test)]
    pub(crate) fn answers_for(&self, machine: &MachineKey) -> Vec<InverseOfferStatus> {
        self.answers_by_machine().remove(machine).unwrap_or_default()
    }

    /// Checks that the two indexes of outstanding inverse offers agree: `by_id` and `states` (by
    /// agent and framework).
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let mismatched = self.by_id.iter().find(|(offer, key)| {
            self.states.get(*key).and_then(|state| state.outstanding.as_ref()) != Some(*offer)
        });
        let outstanding = self.states.values().filter_map(|state| state.outstanding.as_ref());
        let stray = outstanding.into_iter().find(|offer| !self.by_id.contains_key(*offer));
        let Some(offer) = mismatched.map(|(offer, _)| offer).or(stray) else { return Ok(()) };
        let detail = format!(
            "inverse offer '{offer}' is missing from either the index by offer id or the index by \
             agent and framework"
        );
        Err(Violation { name: "no-task-lost", detail })
    }

    /// Drops the responses of a removed framework.
    pub(crate) fn forget_answers_of(&mut self, framework: &FrameworkId) {
        self.states.retain(|(_, owner), _| owner != framework);
    }

    fn frameworks_on_agent(&self, agent: &AgentId) -> Vec<FrameworkId> {
        let from = (agent.clone(), FrameworkId::from(""));
        let entries =
            self.states.range(from..).take_while(|((entry_agent, _), _)| entry_agent == agent);
        entries.map(|((_, framework), _)| framework.clone()).collect()
    }
}

impl Master {
    /// Sends all inverse offers that are due.
    pub(crate) fn send_inverse_offers(&mut self, now: Now) {
        let mut events: BTreeMap<FrameworkId, (Position, Vec<v1::InverseOffer>)> = BTreeMap::new();
        while let Some(id) = self.inverse_offers.due.pop_first() {
            let Some(agent) = self.agents.get(&id).filter(|agent| agent.link().is_some()) else {
                continue;
            };

            // A graceful drain takes precedence over a maintenance window.
            let (unavailability, machine) =
                match (agent.move_deadline_unix_ns(), self.maintenance.unavailability(agent)) {
                    (Some(nanoseconds), _) => (
                        v1::Unavailability { start: v1::TimeInfo { nanoseconds }, duration: None },
                        None,
                    ),
                    (None, Some(window)) => (window, self.maintenance.machine_of(agent)),
                    (None, None) => continue,
                };
            let url = agent_url(agent);
            let admitted = agent.admitted_position();

            let mut holders: BTreeSet<FrameworkId> =
                agent.tasks().iter().map(|(framework, _)| framework.clone()).collect();
            let offers = agent.offers().iter().filter_map(|offer| self.offers.get(offer));
            holders.extend(offers.map(|offer| offer.framework.clone()));

            for framework in holders {
                let connected =
                    self.frameworks.get(&framework).is_some_and(|f| f.stream().is_some());
                let key = (id.clone(), framework.clone());
                let state = self.inverse_offers.states.get(&key);
                let is_due = state.is_none_or(|state| {
                    state.outstanding.is_none() && now.reached(state.refused_until_ns)
                });
                if !connected || !is_due {
                    continue;
                }

                let offer = self.offers.next_id(&self.config.master_info.id);
                let inverse = v1::InverseOffer {
                    id: (&offer).into(),
                    url: Some(url.clone()),
                    framework_id: (&framework).into(),
                    agent_id: Some((&id).into()),
                    unavailability,
                    draining: machine.is_none().then_some(true),
                    ..v1::InverseOffer::default()
                };

                let machine = machine.clone();
                let state =
                    self.inverse_offers.states.entry(key.clone()).or_insert(InverseOfferState {
                        machine,
                        outstanding: None,
                        refused_until_ns: 0,
                        answer: None,
                    });
                state.outstanding = Some(offer.clone());
                self.inverse_offers.by_id.insert(offer, key);
                self.output.view(ViewChange::InverseOffer(inverse.clone()));

                let (after, inverse_offers) = events.entry(framework).or_default();
                *after = admitted.max(*after);
                inverse_offers.push(inverse);
            }
        }

        for (framework, (after, inverse_offers)) in events {
            let Some(stream) = self.frameworks.stream_of(&framework) else {
                continue;
            };
            let event = Event {
                r#type: Some(event::Type::InverseOffers as i32),
                inverse_offers: Some(event::InverseOffers { inverse_offers }),
                ..Event::default()
            };
            // Wait until the maintenance schedule is committed, so that a master crash cannot undo
            // a schedule that frameworks have seen.
            self.send_event(stream, event, after.max(self.output.last_position()));
        }
    }

    /// Handles ACCEPT_INVERSE_OFFERS and DECLINE_INVERSE_OFFERS. Ids that are no longer outstanding
    /// are ignored.
    pub(crate) fn answer_inverse_offers(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        ids: &[v1::OfferId],
        filters: Option<&v1::Filters>,
        accepted: bool,
    ) {
        let until = now.plus(refuse_duration(filters).max(PAUSE));
        let mut answered = false;
        for id in ids {
            let id = OfferId::from(id);
            let outstanding = self.inverse_offers.by_id.get(&id);
            let Some(key) = outstanding.filter(|(_, owner)| owner == framework).cloned() else {
                continue;
            };
            self.inverse_offers.by_id.remove(&id);
            self.output.view(ViewChange::InverseOfferRemoved((&id).into()));

            let Some(state) = self.inverse_offers.states.get_mut(&key) else { continue };
            use inverse_offer_status::Status;
            let status = if accepted { Status::Accept } else { Status::Decline };
            state.outstanding = None;
            state.refused_until_ns = until;
            state.answer = Some(InverseOfferStatus {
                status: status as i32,
                framework_id: framework.into(),
                timestamp: v1::TimeInfo { nanoseconds: now.unix_ns },
            });

            answered = true;
            self.agents.work_ended(&key.0);
            self.timers.set(until, Timer::InverseOffer(key.0, key.1));
        }

        if answered {
            self.view_maintenance();
        }
    }

    /// Marks the agent to be checked for inverse offers again, because the `refuse_seconds` of a
    /// framework's last response have passed.
    pub(crate) fn inverse_filter_expired(&mut self, agent: &AgentId) {
        self.inverse_offers.mark_changed(agent);
    }

    /// Schedules inverse offers for the agents on which a newly connected framework has tasks.
    pub(crate) fn schedule_inverse_offers(&mut self, id: &FrameworkId) {
        self.inverse_offers.due.extend(self.inverse_offers.deadlines.keys().cloned());
        if self.maintenance.is_empty() {
            return;
        }
        let Some(framework) = self.frameworks.get(id) else { return };
        let agents: BTreeSet<AgentId> =
            framework.tasks().iter().map(|task| task.agent.clone()).collect();
        self.inverse_offers.due.extend(agents);
    }

    /// Rescinds the agent's inverse offers and discards the responses, after a schedule change or a
    /// disconnection.
    pub(crate) fn rescind_inverse_offers_of_agent(&mut self, id: &AgentId) {
        self.drop_inverse_offers(id, true);
    }

    /// Rescinds the inverse offers of a graceful drain that has ended, or has a new deadline.
    pub(crate) fn rescind_inverse_offers_of_drain(&mut self, id: &AgentId) {
        let offers = &mut self.inverse_offers;
        offers.clear_deadline(&mut self.timers, id);
        offers.mark_changed(id);
        let mut frameworks = offers.frameworks_on_agent(id).into_iter();
        if frameworks.any(|framework| offers.states[&(id.clone(), framework)].machine.is_none()) {
            self.rescind_inverse_offers_of_agent(id);
        }
    }

    /// Drops the inverse offers of a removed agent without notifying frameworks.
    pub(crate) fn forget_inverse_offers_of_agent(&mut self, id: &AgentId) {
        self.inverse_offers.due.remove(id);
        self.inverse_offers.clear_deadline(&mut self.timers, id);
        self.drop_inverse_offers(id, false);
    }

    fn drop_inverse_offers(&mut self, id: &AgentId, notify: bool) {
        for framework in self.inverse_offers.frameworks_on_agent(id) {
            let key = (id.clone(), framework);
            let Some(state) = self.inverse_offers.states.remove(&key) else { continue };
            self.timers
                .cancel(state.refused_until_ns, Timer::InverseOffer(id.clone(), key.1.clone()));

            let Some(offer) = state.outstanding else { continue };
            self.inverse_offers.by_id.remove(&offer);
            self.output.view(ViewChange::InverseOfferRemoved((&offer).into()));

            if !notify {
                continue;
            }
            let Some(stream) = self.frameworks.stream_of(&key.1) else { continue };
            let event = Event {
                r#type: Some(event::Type::RescindInverseOffer as i32),
                rescind_inverse_offer: Some(event::RescindInverseOffer {
                    inverse_offer_id: (&offer).into(),
                }),
                ..Event::default()
            };
            self.send_event(stream, event, Position(0));
        }
    }

    /// Drops the inverse offers and filters of a disconnected framework. Its responses are kept.
    pub(crate) fn forget_inverse_offers_of_framework(&mut self, id: &FrameworkId) {
        for ((agent, framework), state) in &mut self.inverse_offers.states {
            if framework == id {
                self.timers
                    .cancel(state.refused_until_ns, Timer::InverseOffer(agent.clone(), id.clone()));
                state.refused_until_ns = 0;
                state.outstanding = None;
            }
        }

        let is_for_framework =
            |(_, (_, framework)): &(&OfferId, &(AgentId, FrameworkId))| framework == id;
        let offers = self.inverse_offers.by_id.iter().filter(is_for_framework);
        let offers: Vec<OfferId> = offers.map(|(offer, _)| offer.clone()).collect();
        for offer in offers {
            self.inverse_offers.by_id.remove(&offer);
            self.output.view(ViewChange::InverseOfferRemoved((&offer).into()));
        }
    }
}
