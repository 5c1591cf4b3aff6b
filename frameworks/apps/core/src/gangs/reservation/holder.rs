//! The gang for which resources are kept, and the resources that it has so far.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_instances::Reservation;
use mezzo_toolkit::{Demand, Mismatch, OfferPool};
use mezzo_types::{AgentId, Now, Quantities, ResourceName, role_and_ancestors};

use crate::OfferStatistics;
use crate::agents::Agents;
use crate::gangs::trial::Places;
use crate::offer::Offer;
use crate::quota::{Quotas, Shortage, quantities_of};
use crate::workloads::Workloads;

/// Time after which a reading of the quotas shows that a reservation was freed.
const RELEASE_TIME: Duration = Duration::from_secs(3);

pub(super) struct Holder {
    pub app: Arc<App>,
    /// The request of the waiting run.
    pub requested_at: Timestamp,
    /// The time at which the gang became the holder.
    pub since: Timestamp,
    pub places: Places,
    /// False if the gang's role must not reserve.
    pub may_reserve: bool,
    /// True if the last survey has found a guarantee for the whole gang.
    pub may_evict: bool,
    /// True if the last survey has found no room for the gang.
    pub is_doubted: bool,
    /// The part of each place that the last offer has shown as reserved.
    reserved: BTreeMap<AgentId, Quantities>,
    /// The time until which the quotas may still count freed resources.
    freeing_until_ns: u64,
}

impl Holder {
    pub fn new(app: Arc<App>, requested_at: Timestamp, since: Timestamp) -> Holder {
        let places = Places::new();
        Holder {
            app,
            requested_at,
            since,
            places,
            may_reserve: false,
            may_evict: false,
            is_doubted: false,
            reserved: BTreeMap::new(),
            freeing_until_ns: 0,
        }
    }

    pub fn job(&self) -> &PathId {
        &self.app.id
    }

    pub fn set_places(&mut self, places: Places) {
        self.reserved.retain(|agent, _| places.contains_key(agent));
        self.places = places;
    }

    /// Returns the scalars of the gang's tasks on an agent. Ports are not worth a reservation,
    /// because the tasks of a gang reach each other on the cluster network.
    pub fn wanted(&self, agent: &AgentId) -> Quantities {
        let count = self.places.get(agent).copied().unwrap_or(0);
        quantities_of(&Demand { ports: Vec::new(), ..self.app.demand() }, count)
    }

    /// Returns the part of a place that is not reserved.
    pub fn lacking(&self, agent: &AgentId) -> Quantities {
        let mut lacking = self.wanted(agent);
        if let Some(reserved) = self.reserved.get(agent) {
            lacking.subtract_all(reserved);
        }
        lacking
    }

    /// Returns the number of agents whose whole place is reserved.
    pub fn complete_count(&self) -> usize {
        self.places.keys().filter(|agent| self.lacking(agent).is_empty()).count()
    }

    /// Returns the most that the reservation may add to a current reading of the quotas.
    pub fn reserved_at_most(&self, now: Now) -> Quantities {
        let mut sum = Quantities::new();
        for agent in self.places.keys() {
            match self.reserved.get(agent) {
                _ if !now.reached(self.freeing_until_ns) => sum.add_all(&self.wanted(agent)),
                Some(reserved) => sum.add_all(reserved),
                None => {}
            }
        }
        sum
    }

    /// Notes the part of an offered reservation that stays.
    pub fn observe(&mut self, now: Now, agent: &AgentId, reserved: Quantities) {
        if !self.places.contains_key(agent) {
            return;
        }
        if self.reserved.get(agent).is_some_and(|former| !reserved.contains(former)) {
            self.freeing_until_ns = now.plus(RELEASE_TIME);
        }
        self.reserved.insert(agent.clone(), reserved);
    }

    /// Returns the jobs that have tasks on the agents whose places are not complete.
    pub fn awaited_jobs(&self, workloads: &Workloads, agents: &Agents) -> BTreeSet<PathId> {
        let open = self.places.keys().filter(|agent| !self.lacking(agent).is_empty());
        let apps = open.flat_map(|agent| agents.instances(agent)).map(|instance| instance.app);
        let is_job =
            |id: &PathId| workloads.get(id).is_some_and(|own| own.app().mezzo.job.is_some());
        apps.filter(is_job).collect()
    }

    /// Hides the part of each place that is not reserved.
    pub fn hide(&self, offers: &mut [Offer]) {
        for offer in offers.iter_mut().filter(|offer| self.places.contains_key(&offer.agent().id)) {
            let lacking = self.demand(&self.lacking(&offer.agent().id));
            offer.hide(self.job(), &lacking);
        }
    }

    /// Reserves as much of the place on the offer's agent as the offer has.
    pub fn reserve(&self, reservation: &Reservation, offer: &mut OfferPool) {
        let mut wanted = self.wanted(&offer.agent().id);
        let Err(mismatches) = reservation.enlarge(offer, &self.demand(&wanted)) else { return };

        for mismatch in mismatches {
            if let Mismatch::Scalar { name, needed, offered } = mismatch {
                wanted.subtract(&name, needed.saturating_sub(offered));
            }
        }
        // The offer has just named these amounts. A failure would change nothing.
        _ = reservation.enlarge(offer, &self.demand(&wanted));
    }

    /// Returns a demand for `scalars` in the gang's role.
    pub fn demand(&self, scalars: &Quantities) -> Demand {
        Demand {
            cpus: scalars.get(&ResourceName::CPUS),
            mem_mb: scalars.get(&ResourceName::MEM),
            disk_mb: scalars.get(&ResourceName::DISK),
            gpus: scalars.get(&ResourceName::GPUS),
            ports: Vec::new(),
            ..self.app.demand()
        }
    }

    /// Returns whether a waiting app or job may use the resources that are kept for the gang.
    pub fn yields_to(
        &self,
        other: &App,
        offers: &OfferStatistics,
        quotas: Option<&Quotas>,
    ) -> bool {
        let Some(job) = &other.mezzo.job else { return true };
        if other.id == self.app.id {
            return false;
        }

        let is_guaranteed = quotas.is_some_and(|quotas| {
            quotas.guarantees_against(&other.role, &self.app.role, &other.demand().quantities())
        });
        // A long queue of gangs would otherwise starve the small jobs.
        let has_waited_longer = offers.last_used_at.unwrap_or(offers.since) < self.requested_at;
        let is_awaited = job.run_on_deploy || job.one_off.is_some();
        is_guaranteed || (other.gang().is_none() && (is_awaited || has_waited_longer))
    }

    /// Returns whether a task of `other` would take a part of a quota limit that the gang needs.
    pub fn shares_limit_with(&self, other: &App, quotas: &Quotas) -> bool {
        let mut needed = other.demand().quantities();
        for agent in self.places.keys() {
            needed.add_all(&self.lacking(agent));
        }

        let shortage = Shortage::find(quotas, &self.app.role, &needed, &Quantities::new());
        shortage.is_some_and(|shortage| {
            role_and_ancestors(&other.role).any(|role| role == shortage.role())
        })
    }

    /// Returns whether the gang needs more than its own guarantee of a resource that the unmet
    /// guarantees lack. `quotas` must not count the reservation.
    pub fn competes_with_guarantees(&self, quotas: &Quotas) -> bool {
        let needed = quantities_of(&self.app.demand(), self.places.values().sum());
        quotas.withheld(&self.app.role, &needed, &Quantities::new()).is_some()
    }
}
