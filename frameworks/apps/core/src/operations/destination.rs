//! The new volumes of a restore, a move or an import, and the choice of their agent.

mod instance_copies;
mod project_copies;

use std::cmp::Reverse;

use mezzo_apps_model::VolumeKey;
use mezzo_apps_volumes::Selector;
use mezzo_apps_volumes::{VolumeTable, Volumes};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::{AgentProfile, Demand, Mismatch, Rejections, Statement};
use mezzo_types::NetworkMode;
use serde::{Deserialize, Serialize};

use self::instance_copies::InstanceCopies;
use self::project_copies::ProjectCopies;
use super::data::{Data, check_agent_of};
use super::selection;
use super::wait::{OperationWait, no_offer_phrase};
use super::{Parts, View};
use crate::last_restore::LastRestore;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;
use crate::rooms::Rooms;
use crate::round::Round;
use crate::sets::{Placements, check_member};
use crate::store::Store;
use crate::{InstanceId, OperationError, VolumeId};

/// A volume to create.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NewVolume {
    pub key: VolumeKey,
    pub size_mb: u64,
    pub fixed_mb: Option<u64>,
}

/// The agents that may get the new volumes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Choice {
    /// The agent with this id or name.
    Named(String),
    Only(AgentProfile),
    Except(AgentProfile),
    Any,
}

impl Choice {
    pub fn allows(&self, agent: &AgentProfile) -> bool {
        match self {
            Choice::Named(name) => is_named(agent, name),
            Choice::Only(only) => only.id == agent.id,
            Choice::Except(other) => other.id != agent.id,
            Choice::Any => true,
        }
    }
}

pub(super) fn is_named(agent: &AgentProfile, name: &str) -> bool {
    agent.id.as_str() == name || agent.has_name(name)
}

/// Each view has its own reservation, beside the room of its project. The volumes of an instance
/// share one reservation with its CPUs and memory.
#[derive(Serialize, Deserialize)]
enum Copies {
    Project(ProjectCopies),
    Instance(InstanceCopies),
}

/// Volumes that no app can get before the switch.
#[derive(Serialize, Deserialize)]
pub(super) struct Destination {
    role: String,
    choice: Choice,
    agent: Option<AgentProfile>,
    volumes: Copies,
    /// True once the volumes may have data, so that they are never created again.
    is_sealed: bool,
    #[serde(skip)]
    rejections: Rejections,
}

impl Destination {
    pub fn new(
        selector: &Selector,
        role: &str,
        volumes: Vec<NewVolume>,
        choice: Choice,
        round: &mut Round,
        last_restore: &LastRestore,
    ) -> Destination {
        let volumes = if selector.has_views() {
            Copies::Project(ProjectCopies::new(volumes))
        } else {
            Copies::Instance(InstanceCopies::new(selector, volumes, round, last_restore))
        };
        let rejections = Rejections::default();
        Destination {
            role: role.to_owned(),
            choice,
            agent: None,
            volumes,
            is_sealed: false,
            rejections,
        }
    }

    pub fn agent(&self) -> Option<&AgentProfile> {
        self.agent.as_ref()
    }

    /// Returns the ids in the order of the [`NewVolume`]s; `None` if a volume is missing.
    pub fn ids(&self, volumes: &Volumes) -> Option<Vec<VolumeId>> {
        match &self.volumes {
            Copies::Project(copies) => copies.ids(volumes),
            Copies::Instance(copies) => copies.ids(volumes),
        }
    }

    pub fn seal(&mut self) {
        self.is_sealed = true;
    }

    /// Lets the new volumes grow with the volumes whose data they will get.
    pub fn follow(&mut self, data: &Data) {
        if let Copies::Project(copies) = &mut self.volumes {
            copies.follow(&data.volumes);
        }
    }

    /// Returns `None` once the volumes and the room for their apps are reserved.
    pub fn wait(&self, data: &Data, rooms: &Rooms, volumes: &Volumes) -> Option<OperationWait> {
        let cause = |host: Option<&str>| {
            self.rejections.summary().unwrap_or_else(|| no_offer_phrase(host, &self.role))
        };
        let Some(agent) = &self.agent else {
            return Some(OperationWait::Place(match &self.choice {
                Choice::Named(name) => cause(Some(name)),
                Choice::Only(only) => cause(Some(only.name())),
                Choice::Except(_) | Choice::Any => cause(None),
            }));
        };

        let is_reserved = match &self.volumes {
            Copies::Project(copies) => copies.are_reserved(data, agent, rooms, volumes),
            Copies::Instance(copies) => copies.ids(volumes).is_some(),
        };
        let host = agent.name();
        (!is_reserved)
            .then(|| OperationWait::Reservation { host: host.to_owned(), cause: cause(Some(host)) })
    }

    /// Returns the demand for the search for an agent. It never preempts, because only offers show
    /// whether an agent suits the apps.
    pub fn statement(&self, data: &Data) -> Option<scheduler::Demand> {
        if self.agent.is_some() {
            return None;
        }

        let stays = matches!(self.choice, Choice::Only(_));
        let mut statement = Statement::new(&self.demand(data, stays))?;
        match &self.choice {
            Choice::Only(only) => statement.require_agent(&only.id),
            Choice::Except(other) => statement.exclude_agents([&other.id]),
            Choice::Named(_) | Choice::Any => {}
        }
        statement.into_message(false)
    }

    /// Returns the volumes and, unless the set `stays` on its agent, the resources of its apps.
    fn demand(&self, data: &Data, stays: bool) -> Demand {
        match &self.volumes {
            Copies::Project(copies) => copies.demand(&self.role, data, stays),
            Copies::Instance(volumes) => volumes.demand(data, stays),
        }
    }

    /// Chooses the agent, and creates or enlarges the volumes.
    pub fn use_offers(&mut self, selector: &Selector, offers: &mut [Offer], parts: &mut Parts) {
        let data = Data::of(selector, parts.view());
        if self.agent.is_none() {
            self.agent = self.choose(selector, &data, offers, parts.view());
        }

        let Some(agent) = &self.agent else { return };
        let Some(offer) = offers.iter_mut().find(|offer| offer.agent().id == agent.id) else {
            return;
        };
        let demand = self.demand(&data, is_volume_agent(agent, &data));
        let outcome = match &mut self.volumes {
            Copies::Project(copies) => {
                copies.reserve(offer, !self.is_sealed, parts.round, parts.cluster, parts.volumes)
            }
            Copies::Instance(volumes) => {
                volumes.reserve(&demand, offer, parts.round.now, parts.cluster, parts.volumes)
            }
        };
        if let Err(mismatches) = outcome {
            self.rejections.record(agent, mismatches);
        }
    }

    /// Prefers the agent of the old volumes, and otherwise spreads sets as their apps would spread.
    fn choose(
        &mut self,
        selector: &Selector,
        data: &Data,
        offers: &[Offer],
        view: View,
    ) -> Option<AgentProfile> {
        let placements = selection::placements(selector, view);
        let first = data.members.first().and_then(|(app, _)| placements.get(&app.id));

        let mut candidates = Vec::from_iter(offers);
        candidates.retain(|offer| !offer.is_full() && self.choice.allows(offer.agent()));
        // Another operation may have begun to fill the set since this operation has started.
        if let Choice::Any = self.choice
            && let Some(site) =
                data.neighbours.first().map(|own| own.agent()).or(data.future_agent.as_ref())
        {
            candidates.retain(|offer| offer.agent().id == site.id);
        }

        candidates.sort_by_cached_key(|offer| {
            let agent = offer.agent();
            let joins_project = data.volume_agent().is_none()
                && view.volumes.has_project_on(&selector.owner, &agent.id);
            let crowding = first.map(|placement| placement.crowding(agent));
            let (_, mem_mb) = offer.room();
            (
                !is_volume_agent(agent, data),
                view.cluster.is_short_of_memory(&agent.id),
                crowding,
                !joins_project,
                Reverse(mem_mb),
            )
        });

        for offer in candidates {
            let mismatches = self.check(offer, data, &placements, view);
            if mismatches.is_empty() {
                self.rejections.clear();
                return Some(AgentProfile::clone(offer.agent()));
            }
            self.rejections.record(offer.agent(), mismatches);
        }
        None
    }

    fn check(
        &self,
        offer: &Offer,
        data: &Data,
        placements: &Placements,
        view: View,
    ) -> Vec<Mismatch> {
        let View { round, cluster, volumes, images, .. } = view;
        let stays = is_volume_agent(offer.agent(), data);
        let mut mismatches = Vec::new();
        if !matches!(self.choice, Choice::Only(_)) {
            mismatches.extend(offer.check_maintenance(round));
            mismatches
                .extend(cluster.engine.conditions().check(&offer.agent().id, &NetworkMode::None));
        }

        let demand = self.demand(data, stays);
        let mut further = match &self.volumes {
            Copies::Project(copies) => copies.check(demand, stays, offer, cluster, volumes),
            Copies::Instance(copies) => copies.check(&demand, offer, &cluster.engine),
        };
        if !stays {
            let apps = data.apps().into_iter();
            further
                .extend(apps.flat_map(|app| check_member(app, offer, placements, cluster, images)));
        }

        for mismatch in further {
            if !mismatches.contains(&mismatch) {
                mismatches.push(mismatch);
            }
        }
        mismatches
    }

    /// Checks that the apps could start on the new volumes. Their definitions may have changed
    /// since the agent was chosen.
    pub fn check_switch(&self, selector: &Selector, view: View) -> Result<(), OperationError> {
        let data = Data::of(selector, view);
        let Some(agent) = &self.agent else { return Err(OperationError::Changed) };
        check_agent_of(&data.neighbours, agent)?;

        let apps = data.apps();
        let fits = match &self.volumes {
            Copies::Project(_) => true,
            Copies::Instance(volumes) => apps.first().is_some_and(|app| volumes.fit(app)),
        };
        if !fits || apps.iter().any(|app| app.role != self.role) {
            return Err(OperationError::Changed);
        }
        if is_volume_agent(agent, &data) {
            return Ok(());
        }

        if let Some(obstacle) = OperationWait::for_agent(agent, &view.cluster.engine) {
            return Err(OperationError::Unavailable(obstacle.to_string()));
        }

        let placements = selection::placements(selector, view);
        for app in apps {
            let Some(placement) = placements.get(&app.id) else { continue };
            if let Some(mismatch) = placement.check(agent, app.instances).first() {
                let host = agent.name().to_owned();
                return Err(OperationError::Excluded {
                    app: app.id.clone(),
                    host,
                    cause: mismatch.cause(),
                });
            }
        }
        Ok(())
    }

    /// Gives persistent volumes that have got their names an instance, in the place of `old`.
    pub fn replace_instance(self, old: Option<InstanceId>, parts: &mut Parts) {
        let Copies::Instance(volumes) = self.volumes else { return };
        let new = volumes.instance();
        let Parts { round, cluster, volumes, .. } = parts;

        parts
            .workloads
            .change(&new.app, |own| own.switch_volumes(old.as_ref(), new, round, cluster, volumes));
        if let Some(old) = old {
            cluster.retired.add(old, self.role, &mut round.store, &mut cluster.engine);
        }
    }

    /// Deletes the volumes, on which no app has run.
    pub fn discard(self, store: &mut Store, engine: &mut InstanceEngine, volumes: &mut Volumes) {
        match self.volumes {
            Copies::Project(copies) => copies.discard(volumes),
            Copies::Instance(copies) => copies.discard(store, engine, volumes),
        }
    }
}

fn is_volume_agent(agent: &AgentProfile, data: &Data) -> bool {
    data.volume_agent().is_some_and(|volume_agent| volume_agent.id == agent.id)
}

/// Fails unless a project may have a second volume for each selected name.
pub(super) fn check_count(
    selector: &Selector,
    volumes: &VolumeTable,
) -> Result<(), OperationError> {
    if selector.has_views() && !volumes.has_room_for(&selector.owner, selector.keys.len()) {
        return Err(OperationError::ProjectFull(selector.owner.clone()));
    }
    Ok(())
}
