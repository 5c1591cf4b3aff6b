//! Gives the apps that mount volumes of their projects those volumes, and room beside them.
//!
//! Volumes and the instances that mount them form connected *sets*, and each set has one agent.
//! Sets are computed from the workloads and never stored. A workload knows nothing of them: it
//! launches an instance on the agent that has all the instance's volumes.

mod creation;
mod project;
mod report;
mod set;
mod upkeep;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_apps_volumes::{VolumeCreation, Volumes};
use mezzo_types::AgentId;

use creation::CREATION_TIMEOUT;
pub(crate) use creation::{
    Creation, INITIAL_SIZE_MB, Placements, check_agent, check_member, check_share, request_volume,
};
use project::ProjectSets;
pub(crate) use report::MountReport;
pub(crate) use set::VolumeSet;
use user::User;

use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::reservation_id::{InstanceEngine, ReservationId};
use crate::rooms::{RoomId, Rooms, Size};
use crate::round::Round;
use crate::store::Store;
use crate::timers::Timer;
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{VolumeId, VolumeRecord, volume_deletions};

#[derive(Default)]
pub(crate) struct Sets {
    projects: BTreeMap<PathId, ProjectSets>,
    /// The project of each app that mounts volumes.
    project_of: BTreeMap<PathId, PathId>,
    /// The projects that must be reviewed.
    changed: BTreeSet<PathId>,
    /// The projects that lack volumes.
    incomplete: BTreeSet<PathId>,
}

impl Sets {
    /// Starts without apps, and continues the wait for the volumes that were being created.
    pub fn restore(round: &mut Round, volumes: &Volumes) -> Sets {
        let all = volumes.views_within(&PathId::root());
        let requested = all.filter(|volume| volume.creation() == VolumeCreation::Requested);
        for id in Vec::from_iter(requested.map(|volume| volume.id().clone())) {
            round.set_timer(Timer::NewVolume(id), Some(CREATION_TIMEOUT));
        }
        Sets::default()
    }

    /// Takes note of an app that has been examined.
    pub fn update(&mut self, app: &PathId, workload: Option<&Workload>, is_held: bool) {
        let user = workload.and_then(|workload| User::of(workload, is_held));
        if self.project_of.remove(app).is_none() && user.is_none() {
            return;
        }

        let project = app.parent().unwrap_or_default();
        if user.is_some() {
            self.project_of.insert(app.clone(), project.clone());
        }
        if self.project_mut(&project).set_user(app, user) {
            self.changed.insert(project);
        }
    }

    /// Takes note of a change of a project's volumes. Returns the apps that it may concern.
    pub fn note_volumes(&mut self, id: PathId) -> impl Iterator<Item = &PathId> {
        self.changed.insert(id.clone());
        let project = self.project_mut(&id);
        project.revive();
        project.users().keys()
    }

    /// Reviews the changed projects, whose apps must all have been [updated](Self::update).
    /// Returns false if no project had changed.
    pub fn review(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        let has_changed = !self.changed.is_empty();
        while let Some(id) = self.changed.pop_first() {
            let project = self.project_mut(&id);
            project.review(round, cluster, volumes);

            let lacks_volumes = project.lacks_volumes();
            if project.is_idle() {
                self.projects.remove(&id);
            }
            if lacks_volumes {
                self.incomplete.insert(id);
            } else {
                self.incomplete.remove(&id);
            }
        }
        has_changed
    }

    /// Lets the projects that lack volumes check whether they may now create them.
    pub fn retry(&mut self) {
        for id in self.incomplete.clone() {
            self.project_mut(&id).revive();
            self.changed.insert(id);
        }
    }

    /// Checks a project's rooms again after the end of a task that the records lack, because its
    /// resources may have returned to a room.
    pub fn unknown_task_ended(&mut self, app: &PathId, agent: &AgentId, rooms: &mut Rooms) {
        let project = app.parent().unwrap_or_default();
        if rooms.unsettle(&project, agent) {
            self.changed.insert(project);
        }
    }

    /// Forgets the offers of an agent that makes no more offers.
    pub fn forget_agent(&mut self, agent: &AgentId) {
        for id in &self.incomplete {
            if let Some(project) = self.projects.get_mut(id) {
                project.forget_agent(agent);
            }
        }
    }

    /// Uses the offers to a role for the missing volumes, before any task gets them.
    pub fn create_volumes(
        &mut self,
        role: &str,
        offers: &mut [Offer],

        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        for id in &self.incomplete {
            if let Some(project) = self.projects.get_mut(id) {
                project.create_volumes(role, offers, round, cluster, volumes, images);
            }
        }
    }

    /// Adjusts the volumes and rooms on the agent of an offer.
    pub fn tend_agent(
        &mut self,
        offer: &mut Offer,
        workloads: &Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let agent = offer.agent().clone();
        let mut rooms = BTreeSet::new();
        let of_role = volumes.views_on(&agent.id).filter(|volume| volume.role() == offer.role());
        for volume in Vec::from_iter(of_role.cloned()) {
            rooms.insert(RoomId {
                project: volume.key().project.clone(),
                role: volume.role().to_owned(),
            });
            if offer.is_full() {
                continue;
            }
            if offer.has_volume(volume.id()) {
                upkeep::tend_offered(&volume, offer, workloads, cluster);
            } else {
                upkeep::tend_absent(&volume, offer, round.now, cluster, volumes);
            }
        }

        for id in cluster.engine.reservations_in(offer.pool()) {
            if let ReservationId::Room(id) = id
                && id.role == offer.role()
            {
                rooms.insert(id);
            }
        }
        for id in rooms {
            if !offer.is_full() && !self.projects.get(&id.project).is_some_and(ProjectSets::is_held)
            {
                let woken = offer.adjust_room(&id, round.now, cluster);
                round.wakeups.apps.extend(woken);
            }
            self.changed.insert(id.project);
        }
    }

    /// Returns the apps that mount a volume, or would mount it at their next start.
    pub fn users(&self, volume: &VolumeRecord) -> Vec<PathId> {
        if volume.claims_name() { self.users_of_key(volume.key()) } else { Vec::new() }
    }

    /// Returns the sets of a project.
    pub fn of_project(&self, project: &PathId) -> &[VolumeSet] {
        self.projects.get(project).map_or(&[], ProjectSets::sets)
    }

    /// Returns the sets of a project that have one of `keys`.
    pub fn touching<'a>(
        &'a self,
        project: &PathId,
        keys: &'a BTreeSet<VolumeKey>,
    ) -> impl Iterator<Item = &'a VolumeSet> + use<'a> {
        self.of_project(project).iter().filter(|set| !set.volumes.is_disjoint(keys))
    }

    /// Returns the constraints of a project's apps, with the agents of the sets that lack `keys`.
    pub fn placements_without(
        &self,
        project: &PathId,
        keys: &BTreeSet<VolumeKey>,
        volumes: &Volumes,
    ) -> Placements {
        self.projects
            .get(project)
            .map(|own| own.placements_without(keys, volumes))
            .unwrap_or_default()
    }

    /// Returns `None` unless the workload mounts volumes.
    pub fn report<'a>(
        &'a self,
        workload: &'a Workload,
        round: &'a Round,
        cluster: &'a Cluster,
        volumes: &'a Volumes,
    ) -> Option<MountReport<'a>> {
        let (project, user) = self.user(workload.id())?;
        Some(MountReport { project, user, workload, round, cluster, volumes })
    }

    /// Returns the set of a volume, if a definition mounts that volume.
    pub fn set_of(&self, key: &VolumeKey) -> Option<&VolumeSet> {
        self.projects.get(&key.project)?.set_of(key)
    }

    /// Returns the newest release with mounts of an app, and the set of its instance with this
    /// index if the app has that index.
    pub fn of_instance(&self, id: &PathId, index: u32) -> Option<(&Arc<App>, Option<&VolumeSet>)> {
        let (project, user) = self.user(id)?;
        let app = user.releases.first()?;
        let set = app.volume_keys(index).first().and_then(|key| project.set_of(key));
        Some((app, if user.indexes.contains(&index) { set } else { None }))
    }

    /// Returns the apps that mount the name, or would mount it at their next start.
    pub fn users_of_key(&self, key: &VolumeKey) -> Vec<PathId> {
        let users = self.projects.get(&key.project).into_iter().flat_map(ProjectSets::users);
        users.filter(|(_, user)| user.mounts(key)).map(|(app, _)| app.clone()).collect()
    }

    fn user(&self, app: &PathId) -> Option<(&ProjectSets, &User)> {
        let project = self.projects.get(self.project_of.get(app)?)?;
        Some((project, project.users().get(app)?))
    }

    fn project_mut(&mut self, id: &PathId) -> &mut ProjectSets {
        self.projects.entry(id.clone()).or_insert_with(|| ProjectSets::new(id.clone()))
    }
}

/// Gives up a new volume that no offer has shown in time. No task has started on it.
pub(crate) fn end_creation(
    id: &VolumeId,
    store: &mut Store,
    engine: &mut InstanceEngine,
    volumes: &mut Volumes,
) {
    if volumes.get(id).is_some_and(|volume| volume.creation() == VolumeCreation::Requested) {
        volumes.discard(id);
        volume_deletions::request_if_deleted(id, store, engine, volumes);
    }
}

/// Returns the room that an instance keeps while it has no task. A one-off job never starts again.
fn room_for(app: &App) -> Size {
    if app.one_off().is_some() { Size::default() } else { Size::of(&app.demand()) }
}
