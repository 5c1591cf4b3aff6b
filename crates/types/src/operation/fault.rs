//! Errors of resource operations.

use super::ContainerPathError;
use crate::message::ResourceError;
use crate::resources::{RESOURCES_MAX, Resources};
use crate::scalar::Scalar;

/// The reason why an operation is invalid. Field names are relative to the operation.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum OperationFault {
    #[error("the operation's type is missing or unknown")]
    NoType,
    #[error(
        "the operation's type is {0}; expected an operation on reservations or volumes, such as \
         RESERVE or CREATE"
    )]
    NotResourceOperation(&'static str),
    #[error("the operation's type is {kind} but it has no '{field}'")]
    NoBody { kind: &'static str, field: &'static str },
    #[error("'{field}' is invalid: {error}")]
    Resource { field: &'static str, error: ResourceError },
    #[error("'{0}' is empty: specify at least one resource")]
    Empty(&'static str),
    #[error(
        "'{field}' names {count} resources: it may name at most {RESOURCES_MAX}; use several operations"
    )]
    TooMany { field: &'static str, count: usize },
    #[error("'{0}' has resources of several resource providers: use one operation for each")]
    SeveralProviders(&'static str),
    #[error(
        "'{field}' contains {resource} from the resource provider '{provider}': Mezzo does not support resource providers"
    )]
    UnsupportedProvider { field: &'static str, resource: String, provider: String },
    #[error(
        "{kind} needs a resource provider, which this version of Mezzo does not support: \
         create volumes on the agent's own disk with RESERVE and CREATE"
    )]
    NeedsProvider { kind: &'static str },
    #[error("'{field}' has {resource}, whose last reservation must have the type DYNAMIC")]
    NotDynamic { field: &'static str, resource: String },
    #[error(
        "the resources {first} and {other} in '{field}' have different reservations; if \
         'reserve.source' is set, all resources in '{field}' must have the same reservations"
    )]
    MixedReservations { field: &'static str, first: String, other: String },
    #[error(
        "'reserve.source' and 'reserve.resources' may differ only in their reservations, but \
         {source_resources} does not match {target_resources}"
    )]
    DifferentAmounts { source_resources: String, target_resources: String },
    #[error(
        "'reserve.source' and 'reserve.resources' differ in their static reservation: only the \
         agent's --resources can add or remove a static reservation"
    )]
    ChangesStaticReservation,
    #[error(
        "'unreserve.resources' has the persistent volume {0}: destroy the volume first, which deletes its data, then unreserve its disk"
    )]
    UnreservesVolume(String),
    #[error(
        "'reserve.resources' has the persistent volume {0}: reserve the disk before creating \
         the volume"
    )]
    ReservesVolume(String),
    #[error(
        "'{field}' has {resource}, which is not a persistent volume: it has no 'disk.persistence'"
    )]
    NoVolume { field: &'static str, resource: String },
    #[error(
        "'{field}' has {resource} without 'disk.volume': set 'disk.volume' to specify the \
         volume's path in the sandbox"
    )]
    NoMount { field: &'static str, resource: String },
    #[error("'{field}' has {resource} with 'disk.volume.mode' RO: the mode must be RW")]
    ReadOnly { field: &'static str, resource: String },
    #[error(
        "'{field}' has {resource} with 'disk.volume.host_path': leave it unset; the agent \
         chooses the path"
    )]
    HostPath { field: &'static str, resource: String },
    #[error(
        "'{field}' has {resource} with 'disk.volume.source' or 'disk.volume.image': leave both unset"
    )]
    MountSource { field: &'static str, resource: String },
    #[error(
        "'{field}' has {resource} whose 'disk.volume.container_path' is '{path}', which {rule}"
    )]
    ContainerPath { field: &'static str, resource: String, path: String, rule: ContainerPathError },
    #[error(
        "'{field}' has {resource} on a {kind} disk: a volume needs the agent's default disk, a \
         PATH disk or a MOUNT disk"
    )]
    DiskKind { field: &'static str, resource: String, kind: &'static str },
    #[error(
        "'{field}' has {resource} whose 'disk' has neither 'persistence' nor 'source': set one of \
         them, or omit 'disk'"
    )]
    EmptyDisk { field: &'static str, resource: String },
    #[error(
        "'{field}' has {resource} with 'disk.volume' but without 'disk.persistence': only \
         persistent volumes can be mounted; omit 'disk.volume'"
    )]
    MountWithoutVolume { field: &'static str, resource: String },
    #[error("'{field}' names the persistence id '{id}' twice for role '{role}': it must be unique")]
    RepeatedId { field: &'static str, id: String, role: String },
    #[error("'{0}' is a shared volume, whose size cannot change")]
    Shared(&'static str),
    #[error("'{field}' is {amount}: it must be greater than 0")]
    NotPositive { field: &'static str, amount: f64 },
    #[error(
        "'grow_volume.addition' is {addition}: it must be disk space with the same reservations and source as the \
         volume's disk, {disk}"
    )]
    MismatchedDisk { addition: String, disk: String },
    #[error("'grow_volume.volume' is on a MOUNT disk, which cannot be resized")]
    GrowsMount,
    #[error("'shrink_volume.volume' is on a MOUNT disk, which cannot be resized")]
    ShrinksMount,
    #[error(
        "'shrink_volume.subtract' is {subtract}: it must be less than the volume's size, {size}"
    )]
    ShrinksToNothing { subtract: Scalar, size: Scalar },
}

/// The reason why a conversion cannot be applied.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ConversionError {
    /// Some of the `wanted` resources are not available. `left` lists the available resources that
    /// match a wanted resource in all but amount.
    #[error("the operation needs {wanted}, but only {left} is available")]
    Missing { wanted: Resources, left: Resources },
    #[error(
        "{volume} is in use elsewhere: a shared volume can be destroyed only when no task or other offer holds it"
    )]
    OtherCopies { volume: Resources },
}
