//! Creates offers from allocations, and rescinds offers that become invalid.

mod accept;
mod availability;
mod commit;
mod inverse;
mod launch;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_master_allocator::{
    AgentRequest, Allocation, Conflict, FILTER_DURATION_MAX, OfferAnswer,
};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, FrameworkId, Now, OfferId, Position, Resources};
use prost::Message;

pub(crate) use self::availability::Availability;
pub(crate) use self::inverse::InverseOffers;
pub(crate) use self::table::{Offer, OfferIds, Offers};
use crate::agents::Agent;
use crate::effect::{NewOffer, ViewChange};
use crate::frameworks::{Framework, has_capability};
use crate::master::Master;
use crate::occupancy::Cluster;
use crate::timers::Timer;

/// Encoded size of a typical offer, in bytes. Only the bytes beyond it count towards
/// [`EXCESS_BYTES_MAX`].
const TYPICAL_OFFER_BYTES: usize = 640;

/// Limit on the size of a framework's outstanding offers, in bytes. Only the part of each offer
/// beyond [`TYPICAL_OFFER_BYTES`] counts. An offer can be large because an `AgentInfo` can take
/// 128 KiB, and hundreds of such offers would overflow the framework's send queue.
///
/// At the limit, the framework still gets offers of up to [`TYPICAL_OFFER_BYTES`]. Larger offers
/// wait until the framework accepts or declines an offer.
pub(crate) const EXCESS_BYTES_MAX: usize = 16 << 20;

/// Size at which OFFERS events are split. The standard gRPC client library rejects messages over
/// 4 MiB.
pub(crate) const EVENT_BYTES: usize = 1 << 20;

/// Default duration of a decline filter, as in Mesos.
const DEFAULT_REFUSE: Duration = Duration::from_secs(5);

/// Interprets `Filters.refuse_seconds`: 5 s if absent or invalid, and at most a year.
pub(crate) fn refuse_duration(filters: Option<&v1::Filters>) -> Duration {
    let Some(seconds) = filters.and_then(|f| f.refuse_seconds) else {
        return DEFAULT_REFUSE;
    };
    if seconds.is_nan() || seconds < 0.0 {
        return DEFAULT_REFUSE;
    }
    Duration::try_from_secs_f64(seconds).unwrap_or(FILTER_DURATION_MAX).min(FILTER_DURATION_MAX)
}

/// The offers that are sent in one OFFERS event.
#[derive(Default)]
struct Batch {
    offers: Vec<v1::Offer>,
    bytes: usize,
}

/// The new offers to one framework, divided into OFFERS events.
#[derive(Default)]
struct UnsentOffers {
    /// The log position that the offers must wait for, so that an agent is not offered before its
    /// registration is committed.
    after: Position,
    batches: Vec<Batch>,
}

impl UnsentOffers {
    fn push(&mut self, offer: v1::Offer, bytes: usize, after: Position) {
        self.after = self.after.max(after);

        if self.batches.last().is_none_or(|batch| batch.bytes + bytes > EVENT_BYTES) {
            self.batches.push(Batch::default());
        }
        if let Some(batch) = self.batches.last_mut() {
            batch.offers.push(offer);
            batch.bytes += bytes;
        }
    }
}

/// Builds the message that offers `allocation`.
fn offer_message(
    id: &OfferId,
    allocation: &Allocation,
    agent: &Agent,
    framework: &Framework,
    unavailability: Option<v1::Unavailability>,
) -> v1::Offer {
    v1::Offer {
        id: id.into(),
        framework_id: (&allocation.framework).into(),
        agent_id: (&allocation.agent).into(),
        hostname: agent.info().hostname.clone(),
        url: Some(agent_url(agent)),
        domain: agent.info().domain.clone(),
        resources: resources_for_framework(framework.info(), &allocation.resources),
        attributes: agent.info().attributes.clone(),
        allocation_info: Some(v1::resource::AllocationInfo {
            role: Some(allocation.role.to_string()),
        }),
        executor_ids: agent
            .executors_of(&allocation.framework)
            .map(|(executor, _)| executor.into())
            .collect(),
        unavailability,
        volume_drivers: agent.volume_drivers(&allocation.role),
        allowed_host_paths: agent.info().allowed_host_paths.clone(),
        machine_name: agent.info().machine_name.clone(),
        architecture: agent.info().architecture.clone(),
        container_policy: agent.info().container_policy.clone(),
    }
}

impl Master {
    /// Turns allocations into offers, and sends them in as few OFFERS events as their size allows.
    pub(crate) fn make_offers(&mut self, now: Now, allocations: Vec<Allocation>) {
        let mut unsent = BTreeMap::new();
        for allocation in allocations {
            self.make_offer(now, allocation, &mut unsent);
        }

        for (id, UnsentOffers { after, batches }) in unsent {
            let Some(stream) = self.frameworks.stream_of(&id) else { continue };
            for Batch { offers, .. } in batches {
                let event = Event {
                    r#type: Some(event::Type::Offers as i32),
                    offers: Some(event::Offers { offers }),
                    ..Event::default()
                };
                self.send_event(stream, event, after);
            }
        }
    }

    /// Records an offer of `allocation`, and adds it to `unsent`.
    fn make_offer(
        &mut self,
        now: Now,
        allocation: Allocation,
        unsent: &mut BTreeMap<FrameworkId, UnsentOffers>,
    ) {
        let unavailability = self.unavailability_of(&allocation.agent);
        let Some(agent) = self.agents.get_mut(&allocation.agent) else { return };
        let Some(framework) = self.frameworks.get_mut(&allocation.framework) else { return };

        let serial = self.offers.next_serial();
        let id = self.offers.next_id(&self.config.master_info.id);
        let offer = offer_message(&id, &allocation, agent, framework, unavailability);
        let encoded = offer.encode_to_vec();

        let excess_bytes = encoded.len().saturating_sub(TYPICAL_OFFER_BYTES);
        let principal = framework.principal().cloned();
        if excess_bytes > 0
            && (framework.offers().excess_bytes() + excess_bytes > EXCESS_BYTES_MAX
                || !self.offers.fits_budget(&principal, excess_bytes))
        {
            // This offer would take the outstanding offers of the framework or its principal
            // over their size limit. Return the resources to the allocator as if the framework
            // had declined the offer.
            let Allocation { framework, agent, resources, .. } = allocation;
            self.allocator.offer_ended(now, &agent, &resources);
            self.allocator.recover(now, &framework, &agent, &resources, Some(DEFAULT_REFUSE));
            return;
        }

        if unavailability.is_some() {
            self.inverse_offers.mark_changed(&allocation.agent);
        }
        let due_ns = self.config.offer_timeout.map(|timeout| now.plus(timeout));
        if let Some(due) = due_ns {
            self.timers.set(due, Timer::OfferTimeout(id.clone()));
        }

        let offer = adapt_to_framework(framework.info(), offer);
        let unsent = unsent.entry(allocation.framework.clone()).or_default();
        unsent.push(offer, encoded.len(), agent.admitted_position());

        let new_offer = NewOffer {
            id: id.clone(),
            framework: allocation.framework.clone(),
            agent: allocation.agent.clone(),
            resources: allocation.resources.clone(),
            encoded: encoded.into(),
        };
        self.offers.insert(
            agent,
            framework,
            id,
            Offer {
                framework: allocation.framework,
                principal,
                agent: allocation.agent,
                role: allocation.role.to_string(),
                resources: allocation.resources,
                excess_bytes,
                serial,
                made_ns: now.mono_ns,
                due_ns,
            },
        );

        self.statistics.offers_sent += 1;
        if let Some(counts) = self.statistics.framework(framework.id()) {
            counts.offers_sent.add(1);
        }
        self.output.view(ViewChange::Offer(new_offer));
    }

    /// Allocates specific resources without an offer, on all agents or on no agent, and rescinds
    /// the offers in the way. The resources must have `role` as their allocation role.
    pub(crate) fn allocate_directly(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        role: &str,
        demands: &[(&AgentId, &Resources)],
    ) -> Result<(), Vec<(AgentId, Conflict)>> {
        // Without this step, a fast caller would take freed resources before a framework with a
        // smaller share is offered them.
        let pending = self
            .allocator
            .allocate_agents(now, &Vec::from_iter(demands.iter().map(|(agent, _)| *agent)));
        self.make_offers(now, pending);

        let requests = Vec::from_iter(demands.iter().map(|&(agent, resources)| {
            let offers =
                self.agents.get(agent).into_iter().flat_map(|agent| self.offers.outstanding(agent));
            AgentRequest { agent, resources: resources.unallocated(), offers: offers.collect() }
        }));
        for offer in self.allocator.can_allocate(framework, role, &requests)? {
            self.rescind_offer(now, &offer);
        }

        for (agent, resources) in demands {
            self.allocator.charge(framework, agent, resources);
        }
        Ok(())
    }

    /// Removes an offer. The caller must use or recover its resources.
    pub(crate) fn take_offer(&mut self, now: Now, id: &OfferId) -> Option<Offer> {
        let offer = self.offers.remove(&mut self.agents, &mut self.frameworks, id)?;
        self.allocator.offer_ended(now, &offer.agent, &offer.resources);
        if let Some(due) = offer.due_ns {
            self.timers.cancel(due, Timer::OfferTimeout(id.clone()));
        }
        self.output.view(ViewChange::OfferRemoved(id.clone()));
        Some(offer)
    }

    /// Removes an offer, recovers its resources and sends RESCIND to its framework.
    pub(crate) fn rescind_offer(&mut self, now: Now, id: &OfferId) {
        self.rescind_with_filter(now, id, None);
    }

    /// Rescinds an offer. The framework is not offered the same resources again for the duration
    /// `refuse`.
    fn rescind_with_filter(&mut self, now: Now, id: &OfferId, refuse: Option<Duration>) {
        let Some(offer) = self.take_offer(now, id) else { return };
        self.statistics.offers_rescinded += 1;
        if let Some(counts) = self.statistics.framework(&offer.framework) {
            counts.offers_rescinded.add(1);
        }

        self.allocator.recover(now, &offer.framework, &offer.agent, &offer.resources, refuse);
        let stream = self.frameworks.stream_of(&offer.framework);
        let Some(stream) = stream else { return };
        let event = Event {
            r#type: Some(event::Type::Rescind as i32),
            rescind: Some(event::Rescind { offer_id: id.into() }),
            ..Event::default()
        };
        self.send_event(stream, event, Position(0));
    }

    /// Handles DECLINE, or an ACCEPT without operations.
    pub(crate) fn decline(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        offers: &[v1::OfferId],
        filters: Option<&v1::Filters>,
    ) {
        let refuse = refuse_duration(filters);
        for id in offers {
            let id = OfferId::from(id);
            if self.offers.get(&id).is_none_or(|offer| offer.framework != *framework) {
                continue;
            }

            if let Some(offer) = self.take_offer(now, &id) {
                self.statistics.offers_declined += 1;
                if let Some(counts) = self.statistics.framework(framework) {
                    counts.offers_declined.add(1);
                }

                let answer = OfferAnswer {
                    agent: &offer.agent,
                    offered: &offer.resources,
                    declined: &offer.resources,
                    refuse_for: refuse,
                };
                self.allocator.offer_answered(now, framework, &answer);
                self.allocator.recover(
                    now,
                    framework,
                    &offer.agent,
                    &offer.resources,
                    Some(refuse),
                );
            }
        }
    }

    /// Removes the offers of a disconnected framework without sending RESCIND.
    pub(crate) fn remove_offers_of_framework(&mut self, now: Now, id: &FrameworkId) {
        let offers: Vec<OfferId> = match self.frameworks.get(id) {
            Some(framework) => framework.offers().iter().cloned().collect(),
            None => return,
        };
        for id in offers {
            if let Some(offer) = self.take_offer(now, &id) {
                self.allocator.recover(now, &offer.framework, &offer.agent, &offer.resources, None);
            }
        }
    }

    /// Rescinds the framework's offers in roles that it left.
    pub(crate) fn rescind_offers_of_left_roles(&mut self, now: Now, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let is_in_dropped_role = |offer: &OfferId| {
            self.offers.get(offer).is_some_and(|offer| !framework.roles().contains(&offer.role))
        };
        let offers: Vec<OfferId> =
            framework.offers().iter().filter(|id| is_in_dropped_role(id)).cloned().collect();
        for id in offers {
            self.rescind_offer(now, &id);
        }
    }

    /// Rescinds all offers of an agent.
    pub(crate) fn rescind_offers_of_agent(&mut self, now: Now, id: &AgentId) {
        let offers: Vec<OfferId> = match self.agents.get(id) {
            Some(agent) => agent.offers().iter().cloned().collect(),
            None => return,
        };
        for id in offers {
            self.rescind_offer(now, &id);
        }
    }

    /// Takes unused offers back if a demand of another framework fits them, and offers their agent
    /// to that framework. The decline filter keeps the holder from getting the rest of the agent
    /// back at once.
    pub(crate) fn rescind_unused_offers(&mut self, now: Now) {
        let cluster =
            Cluster { agents: &self.agents, frameworks: &self.frameworks, offers: &self.offers };
        let Some(rescission) = self.allocator.rescind(now, &cluster) else { return };
        for id in &rescission.offers {
            self.statistics.offers_reclaimed += 1;
            self.rescind_with_filter(now, id, Some(DEFAULT_REFUSE));
        }
        let allocations = self.allocator.allocate_agents(now, &[&rescission.agent]);
        self.make_offers(now, allocations);
    }

    /// Rescinds an offer that was not answered within `--offer-timeout`. Also sets a decline
    /// filter. Otherwise the framework would be offered the same resources again at once, for as
    /// long as it has the lowest share.
    pub(crate) fn offer_timeout(&mut self, now: Now, id: &OfferId) {
        self.rescind_with_filter(now, id, Some(DEFAULT_REFUSE));
    }
}

/// Converts resources to the format that the framework understands. Without RESERVATION_REFINEMENT,
/// that is Mesos' old format with the `role` field, which is `*` for unreserved resources.
fn resources_for_framework(info: &v1::FrameworkInfo, resources: &Resources) -> Vec<v1::Resource> {
    if has_capability(info, Capability::ReservationRefinement) {
        return resources.to_proto();
    }
    resources.to_proto_unrefined().unwrap_or_else(|| resources.to_proto())
}

/// Strips `allocation_info` for frameworks without MULTI_ROLE (MESOS-8237). Such frameworks compare
/// `Resource` messages for equality, and the extra field would break the comparison.
fn adapt_to_framework(info: &v1::FrameworkInfo, mut offer: v1::Offer) -> v1::Offer {
    if !has_capability(info, Capability::MultiRole) {
        offer.allocation_info = None;
        for resource in &mut offer.resources {
            resource.allocation_info = None;
        }
    }
    offer
}

/// Returns the URL of an agent's API.
pub(crate) fn agent_url(agent: &Agent) -> v1::Url {
    let info = agent.info();
    v1::Url {
        scheme: "http".to_owned(),
        address: v1::Address {
            hostname: Some(info.hostname.clone()),
            // The IP address is unknown until the agent has registered.
            ip: agent.routable_address().map(|ip| ip.to_string()),
            port: info.port.unwrap_or(5051),
        },
        path: Some("/slave(1)".to_owned()),
        ..v1::Url::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuse_seconds_follows_mesos() {
        let duration =
            |seconds: f64| refuse_duration(Some(&v1::Filters { refuse_seconds: Some(seconds) }));
        assert_eq!(refuse_duration(None), DEFAULT_REFUSE);
        assert_eq!(refuse_duration(Some(&v1::Filters::default())), DEFAULT_REFUSE);
        assert_eq!(duration(0.0), Duration::ZERO);
        assert_eq!(duration(-3.0), DEFAULT_REFUSE);
        assert_eq!(duration(f64::NAN), DEFAULT_REFUSE);
        assert_eq!(duration(0.5), Duration::from_millis(500));
        assert_eq!(duration(4_294_967_295.0), FILTER_DURATION_MAX);
        assert_eq!(duration(f64::INFINITY), FILTER_DURATION_MAX);
    }
}
