//! Picks scalars, ports and disks from a list of resources.

use mezzo_types::{Ranges, Resource, ResourceName, Resources, Scalar, Value};

use crate::owner::owner_of;
use crate::port_rotation::next_port;
use crate::{Allocation, Demand, DiskType, Mismatch, PortDemand, VolumeDemand};

/// One attempt to satisfy a demand. It continues after a mismatch, to report all mismatches.
pub(crate) struct Selection {
    /// The usable resources: the instance's own reservation first, then other reserved resources,
    /// then the rest.
    candidates: Vec<Resource>,
    taken: Resources,
    mismatches: Vec<Mismatch>,
    last_port: Option<u16>,
}

impl Selection {
    pub(crate) fn new<'r>(usable: impl Iterator<Item = &'r Resource>) -> Self {
        let mut candidates: Vec<_> = usable.cloned().collect();
        candidates.sort_by_key(|resource| {
            (owner_of(resource).is_none(), resource.reservations.is_empty())
        });
        Selection { candidates, taken: Resources::new(), mismatches: Vec::new(), last_port: None }
    }

    /// Chooses the ports that follow `last_port`.
    pub(crate) fn after_port(self, last_port: Option<u16>) -> Self {
        Selection { last_port, ..self }
    }

    /// Takes the space for a new volume from the smallest disk that fits. The space is not part of
    /// the allocation.
    pub(crate) fn take_disk(&mut self, volume: &VolumeDemand) -> Option<Resource> {
        let is_whole = volume.disk == DiskType::Mount;
        let max_mb = if is_whole { volume.max_size_mb.unwrap_or(Scalar::MAX) } else { Scalar::MAX };
        let suits = |disk: &Resource| volume.suits(disk) && amount(disk) <= max_mb;

        let fitting =
            self.candidates.iter_mut().filter(|disk| suits(disk) && amount(disk) >= volume.size_mb);
        if let Some(disk) = fitting.min_by_key(|disk| (owner_of(disk).is_none(), amount(disk))) {
            let size_mb = if is_whole { amount(disk) } else { volume.size_mb };
            return Some(split_off(disk, size_mb));
        }

        let sizes = self.candidates.iter().filter(|disk| suits(disk)).map(amount);
        self.mismatches.push(Mismatch::Volume {
            container_path: volume.container_path.clone(),
            needed_mb: volume.size_mb,
            offered_mb: sizes.max().unwrap_or_default(),
        });
        None
    }

    /// Takes the scalars and ports of `demand`.
    pub(crate) fn finish(mut self, demand: &Demand) -> Result<Allocation, Vec<Mismatch>> {
        // A sandbox cannot be on a volume or on another disk.
        self.candidates
            .retain(|resource| resource.disk.is_none() && resource.provider_id.is_none());

        self.take_scalar(ResourceName::CPUS, demand.cpus);
        self.take_scalar(ResourceName::MEM, demand.mem_mb);
        self.take_scalar(ResourceName::DISK, demand.disk_mb);
        self.take_scalar(ResourceName::GPUS, demand.gpus);
        for (name, amount) in &demand.custom {
            self.take_scalar(name.clone(), *amount);
        }
        let ports = self.take_ports(&demand.ports);

        if !self.mismatches.is_empty() {
            return Err(self.mismatches);
        }
        Ok(Allocation { resources: self.taken, ports, volumes: Vec::new() })
    }

    fn take_scalar(&mut self, name: ResourceName, needed: Scalar) {
        let mut missing = needed;
        for resource in self.candidates.iter_mut().filter(|resource| resource.name == name) {
            let part = missing.min(amount(resource));
            self.taken.insert(split_off(resource, part));
            missing = missing.saturating_sub(part);
        }

        if !missing.is_zero() {
            self.mismatches.push(Mismatch::Scalar {
                name,
                needed,
                offered: needed.saturating_sub(missing),
            });
        }
    }

    fn take_ports(&mut self, demands: &[PortDemand]) -> Vec<u16> {
        // Take the fixed ports first, so that `Any` cannot get their numbers.
        for demand in demands {
            if let PortDemand::Fixed(port) = *demand
                && self.take_port(|free| free.contains_value(port.into()).then_some(port)).is_none()
            {
                self.mismatches.push(Mismatch::Port(port));
            }
        }

        let last_port = self.last_port;
        let mut ports = Vec::new();
        for demand in demands {
            match demand {
                PortDemand::Fixed(port) => ports.push(*port),
                PortDemand::Any => ports.extend(self.take_port(|free| next_port(free, last_port))),
            }
        }

        if ports.len() < demands.len() {
            let needed = demands.len() as u64;
            let offered = self.taken.ports().count();
            self.mismatches.push(Mismatch::Ports { needed, offered });
        }
        ports
    }

    fn take_port(&mut self, choose: impl Fn(&Ranges) -> Option<u16>) -> Option<u16> {
        let mut resources =
            self.candidates.iter_mut().filter(|resource| resource.name == ResourceName::PORTS);
        resources.find_map(|resource| {
            let Value::Ranges(free) = &mut resource.value else { return None };
            let port = choose(free)?;
            let range = Ranges::single(port.into());
            free.subtract(&range);
            self.taken.insert(Resource { value: Value::Ranges(range), ..resource.clone() });
            Some(port)
        })
    }
}

pub(crate) fn amount(resource: &Resource) -> Scalar {
    match resource.value {
        Value::Scalar(amount) => amount,
        Value::Ranges(_) | Value::Set(_) => Scalar::ZERO,
    }
}

fn split_off(resource: &mut Resource, part: Scalar) -> Resource {
    resource.value = Value::Scalar(amount(resource).saturating_sub(part));
    Resource { value: Value::Scalar(part), ..resource.clone() }
}
