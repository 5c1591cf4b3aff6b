//! The creation of the volumes that a set lacks, and the choice of a new set's agent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_apps_volumes::{PROJECT_VOLUMES_MAX, VolumeRefusal, Volumes, disk_demand};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::{AgentProfile, Demand, Mismatch, Placement, Statement};
use mezzo_types::{NetworkMode, top_level_role};

use super::VolumeSet;
use super::user::User;
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::last_restore::LastRestore;
use crate::offer::Offer;
use crate::rooms::{Room, RoomId, Size, demand_outside_room};
use crate::round::Round;
use crate::timers::Timer;
use crate::volume_growth::VolumeGrowth;
use crate::workload::check_machine;
use crate::{Config, VolumeId, VolumeRecord, tenant};

/// Size of a new volume without a hard limit.
pub(crate) const INITIAL_SIZE_MB: u64 = 256;
/// Time after which a new volume that no offer has shown is given up, and placed again.
pub(super) const CREATION_TIMEOUT: Duration = Duration::from_secs(20);

/// The constraints of each app, and the agents of its sets.
pub(crate) type Placements = BTreeMap<PathId, Placement>;

/// A reason why no agent can get new volumes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ban {
    #[error(transparent)]
    Refusal(VolumeRefusal),
    #[error(
        "an agent that has not returned since the restore of the masters may have that volume; \
         `mezzo agents` lists the agents, and `mezzo mark-agent-gone` gives up a lost agent"
    )]
    Restore,
    #[error(
        "an agent has returned with the volume that {0} had in Mezzo 0.2; apply the Compose file \
         again, which passes that volume to the project"
    )]
    NotCarriedOver(PathId),
    #[error(
        "a project may have {PROJECT_VOLUMES_MAX} volumes; delete unused volumes with \
         `mezzo app volumes rm`"
    )]
    TooMany,
    #[error("the names of the project and the volume are too long together; shorten a name")]
    LongName,
    #[error("the scheduler's storage is full; remove apps or volumes")]
    Storage,
}

struct MissingVolume {
    fixed_mb: Option<u64>,
}

impl MissingVolume {
    fn size_mb(&self) -> u64 {
        self.fixed_mb.unwrap_or(INITIAL_SIZE_MB)
    }
}

/// The missing volumes of those members of a set that should run.
pub(crate) struct Creation<'a> {
    set: &'a VolumeSet,
    /// The first app that lacks a volume.
    pub app: &'a Arc<App>,
    /// The agent of the set's other volumes.
    pub volume_agent: Option<AgentProfile>,
    volumes: BTreeMap<VolumeKey, MissingVolume>,
}

impl<'a> Creation<'a> {
    /// Returns `None` if no volume is missing.
    pub(super) fn of(
        set: &'a VolumeSet,
        users: &BTreeMap<PathId, User>,
        config: &Config,
        volumes: &Volumes,
    ) -> Option<Creation<'a>> {
        if config.no_launches || set.members.iter().any(|(app, _)| !users.contains_key(&app.id)) {
            return None;
        }
        let activity = |app: &App| users.get(&app.id).map(|user| &user.activity);
        let should_run =
            |app: &App| activity(app).is_some_and(|known| known.should_run && !known.is_held);
        Creation::for_members(set, should_run, volumes)
    }

    /// Returns `None` if the members for which `should_run` is true lack no volume.
    pub fn for_members(
        set: &'a VolumeSet,
        should_run: impl Fn(&App) -> bool,
        volumes: &Volumes,
    ) -> Option<Creation<'a>> {
        let mut first: Option<&Arc<App>> = None;
        let mut missing = BTreeMap::new();
        for (app, index) in &set.members {
            if !should_run(app) {
                continue;
            }

            for mount in app.mounts() {
                if let Err(VolumeRefusal::Missing(key)) = volumes.resolve(app, mount, *index)
                    && first.get_or_insert(app).role == app.role
                {
                    missing.entry(key).or_insert(MissingVolume { fixed_mb: mount.size });
                }
            }
        }

        let app = first?;
        let volume_agent =
            if is_on(Bug::SplitsSets) { None } else { set.volume_agent(volumes).cloned() };
        Some(Creation { set, app, volume_agent, volumes: missing })
    }

    pub fn ban(&self, round: &Round, last_restore: &LastRestore, volumes: &Volumes) -> Option<Ban> {
        let refusal = self.set.volumes.iter().find_map(|key| volumes.check_creation(key).err());
        if let Some(refusal) = refusal.or_else(|| self.set.split(volumes)) {
            Some(Ban::Refusal(refusal))
        } else if last_restore.lacks_agents() {
            Some(Ban::Restore)
        } else if let Some(service) = self.set.apps().find(|app| self.has_old_volume(app, volumes))
        {
            Some(Ban::NotCarriedOver(service.id.clone()))
        } else if !volumes.has_room_for(&self.app.volume_project(), self.volumes.len()) {
            Some(Ban::TooMany)
        } else if !self.volumes.keys().all(VolumeId::fits) {
            Some(Ban::LongName)
        } else if round.check_ceilings(&tenant::of_app(&self.app.id), 0, 0).is_err() {
            Some(Ban::Storage)
        } else {
            None
        }
    }

    /// Returns whether a Compose service has the data of a missing volume in a volume of Mezzo 0.2.
    fn has_old_volume(&self, app: &App, volumes: &Volumes) -> bool {
        let found = volumes.left_of(&app.id).filter(|kept| kept.was_found());
        let mut disks = found.flat_map(|kept| kept.disks());
        app.mezzo.image_volumes.is_some()
            && disks.any(|disk| self.volumes.keys().any(|key| key.name == disk.name))
    }

    /// Returns the volumes and, for a new set, the room of all its instances.
    pub fn demand(&self) -> Demand {
        let mut room = Size::default();
        if self.volume_agent.is_none() {
            room = self.set.instances().map(|(app, _)| Size::of(&app.demand())).sum();
        }
        let disks = self.volumes.iter().map(|(key, new)| disk_demand(&key.name, new.size_mb()));
        Demand { volumes: disks.collect(), ..room.demand(&self.app.role) }
    }

    /// Returns the demand for the master. It never preempts, because only offers show whether an
    /// agent has the views, drivers and host paths that the set needs.
    pub fn statement(&self, placements: &Placements) -> Option<scheduler::Demand> {
        let mut statement = Statement::new(&self.demand())?;
        if let Some(volume_agent) = &self.volume_agent {
            statement.require_agent(&volume_agent.id);
        } else {
            for app in self.set.apps() {
                statement.constrain(placements.get(&app.id)?, app.instances);
            }
        }
        statement.into_message(false)
    }

    /// Returns the offers to try, the best first. An app's sets spread as its instances would.
    /// Among equally crowded agents, an agent of the project's other sets wins, and then the most
    /// free memory.
    pub fn candidates<'o>(
        &self,
        offers: &'o mut [Offer],
        placements: &Placements,

        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Vec<&'o mut Offer> {
        let project = self.app.volume_project();
        let mut candidates = Vec::from_iter(offers.iter_mut().filter(|offer| {
            !offer.is_full()
                && self
                    .volume_agent
                    .as_ref()
                    .is_none_or(|volume_agent| volume_agent.id == offer.agent().id)
        }));
        candidates.sort_by_cached_key(|offer| {
            let agent = offer.agent();
            let crowding = placements.get(&self.app.id).map(|placement| placement.crowding(agent));
            let (_, mem_mb) = offer.room();
            let is_new_agent = !volumes.has_project_on(&project, &agent.id);
            (cluster.is_short_of_memory(&agent.id), crowding, is_new_agent, Reverse(mem_mb))
        });
        candidates
    }

    /// Returns the reasons why the offer cannot get the volumes.
    pub fn check(
        &self,
        offer: &Offer,
        placements: &Placements,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
        images: ImageView,
    ) -> Vec<Mismatch> {
        let agent = offer.agent();
        let room = RoomId::of(self.app);
        let mut demand = self.demand();
        let mut mismatches = Vec::new();

        if self.volume_agent.is_none() {
            mismatches.extend(offer.check_maintenance(round));
            for app in self.set.apps() {
                for mismatch in check_member(app, offer, placements, cluster, images) {
                    if !mismatches.contains(&mismatch) {
                        mismatches.push(mismatch);
                    }
                }
            }

            // The project's other sets keep their part of the offered room.
            let others =
                cluster.rooms.get(&room, &agent.id).map(Room::wanted_idle).unwrap_or_default();
            let total = Size::of(&demand) + others;
            demand = Demand { volumes: demand.volumes, ..total.demand(&room.role) };
        }

        let labels = cluster.engine.labels(&(&room).into());
        match offer.pool().select_reservable(&demand, &labels) {
            Ok(_) => {
                let new_mb = self.volumes.values().map(MissingVolume::size_mb).sum();
                mismatches.extend(check_share(
                    &self.app.role,
                    new_mb,
                    offer,
                    &cluster.growth,
                    volumes,
                ));
            }
            Err(shortage) => mismatches.extend(shortage),
        }
        mismatches
    }

    /// Creates the volumes in an offer that fits, and reserves the room of a new set. The volumes
    /// that exceed one ACCEPT follow with the agent's next offer.
    pub fn carry_out(
        self,
        offer: &mut Offer,
        placements: &mut Placements,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let agent = offer.agent().clone();
        for (key, new) in self.volumes {
            let id = VolumeId::new(&key, round.ids.next_uuid());
            let role = &self.app.role;
            let volume =
                VolumeRecord::planned((id, key), role, &agent, new.size_mb(), new.fixed_mb);

            if !offer.is_full() {
                _ = request_volume(volume, offer, round, cluster, volumes);
            }
        }
        if self.volume_agent.is_some() {
            return;
        }

        let id = RoomId::of(self.app);
        for (app, _) in self.set.instances() {
            cluster.rooms.get_or_create(&id, &agent.id).add_wanted(&app.id, super::room_for(app));
            if let Some(placement) = placements.get_mut(&app.id) {
                placement.add(&agent);
            }
        }
        offer.adjust_room(&id, round.now, cluster);
    }
}

/// Creates a volume in an offer, and records it. A volume that no offer shows in time is given up.
pub(crate) fn request_volume(
    volume: VolumeRecord,
    offer: &mut Offer,
    round: &mut Round,
    cluster: &Cluster,
    volumes: &mut Volumes,
) -> Result<(), Vec<Mismatch>> {
    offer.create_volume(&volume, cluster)?;

    round.set_timer(Timer::NewVolume(volume.id().clone()), Some(CREATION_TIMEOUT));
    volumes.request_view(volume, round.now.mono_ns);
    Ok(())
}

/// Checks that new volumes stay within their team's share of the agent's disk.
pub(crate) fn check_share(
    role: &str,
    new_mb: u64,
    offer: &Offer,
    growth: &VolumeGrowth,
    volumes: &Volumes,
) -> Option<Mismatch> {
    let agent = &offer.agent().id;
    let is_of_team = |other: &str| top_level_role(other) == top_level_role(role);
    let held = volumes.views_on(agent).filter(|volume| is_of_team(volume.role()));
    let held_mb = held.map(|volume| volume.size_mb()).sum();

    let free = offer.pool().remaining().filter(|resource| resource.reservations.is_empty());
    growth.check_share(agent, role, held_mb, new_mb, free.disk_mb().to_f64() as u64)
}

/// Checks that the offer's agent may get a further instance of `app`, whatever its resources are.
pub(crate) fn check_agent(
    app: &App,
    network: &NetworkMode,
    offer: &Offer,
    placements: &Placements,
    cluster: &Cluster,
    images: ImageView,
) -> Vec<Mismatch> {
    let agent = offer.agent();
    let mut mismatches = check_machine(app, network, agent, cluster, images);
    mismatches.extend(offer.check_agent_support(app));
    if let Some(placement) = placements.get(&app.id) {
        mismatches.extend(placement.check(agent, app.instances));
    }
    mismatches
}

/// Checks that an instance of `app` could start on the offer's agent, given its room.
pub(crate) fn check_member(
    app: &App,
    offer: &Offer,
    placements: &Placements,
    cluster: &Cluster,
    images: ImageView,
) -> Vec<Mismatch> {
    let agent = offer.agent();
    let mut mismatches = check_agent(app, &app.task_network(), offer, placements, cluster, images);

    // No offer has the ports that an earlier release of the app holds.
    if cluster.agents.instances(&agent.id).iter().all(|instance| instance.app != app.id) {
        mismatches.extend(offer.check_room(&demand_outside_room(app)));
    }
    mismatches
}
