//! Outstanding offers, with the indexes over them.

use std::collections::BTreeMap;

use mezzo_limits::Budget;
use mezzo_master_allocator::{HeldOffer, OutstandingOffer};
use mezzo_types::{AgentId, FrameworkId, IdMap, OfferId, Principal, Quantities, Resources};

use super::EXCESS_BYTES_MAX;
use crate::agents::{Agent, Agents};
use crate::frameworks::{Framework, Frameworks};

/// Limit on the sum of [`Offer::excess_bytes`] over the offers to all frameworks of one principal.
/// The limit per framework does not bound that memory, because a principal can subscribe thousands
/// of frameworks. At the limit, its frameworks get no large offer until they answer a large offer.
const PRINCIPAL_BYTES_MAX: usize = 8 * EXCESS_BYTES_MAX;

/// An outstanding offer.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) framework: FrameworkId,
    /// The principal that is charged for the offer; `None` if the framework is not authenticated.
    pub(crate) principal: Option<Principal>,
    pub(crate) agent: AgentId,
    pub(crate) role: String,
    /// The offered resources, with `role` as their allocation role.
    pub(crate) resources: Resources,
    /// Amount by which the encoded offer exceeds the size of a typical offer, in bytes.
    pub(crate) excess_bytes: usize,
    /// The number in the offer's id, which grows with each offer.
    pub(crate) serial: u64,
    /// Monotonic time at which the offer was made.
    pub(crate) made_ns: u64,
    /// Monotonic time at which the offer is rescinded.
    pub(crate) due_ns: Option<u64>,
}

impl Offer {
    /// Returns the amounts that the offer adds to the quota consumption of its role.
    fn quota_amounts(&self) -> Quantities {
        let open = self.resources.filter(|part| part.reservations.is_empty() && !part.revocable);
        open.quantities()
    }
}

/// Offers by id. Each offer is also listed with its agent and with its framework.
pub(crate) struct Offers {
    by_id: IdMap<OfferId, Offer>,
    by_serial: BTreeMap<u64, OfferId>,
    /// The sum of [`Offer::quota_amounts`] for each role that has such offers.
    by_role: BTreeMap<String, Quantities>,
    next: u64,
    budgets: Budget<Option<Principal>>,
}

impl Default for Offers {
    fn default() -> Self {
        Self {
            by_id: IdMap::default(),
            by_serial: BTreeMap::new(),
            by_role: BTreeMap::new(),
            next: 0,
            budgets: Budget::per_holder(PRINCIPAL_BYTES_MAX),
        }
    }
}

/// Offers of one agent, or to one framework. Only [`Offers`] changes this list.
#[derive(Debug, Default)]
pub(crate) struct OfferIds {
    /// The key is [`Offer::serial`], because each comparison of two ids would cost a cache miss.
    ids: BTreeMap<u64, OfferId>,
    excess_bytes: usize,
}

impl OfferIds {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &OfferId> {
        self.ids.values()
    }

    fn forget(&mut self, offer: &Offer) {
        self.ids.remove(&offer.serial);
        self.excess_bytes -= offer.excess_bytes;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns the sum of `excess_bytes` over these offers.
    pub(crate) fn excess_bytes(&self) -> usize {
        self.excess_bytes
    }
}

impl Offers {
    /// Returns whether `principal` may get another offer with these [`Offer::excess_bytes`].
    pub(super) fn fits_budget(&self, principal: &Option<Principal>, excess_bytes: usize) -> bool {
        self.budgets.fits(principal, excess_bytes)
    }

    #[cfg(test)]
    pub(crate) fn set_principal_limit(&mut self, bytes: usize) {
        self.budgets.max_per_holder = bytes;
    }

    /// Returns the number that the next id will contain.
    pub(super) fn next_serial(&self) -> u64 {
        self.next
    }

    /// Returns a new id for an offer or an inverse offer. The id starts with `master_id`.
    pub(crate) fn next_id(&mut self, master_id: &str) -> OfferId {
        let id = OfferId::from(format!("{master_id}-O{}", self.next));
        self.next += 1;
        id
    }

    pub(crate) fn get(&self, id: &OfferId) -> Option<&Offer> {
        self.by_id.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OfferId, &Offer)> {
        self.by_id.iter()
    }

    /// Returns the offers of an agent.
    pub(super) fn outstanding<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> impl Iterator<Item = OutstandingOffer<'a>> {
        agent.offers().iter().filter_map(|id| {
            let Offer { framework, role, resources, .. } = self.get(id)?;
            Some(OutstandingOffer { id, framework, role, resources: resources.unallocated() })
        })
    }

    pub(crate) fn held<'a>(&'a self, id: &'a OfferId) -> Option<HeldOffer<'a>> {
        let Offer { serial, made_ns, framework, role, agent, resources, .. } = self.get(id)?;
        Some(HeldOffer {
            id,
            serial: *serial,
            made_ns: *made_ns,
            framework,
            role,
            agent,
            resources,
        })
    }

    /// Returns the offers from the serial number `first` on.
    pub(crate) fn oldest_first(&self, first: u64) -> impl Iterator<Item = HeldOffer<'_>> {
        self.by_serial.range(first..).filter_map(|(_, id)| self.held(id))
    }

    /// Returns the amounts that offers add to the quota consumption of the role, without its
    /// sub-roles.
    pub(crate) fn offered_in(&self, role: &str) -> Quantities {
        self.by_role.get(role).cloned().unwrap_or_default()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Adds an offer of this agent to this framework.
    pub(crate) fn insert(
        &mut self,
        agent: &mut Agent,
        framework: &mut Framework,
        id: OfferId,
        offer: Offer,
    ) {
        for list in [agent.offers_mut(), framework.offers_mut()] {
            list.ids.insert(offer.serial, id.clone());
            list.excess_bytes += offer.excess_bytes;
        }
        self.budgets.take(&offer.principal, offer.excess_bytes);

        let amounts = offer.quota_amounts();
        if let Some(sum) = self.by_role.get_mut(&offer.role) {
            sum.add_all(&amounts);
        } else {
            self.by_role.insert(offer.role.clone(), amounts);
        }

        self.by_serial.insert(offer.serial, id.clone());
        self.by_id.insert(id, offer);
    }

    pub(crate) fn remove(
        &mut self,
        agents: &mut Agents,
        frameworks: &mut Frameworks,
        id: &OfferId,
    ) -> Option<Offer> {
        let offer = self.by_id.swap_remove(id)?;
        self.budgets.release(&offer.principal, offer.excess_bytes);
        self.by_serial.remove(&offer.serial);

        if let Some(sum) = self.by_role.get_mut(&offer.role) {
            sum.subtract_all(&offer.quota_amounts());
            if sum.is_empty() {
                self.by_role.remove(&offer.role);
            }
        }

        if let Some(framework) = frameworks.get_mut(&offer.framework) {
            framework.offers_mut().forget(&offer);
        }
        if let Some(agent) = agents.get_mut(&offer.agent) {
            agent.offers_mut().forget(&offer);
        }
        Some(offer)
    }
}
