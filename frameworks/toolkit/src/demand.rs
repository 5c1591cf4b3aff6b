//! The resources that an instance needs, and the resources that it gets.

use std::collections::BTreeMap;

use mezzo_types::{DiskKind, Resource, ResourceName, Resources, Scalar};

use crate::Constraint;

/// The needs of one instance.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Demand {
    /// The role whose offers the instance may use.
    pub role: String,
    pub accepted: AcceptedResources,
    pub cpus: Scalar,
    pub mem_mb: Scalar,
    /// Space for the sandbox, without the volumes.
    pub disk_mb: Scalar,
    pub gpus: Scalar,
    /// Other scalar resources, such as those of a plugin.
    pub custom: Vec<(ResourceName, Scalar)>,
    /// Ports on the host.
    pub ports: Vec<PortDemand>,
    pub volumes: Vec<VolumeDemand>,
}

/// The resources of an offer that an instance may use; Marathon's `acceptedResourceRoles`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcceptedResources {
    /// Reserved resources first, then unreserved resources.
    #[default]
    Any,
    Unreserved,
    Reserved,
    /// Revocable CPUs and memory, and any other resources.
    Revocable,
}

/// A port on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortDemand {
    /// The lowest free port from 31000 upward, or else the highest free port below 31000.
    /// A [`PortRotation`](crate::PortRotation) moves the starting point.
    Any,
    Fixed(u16),
}

/// A persistent volume on the instance's agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VolumeDemand {
    /// Name of the volume's directory in the sandbox.
    pub container_path: String,
    pub read_only: bool,
    pub size_mb: Scalar,
    /// Size of the largest acceptable [`DiskType::Mount`] disk.
    pub max_size_mb: Option<Scalar>,
    pub disk: DiskType,
    /// The storage profile that the disk must have.
    pub profile: Option<String>,
    /// Constraints on the field `path`, the disk's directory on the agent.
    pub constraints: Vec<Constraint>,
}

/// The kind of disk that holds a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskType {
    /// The file system of the agent's data directory.
    #[default]
    Root,
    /// Another directory, which several volumes can share.
    Path,
    /// A file system that one volume takes entirely.
    Mount,
}

/// The part of an offer that satisfies a [`Demand`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocation {
    /// The resources for the `TaskInfo`, including the volumes.
    pub resources: Resources,
    /// Port numbers, in the order of [`Demand::ports`].
    pub ports: Vec<u16>,
    /// Persistence ids, in the order of [`Demand::volumes`].
    pub volumes: Vec<String>,
}

impl AcceptedResources {
    pub(crate) fn includes(self, resource: &Resource) -> bool {
        let is_borrowed = self == Self::Revocable
            && [ResourceName::CPUS, ResourceName::MEM].contains(&resource.name);
        if resource.revocable != is_borrowed {
            return false;
        }
        match self {
            Self::Any | Self::Revocable => true,
            Self::Unreserved => resource.reservations.is_empty(),
            Self::Reserved => !resource.reservations.is_empty(),
        }
    }
}

impl VolumeDemand {
    /// Returns whether `resource` is free disk space of the right kind, regardless of its size.
    pub(crate) fn suits(&self, resource: &Resource) -> bool {
        let source = resource.disk.as_ref().and_then(|disk| disk.source.as_ref());
        let path = source.and_then(|source| source.root.as_deref());
        let kind = match self.disk {
            DiskType::Root => None,
            DiskType::Path => Some(DiskKind::Path),
            DiskType::Mount => Some(DiskKind::Mount),
        };
        resource.name == ResourceName::DISK
            && resource.persistence_id().is_none()
            && source.map(|source| source.kind) == kind
            && source.and_then(|source| source.profile.as_deref()) == self.profile.as_deref()
            && self.constraints.iter().all(|rule| rule.allows(path, &BTreeMap::new(), 1))
    }
}
