//! An offer from its arrival to its answer, which follows within the same input.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{FoundVolume, Volumes};
use mezzo_proto::v1;
use mezzo_toolkit::{AgentProfile, Allocation, Demand, ListedAgent, Mismatch, OfferPool, Owner};
use mezzo_types::{Now, Resources, Scalar};

use crate::cluster::Cluster;
use crate::reservation_id::{InstanceEngine, ReservationId};
use crate::rooms::RoomId;
use crate::round::Round;
use crate::{InstanceId, VolumeId, VolumeRecord, calls, volume_deletions};

/// Limits that keep an ACCEPT within the master's limits. The rest of a full offer is offered again
/// at once.
const LAUNCHES_MAX: usize = 1000;
const LAUNCH_BYTES_MAX: usize = 2 << 20;
const RESERVATIONS_MAX: usize = 16;
/// Time for which the master keeps back resources that no app can use. Any new need revives the
/// offers.
const REFUSAL: Duration = Duration::from_secs(30);
/// The same time after a change of a reservation, which a later offer must confirm. A change that
/// fails is then not repeated in a tight loop. Also applies to an offer for whose launches the
/// round had no room.
const REFUSAL_AFTER_CHANGE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Offer {
    message: Arc<v1::Offer>,
    pool: OfferPool,
    owners: Vec<InstanceId>,
    /// The labels of the offered reservation for the gangs of the offer's role.
    gang_owner: Option<Owner>,
    /// The volumes of projects with which the offer has arrived.
    volumes: BTreeSet<VolumeId>,
    /// The resources that only the replacements of these apps may use.
    kept: Vec<(PathId, Resources)>,
    launches: usize,
    launch_bytes: usize,
    /// Number of instances whose volumes are used or destroyed.
    reservations: usize,
    awaits_next_offer: bool,
    /// True if a COMMIT has the offer's launches.
    is_committed: bool,
}

impl Offer {
    /// Reads an offer, destroys the deleted volumes in it, and records the volumes of projects.
    pub fn receive(
        message: v1::Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Offer {
        let mut pool = OfferPool::new(&message);
        cluster.ports.resume(&mut pool, round.now);
        let maintenance = pool.check_maintenance(round.now, round.config.maintenance_lead);
        cluster.agents.set_maintenance(&pool.agent().id, maintenance.is_some());

        for id in cluster.engine.observe_deletions(round.now, &pool) {
            volume_deletions::save(&id, &mut round.store, &cluster.engine);
        }
        let reservations = cluster.engine.destroy_volumes(round.now, &mut pool);

        // Only an inventory tells whether the volumes of an unknown instance matter.
        let found = found_volumes(pool.remaining().iter(), &cluster.engine);
        volumes.observe(pool.agent(), &found, |id| {
            id.key().is_some() && cluster.engine.deletion(&id.into()).is_none()
        });
        let found_ids = found.into_iter().map(|volume| volume.id).collect();

        let mut owners = Vec::new();
        let mut gang_owner = None;
        for id in cluster.engine.reservations_in(&pool) {
            match &id {
                ReservationId::Instance(instance) => owners.push(instance.clone()),
                // An offer also has the reservations of its role's ancestors.
                ReservationId::Gang(role) if role == pool.role() => {
                    gang_owner = Some(cluster.engine.labels(&id));
                }
                ReservationId::Volume(_) | ReservationId::Room(_) | ReservationId::Gang(_) => {}
            }
        }

        Offer { owners, gang_owner, volumes: found_ids, reservations, ..Offer::new(message, pool) }
    }

    /// Returns the offer that an agent would make to `role` if `resources` were free. It serves
    /// only for checks, and must not be answered.
    pub fn imagine(agent: &ListedAgent, role: &str, resources: &Resources) -> Offer {
        let message = agent.empty_offer(role);
        let mut pool = OfferPool::new(&message);
        pool.put_back(resources.eligible_for(role));
        Offer::new(message, pool)
    }

    fn new(message: v1::Offer, pool: OfferPool) -> Offer {
        Offer {
            message: Arc::new(message),
            pool,
            owners: Vec::new(),
            gang_owner: None,
            volumes: BTreeSet::new(),
            kept: Vec::new(),
            launches: 0,
            launch_bytes: 0,
            reservations: 0,
            awaits_next_offer: false,
            is_committed: false,
        }
    }

    pub fn message(&self) -> &Arc<v1::Offer> {
        &self.message
    }

    pub fn agent(&self) -> &Arc<AgentProfile> {
        self.pool.agent()
    }

    pub fn role(&self) -> &str {
        self.pool.role()
    }

    /// Returns the instances that have reservations in the offer.
    pub fn owners(&self) -> &[InstanceId] {
        &self.owners
    }

    pub fn has_volume(&self, id: &VolumeId) -> bool {
        self.volumes.contains(id)
    }

    pub fn has_gang_reservation(&self) -> bool {
        self.gang_owner.is_some()
    }

    pub fn pool(&self) -> &OfferPool {
        &self.pool
    }

    pub fn launches(&self) -> usize {
        self.launches
    }

    /// Returns the CPUs and the memory that are left.
    pub fn room(&self) -> (Scalar, Scalar) {
        (self.pool.remaining().cpus(), self.pool.remaining().mem_mb())
    }

    /// Returns whether the offer has the resources for a task without persistent volumes.
    pub fn fits(&self, demand: &Demand) -> bool {
        self.check_room(demand).is_empty()
    }

    /// Returns the resources that the offer lacks for a task without persistent volumes.
    pub fn check_room(&self, demand: &Demand) -> Vec<Mismatch> {
        self.pool.clone().take(demand).err().unwrap_or_default()
    }

    /// Hides up to `demand` from all launches, until `app` [opens](Self::open_places) its places.
    pub fn keep_place(&mut self, app: &PathId, demand: &Demand) {
        self.hide(app, demand);
        self.awaits_next_offer = true;
    }

    /// Like [`keep_place`](Self::keep_place), for a caller that revives the offers when it no
    /// longer needs the resources.
    pub fn hide(&mut self, app: &PathId, demand: &Demand) {
        self.kept.push((app.clone(), self.pool.set_aside(demand)));
    }

    pub fn open_places(&mut self, app: &PathId) {
        for (_, resources) in self.kept.extract_if(.., |(owner, _)| owner == app) {
            self.pool.put_back(resources);
        }
    }

    pub fn is_full(&self) -> bool {
        self.is_committed
            || self.launches >= LAUNCHES_MAX
            || self.launch_bytes >= LAUNCH_BYTES_MAX
            || self.reservations >= RESERVATIONS_MAX
    }

    /// Returns the first thing that the agent lacks for `app`: a volume driver, a host path or a
    /// setting of the container.
    pub fn check_agent_support(&self, app: &App) -> Option<Mismatch> {
        let volumes = app.plugin_volumes();
        let driver =
            volumes.iter().find_map(|volume| self.pool.check_volume_driver(&volume.driver));
        let path = || {
            let mut paths = app.required_host_paths();
            paths.find_map(|(path, read_only)| self.pool.check_host_path(path, read_only))
        };
        let setting =
            || app.container_needs().into_iter().find_map(|need| self.pool.check_container(need));
        driver.or_else(path).or_else(setting)
    }

    pub fn check_maintenance(&self, round: &Round) -> Option<Mismatch> {
        self.pool.check_maintenance(round.now, round.config.maintenance_lead)
    }

    /// Takes the resources for a task, and creates its missing volumes.
    pub fn take(
        &mut self,
        demand: &Demand,
        id: &InstanceId,
        cluster: &Cluster,
    ) -> Result<Allocation, Vec<Mismatch>> {
        if demand.volumes.is_empty() {
            return self.pool.take(demand);
        }
        let allocation = cluster.reservation(id).create(&mut self.pool, demand)?;
        self.reservations += 1;
        Ok(allocation)
    }

    /// Takes the resources for a task that belongs to no instance.
    pub fn take_free(&mut self, demand: &Demand) -> Result<Allocation, Vec<Mismatch>> {
        self.pool.take(demand)
    }

    /// Takes the resources for a task of a gang, beginning with the reservation for gangs.
    pub fn take_for_gang(&mut self, demand: &Demand) -> Result<Allocation, Vec<Mismatch>> {
        match &self.gang_owner {
            Some(owner) => self.pool.take_reserved(demand, owner),
            None => self.pool.take(demand),
        }
    }

    /// Takes the reservation of an instance, enlarged to `demand`. Returns `None` if a volume must
    /// grow first.
    pub fn take_grown(
        &mut self,
        demand: &Demand,
        id: &InstanceId,
        cluster: &Cluster,
    ) -> Result<Option<Allocation>, Vec<Mismatch>> {
        let allocation = cluster.reservation(id).take_grown(&mut self.pool, demand)?;
        self.reservations += 1;
        if allocation.is_none() {
            self.owners.retain(|owner| owner != id);
            self.awaits_next_offer = true;
        }
        Ok(allocation)
    }

    /// Adds `extra` to the reservation of a running instance. Returns true if the offer shows that
    /// this is done.
    pub fn reserve_more(
        &mut self,
        extra: &Demand,
        id: &InstanceId,
        cluster: &Cluster,
    ) -> Result<bool, Vec<Mismatch>> {
        let is_reserved = cluster.reservation(id).enlarge(&mut self.pool, extra)?;
        if !is_reserved {
            self.reservations += 1;
            self.awaits_next_offer = true;
        }
        Ok(is_reserved)
    }

    /// Returns whether a part of the instance's reservation is still unused.
    pub fn has_surplus(&self, id: &InstanceId, cluster: &Cluster) -> bool {
        cluster.reservation(id).has_surplus(&self.pool)
    }

    /// Gives up the part of a reservation that the instance's running task does not use.
    pub fn unreserve_surplus(&mut self, id: &InstanceId, cluster: &Cluster) {
        if cluster.reservation(id).free_surplus(&mut self.pool) {
            self.reservations += 1;
            self.awaits_next_offer = true;
        }
    }

    /// Asks for the agent's next offer soon.
    pub fn await_next(&mut self) {
        self.awaits_next_offer = true;
    }

    /// Calls a method of a reservation. If that adds operations, the next offer confirms them.
    pub fn change_reservation<T>(&mut self, change: impl FnOnce(&mut OfferPool) -> T) -> T {
        let former_count = self.pool.operation_count();
        let result = change(&mut self.pool);
        if self.pool.operation_count() > former_count {
            self.reservations += 1;
            self.await_next();
        }
        result
    }

    pub fn create_volume(
        &mut self,
        volume: &VolumeRecord,
        cluster: &Cluster,
    ) -> Result<(), Vec<Mismatch>> {
        let reservation = cluster.volume_reservation(volume.id());
        self.change_reservation(|pool| reservation.create(pool, &volume.demand(volume.size_mb())))?;
        Ok(())
    }

    /// Enlarges or shrinks a room. Returns the apps whose shares have grown.
    pub fn adjust_room(&mut self, id: &RoomId, now: Now, cluster: &mut Cluster) -> Vec<PathId> {
        let reservation = cluster.engine.reservation(&id.project, &id.into());
        let room = cluster.rooms.get_or_create(id, &self.agent().id);
        self.change_reservation(|pool| room.adjust(now, &reservation, pool))
    }

    /// Takes the resources for a task that mounts volumes of its project.
    pub fn take_from_room(
        &mut self,
        app: &App,
        demand: &Demand,
        cluster: &mut Cluster,
    ) -> Result<Allocation, Vec<Mismatch>> {
        let id = RoomId::of(app);
        let reservation = cluster.engine.reservation(&app.id, &(&id).into());
        let room = cluster.rooms.get_or_create(&id, &self.agent().id);
        self.change_reservation(|pool| room.take(app, demand, &reservation, pool))
    }

    /// Returns the size of the launches so far.
    pub fn launch_bytes(&self) -> usize {
        self.launch_bytes
    }

    pub fn launch(&mut self, task: v1::TaskInfo) {
        self.launches += 1;
        self.launch_bytes += prost::Message::encoded_len(&task);
        self.pool.launch(task);
    }

    pub fn launch_group(&mut self, group: v1::offer::operation::LaunchGroup) {
        self.launches += group.task_group.tasks.len();
        self.launch_bytes += prost::Message::encoded_len(&group);
        self.pool.launch_group(group);
    }

    /// Returns whether a COMMIT may use the offer. The master then rescinds the offer, and would
    /// drop any other operation.
    pub fn is_unused(&self) -> bool {
        self.launches == 0 && self.pool.operation_count() == 0
    }

    /// Returns the launches for a COMMIT, which must precede the offer's answer. The offer takes no
    /// further operation.
    pub fn commit(&mut self) -> Vec<v1::offer::Operation> {
        self.is_committed = true;
        self.pool.clone().into_operations()
    }

    fn answer(self, round: &mut Round, cluster: &mut Cluster) {
        let refuse = match self.launches {
            0 if self.awaits_next_offer || !round.has_room_for_launch(self.role()) => {
                REFUSAL_AFTER_CHANGE
            }
            0 => REFUSAL,
            _ => Duration::ZERO,
        };
        cluster.ports.record(&self.pool);

        // After a conflict, the offer of a COMMIT is still outstanding.
        let operations = if self.is_committed { Vec::new() } else { self.pool.into_operations() };
        round.call(calls::answer(self.message.id.clone(), operations, refuse));
    }
}

/// Answers the offers to a role, and sends its commits. A COMMIT follows the answers to the offers
/// that it does not use, because those offers count against the role's quota limit.
pub(crate) fn answer_all(mut offers: Vec<Offer>, round: &mut Round, cluster: &mut Cluster) {
    for offer in offers.extract_if(.., |offer| !offer.is_committed) {
        offer.answer(round, cluster);
    }
    for commit in std::mem::take(&mut round.commits) {
        round.call(commit);
    }
    for offer in offers {
        offer.answer(round, cluster);
    }
}

/// Returns the scheduler's volumes among the resources of an agent.
pub(crate) fn found_volumes<'a>(
    resources: impl Iterator<Item = &'a mezzo_types::Resource>,
    engine: &InstanceEngine,
) -> Vec<FoundVolume> {
    let found = resources.filter_map(|resource| {
        let disk = engine.own_volume(resource)?;
        let id = resource.persistence_id()?.parse().ok()?;
        let role = resource.reservation_role().unwrap_or_default().to_owned();
        Some(FoundVolume { id, role, disk })
    });
    found.collect()
}
