//! An offer while a scheduler divides it among instances.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::offer::{Operation, operation};
use mezzo_proto::v1::volume::Mode;
use mezzo_types::{
    ContainerNeed, FrameworkId, Now, OfferId, Resource, ResourceOperation, Resources,
    UNRESERVED_ROLE, allows_host_path,
};

use crate::owner::owner_of;
use crate::selection::Selection;
use crate::{AgentProfile, Allocation, Demand, Mismatch, Owner, PortDemand, VolumeDemand};

/// The unused resources of one offer, and the operations that use the rest. A method that returns
/// mismatches changes nothing. The framework must have the capability `RESERVATION_REFINEMENT`.
#[derive(Clone, Debug)]
pub struct OfferPool {
    id: OfferId,
    agent: Arc<AgentProfile>,
    role: String,
    unavailability: Option<v1::Unavailability>,
    volume_drivers: Vec<String>,
    allowed_host_paths: Vec<v1::AllowedHostPath>,
    container_policy: Option<v1::ContainerPolicy>,
    remaining: Resources,
    operations: Vec<Operation>,
    tasks: Vec<v1::TaskInfo>,
    /// The port after which [`take`](Self::take) continues.
    pub(crate) last_port: Option<u16>,
}

impl OfferPool {
    /// Starts with all valid resources of the offer.
    pub fn new(offer: &v1::Offer) -> Self {
        let role = offer.allocation_info.as_ref().and_then(|info| info.role.as_deref());
        OfferPool {
            id: OfferId::from(&offer.id),
            agent: Arc::new(AgentProfile::of(offer)),
            role: role.unwrap_or(UNRESERVED_ROLE).to_owned(),
            unavailability: offer.unavailability,
            volume_drivers: offer.volume_drivers.clone(),
            allowed_host_paths: offer.allowed_host_paths.clone(),
            container_policy: offer.container_policy.clone(),
            remaining: offer.resources.iter().flat_map(Resource::from_proto).collect(),
            operations: Vec::new(),
            tasks: Vec::new(),
            last_port: None,
        }
    }

    pub fn id(&self) -> &OfferId {
        &self.id
    }

    pub fn agent(&self) -> &Arc<AgentProfile> {
        &self.agent
    }

    /// Returns a mismatch unless the offer's role may use this driver of external volumes on the
    /// agent.
    pub fn check_volume_driver(&self, driver: &str) -> Option<Mismatch> {
        let is_offered = self.volume_drivers.iter().any(|offered| offered == driver);
        (!is_offered).then(|| Mismatch::VolumeDriver(driver.to_owned()))
    }

    /// Returns a mismatch if the agent does not allow this mount.
    pub fn check_host_path(&self, path: &str, read_only: bool) -> Option<Mismatch> {
        let is_allowed = allows_host_path(&self.allowed_host_paths, path, read_only);
        (!is_allowed).then(|| Mismatch::HostPath(path.to_owned()))
    }

    /// Returns a mismatch if the agent would refuse a container with this need.
    pub fn check_container(&self, need: ContainerNeed) -> Option<Mismatch> {
        need.check(self.container_policy.as_ref()?).map(Mismatch::Container)
    }

    /// Returns the role that the offer was made to.
    pub fn role(&self) -> &str {
        &self.role
    }

    /// Returns the resources that no instance has taken.
    pub fn remaining(&self) -> &Resources {
        &self.remaining
    }

    /// Returns a mismatch if the agent's maintenance window is open, or opens within `lead`.
    pub fn check_maintenance(&self, now: Now, lead: Duration) -> Option<Mismatch> {
        let window = self.unavailability?;
        let start = window.start.nanoseconds;
        let end = window.duration.map_or(i64::MAX, |time| start.saturating_add(time.nanoseconds));
        (now.advanced(lead).unix_ns >= start && now.unix_ns < end).then_some(Mismatch::Maintenance)
    }

    /// Takes the scalars and ports of `demand`, and ignores its volumes. Never uses resources that
    /// have an [`Owner`].
    pub fn take(&mut self, demand: &Demand) -> Result<Allocation, Vec<Mismatch>> {
        self.check_role(demand)?;
        let usable = self.remaining.iter().filter(|resource| is_free_for(demand, resource));
        let allocation = Selection::new(usable).after_port(self.last_port).finish(demand)?;
        if let Some(index) = demand.ports.iter().rposition(|port| *port == PortDemand::Any) {
            self.last_port = allocation.ports.get(index).copied();
        }
        self.remaining = self.remaining.without(&allocation.resources);
        Ok(allocation)
    }

    /// Takes as much of the scalars and fixed ports of `demand` as the offer has, whatever the
    /// offer's role. [`put_back`](Self::put_back) undoes this.
    pub fn set_aside(&mut self, demand: &Demand) -> Resources {
        let free = self.remaining.filter(|resource| is_free_for(demand, resource));
        let nothing =
            Demand { role: self.role.clone(), accepted: demand.accepted, ..Demand::default() };

        let mut parts = vec![
            Demand { cpus: demand.cpus.min(free.cpus()), ..nothing.clone() },
            Demand { mem_mb: demand.mem_mb.min(free.mem_mb()), ..nothing.clone() },
            Demand { disk_mb: demand.disk_mb.min(free.disk_mb()), ..nothing.clone() },
            Demand { gpus: demand.gpus.min(free.gpus()), ..nothing.clone() },
        ];
        for port in demand.ports.iter().filter(|port| **port != PortDemand::Any) {
            parts.push(Demand { ports: vec![*port], ..nothing.clone() });
        }
        parts.iter().flat_map(|part| self.take(part)).map(|taken| taken.resources).sum()
    }

    /// Makes a result of [`set_aside`](Self::set_aside) available again.
    pub fn put_back(&mut self, resources: Resources) {
        self.remaining += resources;
    }

    /// Takes the reservation and the volumes of `owner`, and free resources if the reservation is
    /// too small. Never creates a volume, so an instance cannot start without its data.
    pub fn take_reserved(
        &mut self,
        demand: &Demand,
        owner: &Owner,
    ) -> Result<Allocation, Vec<Mismatch>> {
        self.check_role(demand)?;
        let volumes: Option<Resources> =
            demand.volumes.iter().map(|volume| self.volume(volume, owner)).collect();
        let volumes = volumes.ok_or_else(|| vec![Mismatch::Reservation])?;

        let usable = self
            .remaining
            .iter()
            .filter(|resource| owner.owns(resource) || is_free_for(demand, resource));
        let mut allocation = Selection::new(usable).finish(demand)?;
        allocation.resources += volumes;
        allocation.volumes.extend(demand.volumes.iter().map(|volume| owner.persistence_id(volume)));
        self.remaining = self.remaining.without(&allocation.resources);
        Ok(allocation)
    }

    /// Returns the instances of `framework` that own some of the remaining resources.
    pub fn owners(&self, framework: &FrameworkId) -> BTreeSet<String> {
        let owners = self.remaining.iter().filter_map(owner_of);
        owners.filter(|(id, _)| framework == id).map(|(_, instance)| instance.to_owned()).collect()
    }

    /// Adds a task whose resources were taken from this pool.
    pub fn launch(&mut self, task: v1::TaskInfo) {
        self.tasks.push(task);
    }

    /// Adds a task group whose resources were taken from this pool.
    pub fn launch_group(&mut self, group: operation::LaunchGroup) {
        self.operations.push(Operation {
            r#type: Some(operation::Type::LaunchGroup as i32),
            launch_group: Some(Box::new(group)),
            ..Operation::default()
        });
    }

    /// Returns the number of queued operations, without the launch of the tasks.
    pub fn operation_count(&self) -> usize {
        self.operations.len()
    }

    /// Returns the operations for the ACCEPT call. Decline the offer if the list is empty.
    pub fn into_operations(mut self) -> Vec<Operation> {
        if !self.tasks.is_empty() {
            self.operations.push(Operation {
                r#type: Some(operation::Type::Launch as i32),
                launch: Some(operation::Launch { task_infos: self.tasks }),
                ..Operation::default()
            });
        }
        self.operations
    }

    /// Chooses the resources for a reservation of `demand`, beginning with those that `owner`
    /// already has. Returns the scalars and ports, and the disk space for each volume. Changes
    /// nothing.
    pub fn select_reservable(
        &self,
        demand: &Demand,
        owner: &Owner,
    ) -> Result<(Resources, Vec<Resource>), Vec<Mismatch>> {
        self.check_role(demand)?;

        // A second reservation for the same role cannot be stacked on the first.
        let can_reserve = |resource: &Resource| {
            is_free_for(demand, resource) && resource.reservation_role() != Some(self.role())
        };
        let usable =
            self.remaining.iter().filter(|resource| owner.owns(resource) || can_reserve(resource));
        let mut selection = Selection::new(usable);

        let mut spaces = Vec::new();
        for volume in &demand.volumes {
            if let Some(space) = selection.take_disk(volume) {
                spaces.push(space);
            }
        }
        Ok((selection.finish(demand)?.resources, spaces))
    }

    /// Fails unless the offer was made to the role of `demand`.
    pub fn check_role(&self, demand: &Demand) -> Result<(), Vec<Mismatch>> {
        if demand.role == self.role {
            return Ok(());
        }
        Err(vec![Mismatch::Role { needed: demand.role.clone(), offered: self.role.clone() }])
    }

    /// Returns an existing volume, with the mount settings for the task.
    pub fn volume(&self, volume: &VolumeDemand, owner: &Owner) -> Option<Resource> {
        let id = owner.persistence_id(volume);
        let mut owned = self.remaining.iter().filter(|resource| owner.owns(resource));
        let existing = owned.find(|resource| resource.persistence_id() == Some(id.as_str()))?;
        let mode = if volume.read_only { Mode::Ro } else { Mode::Rw };
        Some(owner.volume(existing.clone(), volume, mode))
    }

    /// Queues an operation unless it is empty, and converts the remaining resources as the master
    /// will. Only a later offer can use a volume that grows.
    pub fn apply(&mut self, operation: &ResourceOperation) {
        let consumed = operation.consumed();
        if consumed.is_empty() {
            return;
        }

        self.remaining = self.remaining.without(&consumed);
        if !matches!(operation, ResourceOperation::Grow { .. }) {
            self.remaining += operation.converted();
        }
        self.operations.push(operation.to_proto());
    }
}

fn is_free_for(demand: &Demand, resource: &Resource) -> bool {
    owner_of(resource).is_none() && demand.accepted.includes(resource)
}
