//! The additional resources that an instance with a reservation needs for a larger size.

use std::collections::BTreeSet;

use mezzo_types::{FrameworkId, Resource, Scalar};
use serde::{Deserialize, Serialize};

use crate::owner::owner_of;
use crate::selection::amount;
use crate::{Constraint, Demand, DiskType, PortDemand, VolumeDemand};

/// An existing volume of an [`Owner`](crate::Owner). Store it with the instance, because no offer
/// contains the volume while a task uses it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OwnedVolume {
    /// The `container_path` of the volume's demand.
    pub name: String,
    pub size_mb: f64,
    /// Directory of the disk on the agent; `None` for the agent's default disk.
    pub root: Option<String>,
}

impl OwnedVolume {
    /// Returns the owner's instance id and the volume, if `resource` is a volume of an instance of
    /// `framework`.
    pub fn of<'a>(resource: &'a Resource, framework: &FrameworkId) -> Option<(&'a str, Self)> {
        let (_, instance) = owner_of(resource).filter(|(id, _)| framework == id)?;
        let name = resource.persistence_id()?.strip_prefix(instance)?.strip_prefix('#')?;
        let source = resource.disk.as_ref()?.source.as_ref();
        let root = source.and_then(|source| source.root.as_deref()).map(str::to_owned);
        let size_mb = amount(resource).to_f64();
        Some((instance, OwnedVolume { name: name.to_owned(), size_mb, root }))
    }

    /// Returns the id of this volume, whose owner is `instance`.
    pub fn persistence_id(&self, instance: &str) -> String {
        format!("{instance}#{}", self.name)
    }
}

impl Demand {
    /// Returns the part of this demand that a running task does not hold. The task was launched for
    /// the demand `held`, and has `ports` and `volumes`. The volumes of the result have the size of
    /// their growth.
    pub fn beyond(&self, held: &Demand, ports: &[u16], volumes: &[OwnedVolume]) -> Demand {
        let mut custom = self.custom.clone();
        for (name, needed) in &mut custom {
            if let Some((_, held)) = held.custom.iter().find(|(other, _)| other == name) {
                *needed = needed.saturating_sub(*held);
            }
        }
        custom.retain(|(_, needed)| !needed.is_zero());

        let growths = self.volumes.iter().filter_map(|demand| {
            demand.growth(volumes.iter().find(|volume| volume.name == demand.container_path)?)
        });
        Demand {
            role: self.role.clone(),
            accepted: self.accepted,
            cpus: self.cpus.saturating_sub(held.cpus),
            mem_mb: self.mem_mb.saturating_sub(held.mem_mb),
            disk_mb: self.disk_mb.saturating_sub(held.disk_mb),
            gpus: self.gpus.saturating_sub(held.gpus),
            custom,
            ports: missing_ports(&self.ports, ports),
            volumes: growths.collect(),
        }
    }

    /// Returns whether the demand asks for no resources.
    pub fn is_empty(&self) -> bool {
        [self.cpus, self.mem_mb, self.disk_mb, self.gpus].into_iter().all(Scalar::is_zero)
            && self.custom.is_empty()
            && self.ports.is_empty()
            && self.volumes.is_empty()
    }
}

impl VolumeDemand {
    /// Returns the space that `volume` lacks, on the same disk. A volume on a [`DiskType::Mount`]
    /// disk cannot grow.
    pub fn growth(&self, volume: &OwnedVolume) -> Option<VolumeDemand> {
        let size_mb = self.size_mb.saturating_sub(Scalar::from_f64(volume.size_mb).ok()?);
        if size_mb.is_zero() || self.disk == DiskType::Mount {
            return None;
        }
        let mut growth = VolumeDemand { size_mb, ..self.clone() };
        if let Some(root) = &volume.root {
            growth.constraints = Vec::from_iter(Constraint::new("path", "CLUSTER", Some(root)));
        }
        Some(growth)
    }
}

fn missing_ports(demands: &[PortDemand], held: &[u16]) -> Vec<PortDemand> {
    let mut unused = BTreeSet::from_iter(held);
    let mut missing = demands.to_vec();
    // The fixed ports come first, so that `Any` cannot get their numbers.
    missing.retain(|demand| !matches!(demand, PortDemand::Fixed(port) if unused.remove(port)));
    missing.retain(|demand| *demand != PortDemand::Any || unused.pop_first().is_none());
    missing
}
