//! Places all tasks of a gang on the master's list of agents.
//!
//! A gang that would not fit the empty cluster is refused, even with force. Drained agents count.
//! While an agent is unreachable, or no agent has joined, only the quota limits are checked. A
//! rollback is not checked.
//!
//! An overdue gang is tried beside the apps on the active agents without maintenance. If it does
//! not fit, it lets later runs pass, and gets its place back when it fits again.

use std::collections::BTreeMap;

use mezzo_apps_model::App;
use mezzo_toolkit::{
    AcceptedResources, Demand, ListedAgent, Mismatch, OfferPool, Placement, Rejections,
};
use mezzo_types::{AgentId, Quantities, ResourceName, Resources, UNRESERVED_ROLE};

use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::gangs::app_usage::AppUsage;
use crate::gangs::misfit::{GangMisfit, Shortfall};
use crate::offer::Offer;
use crate::quota::{Quotas, Shortage, quantities_of};
use crate::round::Round;
use crate::trial::without_gangs::without_gangs;
use crate::trial::{UNAVAILABLE, is_available};
use crate::workload::check_machine;
use crate::workload::gang::placement::tied_groups;
use crate::{Config, Listing};

/// The number of a gang's tasks on each agent.
pub(crate) type Places = BTreeMap<AgentId, u32>;

/// An agent that suits the gang, given room and a place within the constraints.
struct SuitedAgent {
    /// The resources that the gang could have now.
    free: OfferPool,
    /// The resources that the gang gets if it waits long enough.
    attainable: OfferPool,
}

pub(crate) struct GangTrial<'a> {
    app: &'a App,
    size: u32,
    task: Demand,
    listing: &'a Listing,
    round: &'a Round,
    cluster: &'a Cluster,
    images: ImageView<'a>,
    /// The agents that take no task.
    rejections: Rejections,
    /// The host names of the agents on which apps take the room of a task.
    occupied: Vec<String>,
}

impl<'a> GangTrial<'a> {
    /// Returns `None` if `app` is no gang.
    pub fn new(
        app: &'a App,
        listing: &'a Listing,
        round: &'a Round,
        cluster: &'a Cluster,
        images: ImageView<'a>,
    ) -> Option<GangTrial<'a>> {
        let size = app.gang()?.size;
        let rejections = Rejections::default();
        Some(GangTrial {
            app,
            size,
            task: app.demand(),
            listing,
            round,
            cluster,
            images,
            rejections,
            occupied: Vec::new(),
        })
    }

    /// Checks that the gang would fit if the cluster had no other task, and all agents worked.
    pub fn check_empty_cluster(mut self) -> Result<(), GangMisfit> {
        self.check_limits(&BTreeMap::new())?;
        // The resources of the missing agents are unknown.
        if self.listing.agents.is_empty() || !self.listing.absent.is_empty() {
            return Ok(());
        }

        let mut candidates = Vec::new();
        for agent in &self.listing.agents {
            let offer = Offer::imagine(agent, &self.app.role, &agent.capacity_for(&self.app.role));
            let mut mismatches = self.check_agent(&offer);
            mismatches.retain(|mismatch| !matches!(mismatch, Mismatch::Problem { .. }));

            if mismatches.is_empty() {
                let pool = offer.pool();
                candidates.push(SuitedAgent { free: pool.clone(), attainable: pool.clone() });
            } else {
                self.rejections.record(offer.agent(), mismatches);
            }
        }
        self.place(&candidates).map(drop)
    }

    /// Returns whether the gang may evict tasks once the other jobs of its role have ended.
    pub fn may_evict(&self, apps: &AppUsage) -> bool {
        let quotas = self.listing.quotas.with_consumption(&self.app.role, &apps.by_role);
        gang_may_evict(self.app, &quotas, &self.round.config)
    }

    /// Chooses the agents on which the gang fits once only the apps that it cannot evict run there.
    /// Prefers free resources, and then the agents of the `former` choice.
    pub fn find_places(mut self, apps: &AppUsage, former: &Places) -> Result<Places, GangMisfit> {
        self.check_limits(&apps.by_role)?;
        let may_evict = self.may_evict(apps);

        let mut agents = Vec::from_iter(self.listing.agents());
        agents.sort_by_key(|agent| !former.contains_key(&agent.id));

        let mut candidates = Vec::new();
        for agent in agents {
            let offer = self.imagine_unreserved(agent, &agent.free);
            let mut mismatches = self.check_agent(&offer);
            if self.cluster.agents.awaits_maintenance(&agent.id) {
                mismatches.push(Mismatch::Maintenance);
            }
            if !is_available(agent, self.cluster) {
                mismatches.push(UNAVAILABLE);
            }
            if !mismatches.is_empty() {
                self.rejections.record(offer.agent(), mismatches);
                continue;
            }

            let empty = self.imagine_unreserved(agent, &agent.total);
            let mut attainable = empty.pool().clone();
            for demand in apps.by_agent.get(&agent.id).into_iter().flatten() {
                if !(may_evict && self.listing.quotas.is_preemptible(&demand.role)) {
                    attainable.set_aside(demand);
                }
            }
            if self.count_fitting(&attainable) < self.count_fitting(empty.pool()) {
                self.occupied.push(offer.agent().name().to_owned());
            }
            candidates.push(SuitedAgent { free: offer.pool().clone(), attainable });
        }
        self.place(&candidates)
    }

    /// Returns an offer in which the reservations for gangs count as free.
    fn imagine_unreserved(&self, agent: &ListedAgent, resources: &Resources) -> Offer {
        Offer::imagine(agent, &self.app.role, &without_gangs(resources, &self.cluster.engine))
    }

    /// Returns the number of tasks for which `pool` has the scalars, up to the gang's size.
    fn count_fitting(&self, pool: &OfferPool) -> usize {
        let task = Demand { ports: Vec::new(), ..self.task.clone() }.quantities();
        let mut left = pool.remaining().quantities();
        let mut count = 0;
        while count < self.size as usize && left.contains(&task) {
            left.subtract_all(&task);
            count += 1;
        }
        count
    }

    fn check_limits(&self, consumed: &BTreeMap<String, Quantities>) -> Result<(), GangMisfit> {
        // A reservation counts against the quota whether it is used or not.
        if self.task.accepted == AcceptedResources::Reserved {
            return Ok(());
        }

        let role = &self.app.role;
        let needed = quantities_of(&self.task, self.size);
        let quotas = self.listing.quotas.with_consumption(role, consumed);
        let shortage = Shortage::find(&quotas, role, &needed, &Quantities::new());
        shortage.map_or(Ok(()), |shortage| Err(GangMisfit::Quota(shortage)))
    }

    fn check_agent(&self, offer: &Offer) -> Vec<Mismatch> {
        let mut mismatches = check_machine(
            self.app,
            &self.app.task_network(),
            offer.agent(),
            self.cluster,
            self.images,
        );
        mismatches.extend(offer.check_agent_support(self.app));
        mismatches
    }

    fn place(mut self, candidates: &[SuitedAgent]) -> Result<Places, GangMisfit> {
        let count = |places: &Places| places.values().sum::<u32>();
        let mut best = Places::new();
        for group in tied_groups(self.app, candidates, |&member| member.free.agent()) {
            let places = self.spread(&group);
            if count(&places) == self.size {
                return Ok(places);
            }

            for agent in places.keys() {
                self.rejections.forget(agent);
            }
            best = std::cmp::max_by_key(best, places, count);
        }

        Err(GangMisfit::Agents(Shortfall {
            size: self.size,
            fitting: count(&best),
            used_agents: best.len() as u32,
            refusals: self.rejections.summary(),
            occupied: self.occupied,
            absent_agents: self.listing.absent.len() as u32,
        }))
    }

    /// Places as many tasks as possible: first on free resources, then on attainable resources.
    fn spread(&mut self, group: &[&SuitedAgent]) -> Places {
        let GangTrial { app, size, task, rejections, .. } = self;
        let mut placement =
            Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
        let mut free = Vec::from_iter(group.iter().map(|agent| agent.free.clone()));
        let mut attainable = Vec::from_iter(group.iter().map(|agent| agent.attainable.clone()));

        let mut missing = *size as usize;
        for (position, _) in placement.spread(&mut free, task, *size, |_, _| ()).take(missing) {
            attainable[position].set_aside(task);
            missing -= 1;
        }

        let later = placement.spread(&mut attainable, task, *size, |agent, mismatches| {
            rejections.record(agent, mismatches);
        });
        later.take(missing).for_each(drop);
        placement.agents().map(|agent| (agent.clone(), placement.instances_on(agent))).collect()
    }
}

/// Returns whether `app` is a gang, and a guarantee covers all its tasks. An eviction for a part of
/// them would be in vain.
fn gang_may_evict(app: &App, quotas: &Quotas, config: &Config) -> bool {
    let Some(gang) = app.gang() else { return false };
    let needed = quantities_of(&app.demand(), gang.size);
    config.preempt
        && !quotas.is_preemptible(&app.role)
        && quotas.guarantees_against(&app.role, UNRESERVED_ROLE, &needed)
}

/// Returns whether a gang may evict tasks, and has a claim to its main resource that only evictions
/// can meet soon. A guarantee of memory is no reason to take GPUs before other gangs.
pub(crate) fn gang_has_victims(app: &App, quotas: &Quotas, config: &Config) -> bool {
    let Some(gang) = app.gang() else { return false };
    let needed = quantities_of(&app.demand(), gang.size);
    let has_gpus = !needed.get(&ResourceName::GPUS).is_zero();
    let main = if has_gpus { ResourceName::GPUS } else { ResourceName::CPUS };

    let claim = Quantities::from_iter([(main.clone(), needed.get(&main))]);
    gang_may_evict(app, quotas, config)
        && quotas.guarantees_against(&app.role, UNRESERVED_ROLE, &claim)
        && quotas.has_preemptible_use(&main)
}
