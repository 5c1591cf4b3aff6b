//! Places the instances that a plan lacks on the master's list of agents, before it is stored.
//!
//! The trial imagines offers, and gives them to the checks of real launches. It has two passes:
//!
//! 1. Each step must fit on some agent without tasks. Otherwise its app can never start.
//! 2. All steps together must fit into the free resources and the quotas. Otherwise an app would
//!    wait. A step that does not fit is tried again after other steps have freed resources.
//!
//! Real offers arrive in another order, so a tight fit on several agents may still end in a wait.
//!
//! Only an app with a new release or more instances can be refused, so an unchanged project always
//! applies. An update that stops first needs room for its growth, and an update that starts first
//! also for one more instance. A scheduled job only needs an agent that could run it.
//!
//! While an agent is away, "cannot start" becomes "would wait", because that agent might suit. With
//! `--preempt`, a lack of free resources is only a warning, unless the app needs new volumes or a
//! permission of an agent. A warning also replaces the trial if the master does not list its agents
//! within 5 s.
//!
//! The trial sees no maintenance windows, no files of images or agents, and no options of volume
//! drivers.

mod findings;
mod misfit;
mod relocation;
mod service;
mod step;
pub(crate) mod without_gangs;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::Volumes;
use mezzo_toolkit::{ListedAgent, Mismatch};
use mezzo_types::{AgentId, NetworkMode, Quantities, Resources};

use findings::{ObstacleCause, TrialFindings};
use misfit::{Closest, Misfit};
pub(crate) use relocation::without_room_elsewhere;
pub(crate) use service::PlannedApp;
use step::{Step, StepKind};
use without_gangs::WithoutGangs;

use crate::Listing;
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::plan::CarryOver;
use crate::quota::{Quotas, Shortage};
use crate::round::Round;
use crate::sets::{Placements, VolumeSet, check_agent};

/// Maximum number of times that a trial compares an app with an agent. The leader does nothing else
/// meanwhile. A search ends at the first agent that fits, so only misfits visit all agents. At the
/// limit, a dry run accepts the remaining apps with a warning, and a reserving gang gives way as if
/// they would fit.
pub(crate) const CHECKS_MAX: usize = 20_000;

pub(crate) const UNAVAILABLE: Mismatch =
    Mismatch::Policy("the agent is deactivated or does not answer");

/// The resources that a trial imagines an agent to offer.
#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Empty,
    Current,
}

/// The reason why a step has no agent.
enum PlacementFailure {
    Blocked(ObstacleCause),
    OutOfChecks,
}

/// The changes of one role's consumption.
#[derive(Clone, Default)]
struct Balance {
    taken: Quantities,
    freed: Quantities,
}

pub(crate) struct Trial<'a> {
    listing: &'a Listing,
    round: &'a Round,
    cluster: &'a Cluster,
    volumes: &'a Volumes,
    images: ImageView<'a>,
    placements: Placements,
    networks: BTreeMap<PathId, NetworkMode>,
    /// The free resources of the agents that the steps or a [`WithoutGangs`] have changed.
    free: BTreeMap<AgentId, Resources>,
    quotas: Quotas,
    balances: BTreeMap<String, Balance>,
    /// The position of the agent at which the next search begins.
    cursor: usize,
    checks_left: usize,
    findings: TrialFindings,
}

impl<'a> Trial<'a> {
    pub fn run(
        services: &[PlannedApp],
        carry_over: &CarryOver,
        listing: &'a Listing,
        round: &'a Round,
        cluster: &'a Cluster,
        volumes: &'a Volumes,
        images: ImageView<'a>,
    ) -> TrialFindings {
        let placements =
            services.iter().map(|service| (service.app.id.clone(), service.empty_placement()));
        let networks =
            services.iter().map(|service| (service.app.id.clone(), service.app.task_network()));
        let WithoutGangs { free, quotas } = WithoutGangs::of(listing, &cluster.engine);
        let mut trial = Trial {
            listing,
            round,
            cluster,
            volumes,
            images,
            placements: placements.collect(),
            networks: networks.collect(),
            free,
            quotas,
            balances: BTreeMap::new(),
            cursor: 0,
            checks_left: CHECKS_MAX,
            findings: TrialFindings::new(services, listing, &round.config),
        };

        let sets = VolumeSet::all(services.iter().flat_map(PlannedApp::members));
        let steps = Step::all(services, &sets, carry_over, listing, &cluster.engine, volumes);
        let suited = trial.drop_unsuited(steps);

        for service in services {
            trial.prepare(service);
        }
        trial.place_all(suited);
        trial.findings
    }

    /// Returns the steps that fit on some agent without tasks.
    fn drop_unsuited<'s>(&mut self, mut steps: Vec<Step<'s>>) -> Vec<Step<'s>> {
        let mut verdicts = BTreeMap::new();
        steps.retain(|step| {
            *verdicts.entry(step.likeness()).or_insert_with(|| {
                let failure = self.find_agent(step, Pass::Empty).err();
                let is_suited = failure.is_none();
                if let Some(failure) = failure {
                    self.report(step, failure, Pass::Empty);
                }
                is_suited
            })
        });
        steps
    }

    /// Counts the instances that stay, and frees those that end without a replacement.
    fn prepare(&mut self, service: &PlannedApp) {
        if let Some(placement) = self.placements.get_mut(&service.app.id) {
            for instance in &service.staying {
                placement.add(&instance.agent);
            }
        }

        for instance in &service.surplus {
            let resources = step::resources_of(&instance.demand(), instance);
            let balance = self.balances.entry(instance.app.role.clone()).or_default();
            balance.freed.add_all(&resources.quantities());
            self.release(&instance.agent.id, &resources);
        }
    }

    fn place_all(&mut self, mut pending: Vec<Step>) {
        pending.retain(|step| step.kind != StepKind::Later);
        pending.sort_by_cached_key(Step::urgency);

        loop {
            let mut failures = Vec::new();
            let mut blocked = BTreeSet::new();
            let mut has_freed = false;
            for step in std::mem::take(&mut pending) {
                if blocked.contains(&step.likeness()) {
                    pending.push(step);
                } else if let Err(failure) = self.place(&step) {
                    blocked.insert(step.likeness());
                    failures.push((pending.len(), failure));
                    pending.push(step);
                } else {
                    has_freed |= !failures.is_empty() && step.old.is_some();
                }
            }

            if !has_freed {
                for (position, failure) in failures {
                    self.report(&pending[position], failure, Pass::Current);
                }
                return;
            }
        }
    }

    /// Carries out a step, or changes nothing.
    fn place(&mut self, step: &Step) -> Result<(), PlacementFailure> {
        if let Some(ban) = step
            .creation
            .as_ref()
            .and_then(|creation| creation.ban(self.round, &self.cluster.last_restore, self.volumes))
        {
            return Err(PlacementFailure::Blocked(ObstacleCause::Ban(ban.to_string())));
        }
        let (agent, taken) = self.find_agent(step, Pass::Current)?;
        let balance = self.check_quotas(step).map_err(PlacementFailure::Blocked)?;
        if step.kind == StepKind::Run {
            return Ok(());
        }

        self.balances.insert(step.app.role.clone(), balance);
        if let Some(old) = &step.old {
            self.release(&old.agent, &old.resources);
        }
        self.free.entry(agent.id.clone()).or_insert_with(|| agent.free.clone()).subtract(&taken);

        let offer = Offer::imagine(agent, &step.app.role, &Resources::new());
        for (app, _) in &step.instances {
            if let Some(placement) = self.placements.get_mut(&app.id) {
                placement.add(offer.agent());
            }
        }
        Ok(())
    }

    fn release(&mut self, id: &AgentId, resources: &Resources) {
        if let Some(agent) = self.listing.agent(id) {
            *self.free.entry(id.clone()).or_insert_with(|| agent.free.clone()) += resources;
        }
    }

    /// Returns the balance of the step's role after the step.
    fn check_quotas(&self, step: &Step) -> Result<Balance, ObstacleCause> {
        let role = &step.app.role;
        let Balance { mut taken, mut freed } = self.balances.get(role).cloned().unwrap_or_default();
        let mut needed = step.quantities();
        let mut held = step.old.as_ref().map(|old| old.resources.quantities()).unwrap_or_default();

        if step.kind != StepKind::StartFirst {
            // A room stays reserved through an update, so only its growth passes the quotas.
            if step.volume_agent.is_some() {
                let kept = held.clone();
                held.subtract_all(&needed);
                needed.subtract_all(&kept);
            }
            freed.add_all(&std::mem::take(&mut held));
        }
        taken.add_all(&needed);

        let quotas = &self.quotas;
        let wanted = Quantities::from_iter(
            needed.iter().map(|(resource, _)| (resource.clone(), taken.get(resource))),
        );
        if let Some(shortage) = Shortage::find(quotas, role, &wanted, &freed) {
            return Err(ObstacleCause::Quota(shortage));
        }
        if let Some(resource) = quotas.withheld(role, &wanted, &freed) {
            return Err(ObstacleCause::Withheld(resource));
        }

        freed.add_all(&held);
        Ok(Balance { taken, freed })
    }

    /// Returns the first agent that fits, and the resources that the step takes there.
    fn find_agent(
        &mut self,
        step: &Step,
        pass: Pass,
    ) -> Result<(&'a ListedAgent, Resources), PlacementFailure> {
        let listing = self.listing;
        let positions: Box<dyn Iterator<Item = usize>> = match &step.volume_agent {
            Some(volume_agent) => Box::new(listing.position(&volume_agent.id).into_iter()),
            None => {
                // A replacement that stays on its agent displaces no other step.
                let own = step.old.as_ref().and_then(|old| listing.position(&old.agent));
                let all = (self.cursor..listing.agents.len()).chain(0..self.cursor);
                Box::new(own.into_iter().chain(all.filter(move |other| Some(*other) != own)))
            }
        };

        let mut closest = Closest::default();
        for position in positions {
            let checks = step.instances.len().max(1);
            self.checks_left =
                self.checks_left.checked_sub(checks).ok_or(PlacementFailure::OutOfChecks)?;

            let agent = &listing.agents[position];
            let offer = Offer::imagine(agent, &step.app.role, &self.offered(agent, step, pass));
            match self.check(step, agent, &offer, pass) {
                Ok(taken) => {
                    if pass == Pass::Current && step.volume_agent.is_none() && step.old.is_none() {
                        self.cursor = position;
                    }
                    return Ok((agent, taken));
                }
                Err(misfits) => closest.consider(&offer, misfits),
            }
        }
        Err(PlacementFailure::Blocked(ObstacleCause::Agents(closest)))
    }

    fn offered(&self, agent: &ListedAgent, step: &Step, pass: Pass) -> Resources {
        if pass == Pass::Empty {
            return agent.capacity_for(&step.app.role);
        }

        let mut free = self.free.get(&agent.id).unwrap_or(&agent.free).clone();
        if let Some(old) = &step.old
            && old.agent == agent.id
            && step.kind != StepKind::StartFirst
        {
            free += &old.resources;
        }
        free
    }

    /// Returns the resources that the step would take from the offer.
    fn check(
        &self,
        step: &Step,
        agent: &ListedAgent,
        offer: &Offer,
        pass: Pass,
    ) -> Result<Resources, Vec<Misfit>> {
        let mut misfits = Vec::new();
        let mut pool = offer.pool().clone();
        let mut taken = Resources::new();
        for (app, demand) in &step.instances {
            let mut mismatches = self.check_instance(app, step, offer);
            match pool.take(demand) {
                Ok(allocation) => taken += allocation.resources,
                Err(shortage) => mismatches.extend(shortage),
            }
            misfits.extend(mismatches.into_iter().map(|mismatch| Misfit::new(app, mismatch)));
        }

        if pass == Pass::Empty {
            misfits.retain(|misfit| !matches!(misfit.mismatch, Mismatch::Problem { .. }));
        } else if !is_available(agent, self.cluster) {
            misfits.push(Misfit::new(step.app, UNAVAILABLE));
        } else if misfits.is_empty()
            && let Some(creation) = &step.creation
        {
            let mismatches = creation.check(
                offer,
                &self.placements,
                self.round,
                self.cluster,
                self.volumes,
                self.images,
            );
            misfits.extend(mismatches.into_iter().map(|mismatch| Misfit::new(step.app, mismatch)));
        }
        if misfits.is_empty() { Ok(taken) } else { Err(misfits) }
    }

    /// As in a launch, an instance has no other agent than that of its volumes, so neither its
    /// constraints nor the agent's problems apply there.
    fn check_instance(&self, app: &App, step: &Step, offer: &Offer) -> Vec<Mismatch> {
        match (step.volume_agent, self.networks.get(&app.id)) {
            (None, Some(network)) => {
                check_agent(app, network, offer, &self.placements, self.cluster, self.images)
            }
            _ => Vec::from_iter(offer.check_agent_support(app)),
        }
    }

    fn report(&mut self, step: &Step, failure: PlacementFailure, pass: Pass) {
        match failure {
            PlacementFailure::Blocked(cause) => self.findings.add(step, cause, pass == Pass::Empty),
            PlacementFailure::OutOfChecks => self.findings.is_incomplete = true,
        }
    }
}

pub(crate) fn is_available(agent: &ListedAgent, cluster: &Cluster) -> bool {
    let condition = cluster.engine.conditions().get(&agent.id);
    agent.is_active && condition.suspicion.is_none() && !cluster.is_evacuating(&agent.id)
}
