//! The sets of one project, and the volumes and rooms that they need.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_apps_volumes::Volumes;
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::{Placement, Rejections, Statement};
use mezzo_types::AgentId;

use super::creation::{Ban, Creation, Placements};
use super::user::User;
use super::{VolumeSet, room_for};
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;
use crate::rooms::{RoomId, Share, Site, Size};
use crate::round::Round;
use crate::store::Store;
use crate::{Config, VolumePhase, VolumeRecord, volume_deletions};

/// The offers that a project waits for in one role.
#[derive(Default)]
struct Wish {
    demands: Vec<scheduler::Demand>,
    has_new_set: bool,
}

#[derive(Default)]
pub(super) struct ProjectSets {
    id: PathId,
    users: BTreeMap<PathId, User>,
    sets: Vec<VolumeSet>,
    /// True if the members have changed since `sets` was computed.
    has_stale_sets: bool,
    /// True if a declined offer may now be of use.
    needs_revive: bool,
    /// The offers that did not fit, by the first app of each [`Creation`].
    rejections: BTreeMap<PathId, Rejections>,
    /// The roles for whose offers the project waits.
    awaited_roles: BTreeSet<String>,
}

impl ProjectSets {
    pub fn new(id: PathId) -> ProjectSets {
        ProjectSets { id, ..ProjectSets::default() }
    }

    pub fn users(&self) -> &BTreeMap<PathId, User> {
        &self.users
    }

    pub fn sets(&self) -> &[VolumeSet] {
        &self.sets
    }

    /// Returns the set of a volume, if a definition mounts that volume.
    pub fn set_of(&self, key: &VolumeKey) -> Option<&VolumeSet> {
        self.sets.iter().find(|set| set.volumes.contains(key))
    }

    pub fn rejections(&self, creation: &Creation) -> Option<&Rejections> {
        self.rejections.get(&creation.app.id)
    }

    pub fn forget_agent(&mut self, agent: &AgentId) {
        for rejections in self.rejections.values_mut() {
            rejections.forget(agent);
        }
    }

    pub fn lacks_volumes(&self) -> bool {
        !self.rejections.is_empty()
    }

    /// Returns whether the records may lack tasks that use the project's rooms.
    pub fn is_held(&self) -> bool {
        self.users.values().any(|user| user.activity.is_held)
    }

    /// Returns whether the project has no users, and waits for nothing.
    pub fn is_idle(&self) -> bool {
        self.users.is_empty() && self.awaited_roles.is_empty()
    }

    /// Replaces the facts about an app. Returns true if they have changed.
    pub fn set_user(&mut self, app: &PathId, user: Option<User>) -> bool {
        let former = self.users.remove(app);
        let pair = former.as_ref().zip(user.as_ref());
        let has_same_members = pair.is_some_and(|(old, new)| old.has_same_members(new));
        let has_same_activity = pair.is_some_and(|(old, new)| old.activity == new.activity);

        self.has_stale_sets |= !has_same_members;
        self.needs_revive |= !has_same_members || !has_same_activity;
        self.users.extend(user.map(|user| (app.clone(), user)));
        !has_same_members || !has_same_activity
    }

    /// Lets the next review ask again for the offers that were declined.
    pub fn revive(&mut self) {
        self.needs_revive = true;
    }

    /// Acts on the changes of users, volumes and rooms.
    pub fn review(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &mut Volumes) {
        if std::mem::take(&mut self.has_stale_sets) {
            self.sets = self.compute_sets(volumes);
            self.rejections.clear();
        }

        self.store_mount_options(volumes);
        self.destroy_abandoned_volumes(&mut round.store, &mut cluster.engine, volumes);
        let shares = self.shares(volumes);
        self.needs_revive |= cluster.rooms.set_shares(&self.id, shares);

        let mut wishes = self.wishes_for_upkeep(&round.config, cluster, volumes);
        self.add_wishes_for_creation(&mut wishes, round, cluster, volumes);
        self.ask_for_offers(wishes, round, &mut cluster.engine);
    }

    /// Creates the missing volumes for which the offers to `role` have room.
    pub fn create_volumes(
        &mut self,
        role: &str,
        offers: &mut [Offer],
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        if !self.awaited_roles.contains(role) {
            return;
        }

        let mut placements = self.placements(volumes);
        // The new sets of an app are alike, so the first failure decides for the rest.
        let mut unplaceable = BTreeSet::new();
        for set in &self.sets {
            let Some(creation) = Creation::of(set, &self.users, &round.config, volumes) else {
                continue;
            };
            let app = creation.app;
            let is_hopeless = creation.volume_agent.is_none() && unplaceable.contains(&app.id);
            if app.role != role
                || is_hopeless
                || creation.ban(round, &cluster.last_restore, volumes).is_some()
            {
                continue;
            }

            let rejections = self.rejections.entry(app.id.clone()).or_default();
            let fits = |offer: &&mut Offer| {
                let mismatches =
                    creation.check(offer, &placements, round, cluster, volumes, images);
                let fits = mismatches.is_empty();
                if !fits {
                    rejections.record(offer.agent(), mismatches);
                }
                fits
            };
            if let Some(offer) =
                creation.candidates(offers, &placements, cluster, volumes).into_iter().find(fits)
            {
                creation.carry_out(offer, &mut placements, round, cluster, volumes);
            } else if creation.volume_agent.is_none() {
                unplaceable.insert(&app.id);
            }
        }
    }

    fn compute_sets(&self, volumes: &Volumes) -> Vec<VolumeSet> {
        let mut sets = Vec::new();
        for mut set in VolumeSet::all(self.users.values().flat_map(User::members)) {
            // An earlier release can connect volumes on different agents, for example through an
            // index that it never had. It must not draw new volumes away from their users.
            if set.split(volumes).is_some() {
                set.members.retain(|(app, _)| self.is_newest(app));
                sets.extend(VolumeSet::all(set.members));
            } else {
                sets.push(set);
            }
        }
        sets
    }

    fn is_newest(&self, app: &App) -> bool {
        let newest = self.users.get(&app.id).and_then(|user| user.releases.first());
        newest.is_some_and(|newest| newest.version == app.version)
    }

    fn placements(&self, volumes: &Volumes) -> Placements {
        self.placements_without(&BTreeSet::new(), volumes)
    }

    /// Returns the constraints of the apps, with the agents of the sets that lack `keys`.
    pub fn placements_without(&self, keys: &BTreeSet<VolumeKey>, volumes: &Volumes) -> Placements {
        let mut placements = Placements::new();
        for app in self.users.values().filter_map(|user| user.releases.first()) {
            let constraints = [app.plain_constraints(), app.pattern_constraints()].concat();
            placements.insert(app.id.clone(), Placement::new(constraints));
        }

        // The sets of an earlier release must not keep its successor from their agents.
        for set in self.sets.iter().filter(|set| set.volumes.is_disjoint(keys)) {
            let Some(volume_agent) = set.volume_agent(volumes) else { continue };
            for (app, _) in &set.members {
                if self.is_newest(app)
                    && let Some(placement) = placements.get_mut(&app.id)
                {
                    placement.add(volume_agent);
                }
            }
        }
        placements
    }

    /// Copies the hard limits and the presence of files into the records, where they outlast the
    /// definitions.
    fn store_mount_options(&self, volumes: &mut Volumes) {
        let mut sizes: BTreeMap<VolumeKey, Option<u64>> = BTreeMap::new();
        let mut deliveries: BTreeMap<VolumeKey, bool> = BTreeMap::new();
        let instances = self.sets.iter().flat_map(VolumeSet::instances);
        for (app, index) in instances.filter(|(app, _)| app.one_off().is_none()) {
            for mount in app.mounts() {
                let key = app.volume_key(mount, *index);
                if let Some(delivery) = &mount.delivery {
                    *deliveries.entry(key.clone()).or_default() |= delivery.has_content();
                }
                let size = sizes.entry(key).or_default();
                *size = mount.size.max(*size);
            }
        }

        for (key, size) in sizes {
            volumes.set_fixed_size(&key, size);
        }
        for (key, has_content) in deliveries {
            volumes.set_receives_files(&key, has_content);
        }
    }

    /// Destroys the deleted volumes whose tasks have ended.
    fn destroy_abandoned_volumes(
        &self,
        store: &mut Store,
        engine: &mut InstanceEngine,
        volumes: &mut Volumes,
    ) {
        let is_abandoned = |volume: &&VolumeRecord| {
            if volume.phase() != VolumePhase::Deleted {
                return is_on(Bug::DeletesUnmountedVolumes)
                    && volume.is_current()
                    && self.set_of(volume.key()).is_none();
            }
            let mount = (volume.key().clone(), volume.agent().id.clone());
            self.users.values().all(|user| !user.activity.stopping.contains(&mount))
        };

        let abandoned = volumes.of_project(&self.id).filter(is_abandoned);
        for id in Vec::from_iter(abandoned.map(|volume| volume.id().clone())) {
            volume_deletions::request_if_deleted(&id, store, engine, volumes);
        }
    }

    fn shares(&self, volumes: &Volumes) -> BTreeMap<Site, BTreeMap<PathId, Share>> {
        // An instance gets room for its largest release, so that an update and its rollback fit.
        let mut sizes: BTreeMap<(Site, &PathId, u32), Size> = BTreeMap::new();
        for set in &self.sets {
            // A set that moves has room on both agents, so that it can start on either.
            let prepared = set.volumes.iter().find_map(|key| volumes.incoming(key));
            let agents =
                set.volume_agent(volumes).into_iter().chain(prepared.map(|new| new.agent()));

            for agent in agents {
                for (app, index) in &set.members {
                    let site = (app.role.clone(), agent.id.clone());
                    let size = sizes.entry((site, &app.id, *index)).or_default();
                    *size = size.max(room_for(app));
                }
            }
        }

        let mut shares: BTreeMap<Site, BTreeMap<PathId, Share>> = BTreeMap::new();
        for ((site, app, _), size) in sizes {
            let share = shares.entry(site).or_default().entry(app.clone()).or_default();
            share.wanted += size;
            share.is_stopped = self.users.get(app).is_some_and(User::is_stopped);
        }
        for (app, user) in &self.users {
            for (site, size) in &user.activity.used {
                shares.entry(site.clone()).or_default().entry(app.clone()).or_default().used =
                    *size;
            }
        }

        // A room without shares may still have to be freed.
        for volume in volumes.of_project(&self.id) {
            shares.entry((volume.role().to_owned(), volume.agent().id.clone())).or_default();
        }
        shares
    }

    /// Returns the wishes of the rooms and volumes that exist. A wish needs no demand, because the
    /// master offers each agent that has unused reservations of the role.
    fn wishes_for_upkeep(
        &self,
        config: &Config,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> BTreeMap<String, Wish> {
        let mut wishes: BTreeMap<String, Wish> = BTreeMap::new();
        for ((role, agent), room) in cluster.rooms.of_project(&self.id) {
            if room.is_settled() || self.is_held() {
                continue;
            }
            let id = RoomId { project: self.id.clone(), role: role.clone() };
            let labels = cluster.engine.labels(&(&id).into());
            let statement = Statement::of_owner(&room.wanted_idle().demand(role), &labels, agent);
            let demand = statement.and_then(|statement| statement.into_message(config.preempt));
            wishes.entry(role.clone()).or_default().demands.extend(demand);
        }

        for volume in volumes.of_project(&self.id) {
            if !(volume.must_grow() || (volume.is_current() && volume.is_unconfirmed())) {
                continue;
            }
            let labels = cluster.engine.labels(&(volume.id()).into());
            let wanted = volume.demand(volume.wanted_mb());
            let statement = Statement::of_owner(&wanted, &labels, &volume.agent().id);
            let demand = statement.and_then(|statement| statement.into_message(false));
            wishes.entry(volume.role().to_owned()).or_default().demands.extend(demand);
        }
        wishes
    }

    fn add_wishes_for_creation(
        &mut self,
        wishes: &mut BTreeMap<String, Wish>,
        round: &Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let mut former = std::mem::take(&mut self.rejections);
        let mut placements = None;
        for set in &self.sets {
            let Some(creation) = Creation::of(set, &self.users, &round.config, volumes) else {
                continue;
            };
            let app = creation.app;
            self.rejections
                .entry(app.id.clone())
                .or_insert_with(|| former.remove(&app.id).unwrap_or_default());

            match creation.ban(round, &cluster.last_restore, volumes) {
                // Each search asks the master which agents are still missing.
                Some(Ban::Restore) => cluster.engine.search.intensify(round.now),
                Some(_) => {}
                None => {
                    let placements = placements.get_or_insert_with(|| self.placements(volumes));
                    let wish = wishes.entry(app.role.clone()).or_default();
                    wish.demands.extend(creation.statement(placements));
                    wish.has_new_set |= creation.volume_agent.is_none();
                }
            }
        }
    }

    fn ask_for_offers(
        &mut self,
        wishes: BTreeMap<String, Wish>,
        round: &mut Round,
        engine: &mut InstanceEngine,
    ) {
        for role in self.awaited_roles.extract_if(.., |role| !wishes.contains_key(role)) {
            engine.demands.withdraw_shared(&self.id, &role);
            engine.demands.remove_waiter(&role);
        }

        let needs_revive = std::mem::take(&mut self.needs_revive);
        for (role, Wish { demands, has_new_set }) in wishes {
            engine.demands.state_shared(round.now, &self.id, &role, demands, has_new_set);
            if self.awaited_roles.insert(role.clone()) {
                engine.demands.add_waiter(&role);
            } else if needs_revive {
                round.wakeups.roles.insert(role);
            }
        }
    }
}
