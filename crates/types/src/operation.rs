//! Operations that convert resources.
//!
//! | Operation | Consumes | Produces |
//! |---|---|---|
//! | RESERVE | the resources without their topmost reservation, or `source` | the resources |
//! | UNRESERVE | the resources | the resources without their topmost reservation |
//! | CREATE | disk | a persistent volume of that size |
//! | DESTROY | a persistent volume | the underlying disk |
//! | GROW_VOLUME | a volume and disk | a larger volume |
//! | SHRINK_VOLUME | a volume | a smaller volume and disk |
//!
//! Every operation conserves quantities. The rules come from Mesos (`src/master/validation.cpp`,
//! `src/common/resources_utils.cpp`). This module checks the rules that need no context; the master
//! checks those that depend on the caller or the agent.

mod container_path;
mod fault;
mod read;
#[cfg(test)]
mod tests;

use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation as wire;
use mezzo_proto::v1::offer::operation::Type;

pub use self::container_path::{ContainerPathError, validate_container_path};
pub use self::fault::{ConversionError, OperationFault};
use crate::resource::{DiskInfo, ReservationKind, Reservations, Resource};
use crate::resources::Resources;
use crate::scalar::Scalar;
use crate::value::Value;

/// A resource operation that has passed all context-free validation.
#[derive(Clone, Debug, PartialEq)]
pub enum ResourceOperation {
    /// Converts `source` into `resources`. By default, `source` is `resources` without the topmost
    /// reservation.
    Reserve {
        source: Resources,
        resources: Resources,
    },
    Unreserve {
        resources: Resources,
    },
    Create {
        volumes: Resources,
    },
    Destroy {
        volumes: Resources,
    },
    Grow {
        volume: Resource,
        addition: Resource,
    },
    Shrink {
        volume: Resource,
        subtract: Scalar,
    },
}

/// One step of an operation: replaces `consumed` with `converted`.
#[derive(Clone, Debug, PartialEq)]
pub struct Conversion {
    pub consumed: Resources,
    pub converted: Resources,
    /// If true, the step requires that no other copy of `consumed` exists. Each user of a shared
    /// volume holds a copy, and the volume cannot be destroyed while it is in use.
    pub last_copy: bool,
}

impl Conversion {
    fn new(consumed: Resources, converted: Resources) -> Self {
        Conversion { consumed, converted, last_copy: false }
    }

    /// Returns the inverse conversion.
    pub fn reversed(&self) -> Conversion {
        Conversion::new(self.converted.clone(), self.consumed.clone())
    }

    /// Returns the conversion without allocation roles.
    pub fn unallocated(&self) -> Conversion {
        Conversion {
            consumed: self.consumed.unallocated(),
            converted: self.converted.unallocated(),
            last_copy: self.last_copy,
        }
    }
}

impl ResourceOperation {
    /// Parses and validates an operation. Resources may use the `reservations` list or the older
    /// `role` field.
    ///
    /// # Errors
    /// Returns the first violated rule. Also fails for `LAUNCH` and `LAUNCH_GROUP`, which change no
    /// reservation or volume.
    pub fn from_proto(operation: &v1::offer::Operation) -> Result<Self, OperationFault> {
        read::read(operation)
    }

    /// Returns the conversions that make up the operation, in order; see [`Resources::convert`].
    pub fn conversions(&self) -> Vec<Conversion> {
        match self {
            Self::Reserve { source, resources } => {
                vec![Conversion::new(source.clone(), resources.clone())]
            }
            Self::Unreserve { resources } => {
                convert_each(resources, |resource| resource.pop_reservation())
            }
            Self::Create { volumes } => volumes
                .iter()
                .map(|volume| Conversion::new(without_volume(volume).into(), volume.clone().into()))
                .collect(),
            Self::Destroy { volumes } => volumes
                .iter()
                .map(|volume| Conversion {
                    consumed: volume.clone().into(),
                    converted: without_volume(volume).into(),
                    last_copy: true,
                })
                .collect(),
            Self::Grow { volume, addition } => {
                let mut consumed = Resources::from(volume.clone());
                consumed.insert(addition.clone());
                let grown = with_size(volume, size(volume).saturating_add(size(addition)));
                vec![Conversion::new(consumed, grown.into())]
            }
            Self::Shrink { volume, subtract } => {
                let shrunk = with_size(volume, size(volume).saturating_sub(*subtract));
                let mut converted = Resources::from(shrunk);
                converted.insert(with_size(&without_volume(volume), *subtract));
                vec![Conversion::new(volume.clone().into(), converted)]
            }
        }
    }

    /// Returns all resources that the operation consumes.
    pub fn consumed(&self) -> Resources {
        self.conversions().into_iter().map(|step| step.consumed).sum()
    }

    /// Returns all resources that the operation produces.
    pub fn converted(&self) -> Resources {
        self.conversions().into_iter().map(|step| step.converted).sum()
    }

    /// Returns the resources or volumes that the operation creates or acts on.
    pub fn subject(&self) -> Resources {
        match self {
            Self::Reserve { resources, .. } | Self::Unreserve { resources } => resources.clone(),
            Self::Create { volumes } | Self::Destroy { volumes } => volumes.clone(),
            Self::Grow { volume, .. } | Self::Shrink { volume, .. } => volume.clone().into(),
        }
    }

    /// Applies `change` to each resource, for example to set or clear the allocation role.
    pub fn map(&self, change: impl FnMut(&mut Resource) + Clone) -> ResourceOperation {
        let map_all = |resources: &Resources| resources.map(change.clone());
        let map_one = |resource: &Resource| {
            let mut resource = resource.clone();
            change.clone()(&mut resource);
            resource
        };

        match self {
            Self::Reserve { source, resources } => {
                Self::Reserve { source: map_all(source), resources: map_all(resources) }
            }
            Self::Unreserve { resources } => Self::Unreserve { resources: map_all(resources) },
            Self::Create { volumes } => Self::Create { volumes: map_all(volumes) },
            Self::Destroy { volumes } => Self::Destroy { volumes: map_all(volumes) },
            Self::Grow { volume, addition } => {
                Self::Grow { volume: map_one(volume), addition: map_one(addition) }
            }
            Self::Shrink { volume, subtract } => {
                Self::Shrink { volume: map_one(volume), subtract: *subtract }
            }
        }
    }

    /// Returns the operation with each existing volume's creator and mount settings copied from
    /// `total`, the agent's resources. A request could give false values for these fields, because
    /// volume comparisons ignore them.
    pub fn with_volumes_of(&self, total: &Resources) -> ResourceOperation {
        if !matches!(self, Self::Destroy { .. } | Self::Grow { .. } | Self::Shrink { .. }) {
            return self.clone();
        }
        self.map(|resource| {
            let unallocated = Resource { allocation_role: None, ..resource.clone() };
            if let Some(existing) = total.iter().find(|existing| existing.is_alike(&unallocated)) {
                resource.disk.clone_from(&existing.disk);
            }
        })
    }

    pub fn unallocated(&self) -> ResourceOperation {
        self.map(|resource| resource.allocation_role = None)
    }

    /// Converts to a message in the newer reservation format. Leaves `id` unset.
    pub fn to_proto(&self) -> v1::offer::Operation {
        let mut message =
            v1::offer::Operation { r#type: Some(self.kind() as i32), ..Default::default() };
        match self {
            Self::Reserve { source, resources } => {
                let implied = *source == resources.pop_reservation();
                message.reserve = Some(wire::Reserve {
                    source: if implied { Vec::new() } else { source.to_proto() },
                    resources: resources.to_proto(),
                });
            }
            Self::Unreserve { resources } => {
                message.unreserve = Some(wire::Unreserve { resources: resources.to_proto() });
            }
            Self::Create { volumes } => {
                message.create = Some(wire::Create { volumes: volumes.to_proto() });
            }
            Self::Destroy { volumes } => {
                message.destroy = Some(wire::Destroy { volumes: volumes.to_proto() });
            }
            Self::Grow { volume, addition } => {
                message.grow_volume = Some(Box::new(wire::GrowVolume {
                    volume: volume.to_proto(),
                    addition: addition.to_proto(),
                }));
            }
            Self::Shrink { volume, subtract } => {
                message.shrink_volume = Some(Box::new(wire::ShrinkVolume {
                    volume: volume.to_proto(),
                    subtract: v1::value::Scalar { value: subtract.to_f64() },
                }));
            }
        }
        message
    }

    pub fn kind(&self) -> Type {
        match self {
            Self::Reserve { .. } => Type::Reserve,
            Self::Unreserve { .. } => Type::Unreserve,
            Self::Create { .. } => Type::Create,
            Self::Destroy { .. } => Type::Destroy,
            Self::Grow { .. } => Type::GrowVolume,
            Self::Shrink { .. } => Type::ShrinkVolume,
        }
    }
}

impl Resources {
    /// Applies the steps in order and returns the result.
    ///
    /// # Errors
    /// A step consumes resources that are missing, or a shared volume that is still in use.
    pub fn convert(&self, steps: &[Conversion]) -> Result<Resources, ConversionError> {
        let mut left = self.clone();
        for step in steps {
            let Some(rest) = left.checked_sub(&step.consumed) else {
                let wanted = step.consumed.clone();
                // In the error, list only the available resources that match a wanted resource in
                // all but amount. Listing all resources would reveal the reservations of other
                // roles.
                let left = left.filter(|left| wanted.iter().any(|wanted| wanted.is_alike(left)));
                return Err(ConversionError::Missing { wanted, left });
            };
            if step.last_copy && rest.contains(&step.consumed) {
                return Err(ConversionError::OtherCopies { volume: step.consumed.clone() });
            }

            left = rest;
            left += &step.converted;
        }
        Ok(left)
    }
}

impl Resource {
    /// Returns whether this is a dynamic reservation or a persistent volume, which the agent's
    /// configuration cannot express. Mesos calls this `needCheckpointing`.
    pub fn is_made_by_operation(&self) -> bool {
        let dynamic = self.reservations.iter().any(|level| level.kind == ReservationKind::Dynamic);
        dynamic || self.persistence_id().is_some()
    }

    /// Returns the conversion from this resource's original form to its current form. The original
    /// form is the resource as the agent's configuration declares it: without dynamic reservations
    /// and without a volume.
    pub fn conversion_from_configured(&self) -> Conversion {
        let mut configured = without_volume(self);
        let static_levels = self.reservations.iter().take(1);
        let static_levels =
            static_levels.filter(|level| level.kind == ReservationKind::Static).cloned();
        configured.reservations = Reservations::from(Vec::from_iter(static_levels));
        Conversion::new(configured.into(), self.clone().into())
    }
}

fn convert_each(
    resources: &Resources,
    change: impl Fn(&Resources) -> Resources,
) -> Vec<Conversion> {
    let step = |resource: &Resource| {
        let consumed = Resources::from(resource.clone());
        let converted = change(&consumed);
        Conversion::new(consumed, converted)
    };
    resources.iter().map(step).collect()
}

/// Returns the disk resource underlying a volume.
pub(crate) fn without_volume(volume: &Resource) -> Resource {
    let mut disk = volume.clone();
    let source = volume.disk.as_ref().and_then(|disk| disk.source.clone());
    disk.disk = source
        .map(|source| DiskInfo { persistence: None, volume: None, source: Some(source) }.into());
    disk.shared = false;
    disk
}

fn size(disk: &Resource) -> Scalar {
    match &disk.value {
        Value::Scalar(scalar) => *scalar,
        Value::Ranges(_) | Value::Set(_) => Scalar::ZERO,
    }
}

fn with_size(disk: &Resource, size: Scalar) -> Resource {
    let mut disk = disk.clone();
    disk.value = Value::Scalar(size);
    disk
}
