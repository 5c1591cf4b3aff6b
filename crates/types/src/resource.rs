//! A single resource: its name, amount and properties.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use mezzo_proto::v1;

use crate::role::UNRESERVED_ROLE;
use crate::value::Value;

/// The name of a resource. The standard names need no heap allocation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResourceName(Name);

// The variants are in alphabetical order, so that lists of resources print sorted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Name {
    Cpus,
    Disk,
    Gpus,
    Mem,
    Ports,
    Other(Arc<str>),
}

impl ResourceName {
    /// Processors; fractions allowed.
    pub const CPUS: ResourceName = ResourceName(Name::Cpus);
    /// Disk space, MB (2^20 bytes).
    pub const DISK: ResourceName = ResourceName(Name::Disk);
    /// GPUs; whole numbers only.
    pub const GPUS: ResourceName = ResourceName(Name::Gpus);
    /// Memory, MB (2^20 bytes).
    pub const MEM: ResourceName = ResourceName(Name::Mem);
    /// Port numbers.
    pub const PORTS: ResourceName = ResourceName(Name::Ports);

    /// Number of names that have an [ordinal](Self::ordinal).
    pub const ORDINALS: usize = 4;

    /// Returns an array index for a standard scalar (cpus, disk, gpus, mem), or `None` for any
    /// other name.
    pub const fn ordinal(&self) -> Option<usize> {
        match self.0 {
            Name::Cpus => Some(0),
            Name::Disk => Some(1),
            Name::Gpus => Some(2),
            Name::Mem => Some(3),
            Name::Ports | Name::Other(_) => None,
        }
    }

    /// Returns the name of the standard scalar with this [ordinal](Self::ordinal), if any.
    pub const fn from_ordinal(ordinal: usize) -> Option<ResourceName> {
        match ordinal {
            0 => Some(Self::CPUS),
            1 => Some(Self::DISK),
            2 => Some(Self::GPUS),
            3 => Some(Self::MEM),
            _ => None,
        }
    }

    pub fn as_str(&self) -> &str {
        match &self.0 {
            Name::Cpus => "cpus",
            Name::Disk => "disk",
            Name::Gpus => "gpus",
            Name::Mem => "mem",
            Name::Ports => "ports",
            Name::Other(name) => name,
        }
    }
}

impl From<&str> for ResourceName {
    fn from(name: &str) -> Self {
        ResourceName(match name {
            "cpus" => Name::Cpus,
            "disk" => Name::Disk,
            "gpus" => Name::Gpus,
            "mem" => Name::Mem,
            "ports" => Name::Ports,
            other => Name::Other(other.into()),
        })
    }
}

impl From<&ResourceName> for ResourceName {
    fn from(name: &ResourceName) -> Self {
        name.clone()
    }
}

impl AsRef<str> for ResourceName {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl PartialEq<str> for ResourceName {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl PartialEq<&str> for ResourceName {
    fn eq(&self, other: &&str) -> bool {
        self.as_str() == *other
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Key-value pairs that users attach to a resource. They are kept sorted, because their order has
/// no meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(Vec<(String, Option<String>)>);

impl Labels {
    pub fn new(pairs: impl IntoIterator<Item = (String, Option<String>)>) -> Labels {
        let mut pairs: Vec<_> = pairs.into_iter().collect();
        pairs.sort_unstable();
        Labels(pairs)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_deref()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The origin of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReservationKind {
    /// Set in the agent's configuration.
    Static,
    /// Created by a framework or an operator.
    Dynamic,
}

/// One level of the reservation stack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reservation {
    pub role: Arc<str>,
    pub kind: ReservationKind,
    pub principal: Option<Arc<str>>,
    pub labels: Labels,
}

/// The stack of a resource's reservations, from ancestor role to descendant role. Empty for an
/// unreserved resource.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reservations(Option<Arc<[Reservation]>>);

impl Reservations {
    /// The empty stack of an unreserved resource.
    pub const NONE: Reservations = Reservations(None);

    /// Returns a static reservation for `role`, or an empty stack for `*`.
    pub fn static_for(role: &str) -> Reservations {
        if role == UNRESERVED_ROLE {
            return Reservations::NONE;
        }
        Reservations::from(vec![Reservation {
            role: role.into(),
            kind: ReservationKind::Static,
            principal: None,
            labels: Labels::default(),
        }])
    }

    /// Returns the stack with `reservation` added on top.
    pub fn pushed(&self, reservation: Reservation) -> Reservations {
        let mut stack = self.to_vec();
        stack.push(reservation);
        Reservations::from(stack)
    }

    /// Returns the stack without its top level.
    pub fn popped(&self) -> Reservations {
        match self.split_last() {
            Some((_, rest)) => Reservations::from(rest.to_vec()),
            None => Reservations::NONE,
        }
    }
}

impl From<Vec<Reservation>> for Reservations {
    fn from(stack: Vec<Reservation>) -> Self {
        Reservations((!stack.is_empty()).then(|| stack.into()))
    }
}

impl std::ops::Deref for Reservations {
    type Target = [Reservation];

    fn deref(&self) -> &[Reservation] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl fmt::Debug for Reservations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The properties that identify a disk or a volume.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskInfo {
    pub persistence: Option<Persistence>,
    /// Mount settings for tasks. They do not identify the resource, so comparisons ignore them.
    pub volume: Option<v1::Volume>,
    /// The underlying disk. `None` means the file system of the agent's data directory.
    pub source: Option<DiskSource>,
}

/// A persistent volume's id and creator. Resource comparisons ignore the principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persistence {
    pub id: Arc<str>,
    pub principal: Option<Arc<str>>,
}

/// The type of a disk source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskKind {
    /// A directory whose space can be split.
    Path,
    /// A mounted file system that cannot be split.
    Mount,
    /// A block device that cannot be split.
    Block,
    /// Storage that a resource provider can turn into a mount or a block device.
    Raw,
}

/// The disk that a `disk` resource comes from, if that is not the agent's default disk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskSource {
    pub kind: DiskKind,
    pub root: Option<Arc<str>>,
    pub vendor: Option<Arc<str>>,
    pub id: Option<Arc<str>>,
    pub metadata: Labels,
    pub profile: Option<Arc<str>>,
}

impl DiskInfo {
    fn persistence_id(&self) -> Option<&str> {
        self.persistence.as_ref().map(|persistence| &*persistence.id)
    }

    /// Returns whether the resource is indivisible: a persistent volume, or a disk that cannot be
    /// split.
    fn is_indivisible(&self) -> bool {
        self.persistence.is_some()
            || self.source.as_ref().is_some_and(|source| match source.kind {
                DiskKind::Path => false,
                DiskKind::Mount | DiskKind::Block => true,
                DiskKind::Raw => source.id.is_some(),
            })
    }
}

/// An amount of one resource. Two resources are fungible, and can be merged, if they differ only in
/// value and neither is indivisible or shared.
#[derive(Clone, Debug)]
pub struct Resource {
    pub name: ResourceName,
    pub value: Value,
    pub reservations: Reservations,
    /// The role that the resource is offered to or used by; `None` if unallocated.
    pub allocation_role: Option<Arc<str>>,
    pub disk: Option<Arc<DiskInfo>>,
    /// True if the resource may be revoked from its user at any time.
    pub revocable: bool,
    /// True for a persistent volume that several tasks may use at once.
    pub shared: bool,
    /// The resource provider that supplies the resource, or `None` for the agent's own resources.
    pub provider_id: Option<Arc<str>>,
}

impl Resource {
    /// Creates an unreserved, unallocated resource without a provider.
    pub fn new(name: impl Into<ResourceName>, value: Value) -> Resource {
        Resource {
            name: name.into(),
            value,
            reservations: Reservations::NONE,
            allocation_role: None,
            disk: None,
            revocable: false,
            shared: false,
            provider_id: None,
        }
    }

    /// Returns the role of the topmost reservation, or `None` if unreserved.
    pub fn reservation_role(&self) -> Option<&str> {
        self.reservations.last().map(|top| &*top.role)
    }

    /// Returns the id if this is a persistent volume.
    pub fn persistence_id(&self) -> Option<&str> {
        self.disk.as_ref().and_then(|disk| disk.persistence_id())
    }

    /// Returns the persistence id and the role of a volume. Together they identify the volume on
    /// its agent.
    pub fn volume_key(&self) -> Option<(&str, &str)> {
        Some((self.persistence_id()?, self.reservation_role()?))
    }

    /// Returns whether the resources differ at most in amount. Volumes and indivisible disks must
    /// also have the same amount.
    pub fn is_alike(&self, other: &Resource) -> bool {
        self.order(other) == Ordering::Equal
    }

    /// Returns whether this resource never merges with an equal resource, so that
    /// [`Resources`](crate::Resources) counts its copies instead of adding the amounts. True for
    /// shared volumes, persistent volumes and indivisible disks.
    pub(crate) fn counts_copies(&self) -> bool {
        self.shared || self.disk.as_ref().is_some_and(|disk| disk.is_indivisible())
    }

    /// Compares resources for sorting. `Equal` means that the resources can be merged, or are
    /// copies of the same volume or indivisible disk.
    pub(crate) fn order(&self, other: &Resource) -> Ordering {
        self.name
            .cmp(&other.name)
            .then_with(|| self.value.kind().cmp(&other.value.kind()))
            .then_with(|| self.reservations.cmp(&other.reservations))
            .then_with(|| self.allocation_role.cmp(&other.allocation_role))
            .then_with(|| self.revocable.cmp(&other.revocable))
            .then_with(|| self.shared.cmp(&other.shared))
            .then_with(|| self.provider_id.cmp(&other.provider_id))
            .then_with(|| disk_order(self.disk.as_deref(), other.disk.as_deref()))
            .then_with(|| {
                if self.counts_copies() { self.value.cmp(&other.value) } else { Ordering::Equal }
            })
    }
}

fn disk_order(left: Option<&DiskInfo>, right: Option<&DiskInfo>) -> Ordering {
    match (left, right) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Less,
        (Some(_), None) => Ordering::Greater,
        (Some(left), Some(right)) => left
            .source
            .cmp(&right.source)
            .then_with(|| left.persistence_id().cmp(&right.persistence_id())),
    }
}

impl PartialEq for Resource {
    fn eq(&self, other: &Resource) -> bool {
        self.order(other) == Ordering::Equal && self.value == other.value
    }
}

impl Eq for Resource {}

/// Formats as `cpus:2`, or `cpus(web):2` for a static reservation. Each further property has its
/// own brackets: `disk(dynamic web by alice)[mount:/mnt/d1][volume data]{revocable}<shared>:512`.
impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        for reservation in self.reservations.iter() {
            match reservation.kind {
                ReservationKind::Static => write!(f, "({}", reservation.role)?,
                ReservationKind::Dynamic => write!(f, "(dynamic {}", reservation.role)?,
            }
            if let Some(principal) = &reservation.principal {
                write!(f, " by {principal}")?;
            }
            for (key, value) in reservation.labels.iter() {
                write!(f, " {key}={}", value.unwrap_or_default())?;
            }
            f.write_str(")")?;
        }
        if let Some(role) = &self.allocation_role {
            write!(f, "(allocated to {role})")?;
        }

        if let Some(disk) = &self.disk {
            if let Some(source) = &disk.source {
                let kind = match source.kind {
                    DiskKind::Path => "path",
                    DiskKind::Mount => "mount",
                    DiskKind::Block => "block",
                    DiskKind::Raw => "raw",
                };
                write!(f, "[{kind}")?;
                let parts = [&source.vendor, &source.id, &source.profile, &source.root];
                for part in parts.into_iter().flatten() {
                    write!(f, ":{part}")?;
                }
                f.write_str("]")?;
            }
            if let Some(persistence) = &disk.persistence {
                write!(f, "[volume {}]", persistence.id)?;
            }
        }

        if let Some(provider) = &self.provider_id {
            write!(f, "[provider {provider}]")?;
        }
        if self.revocable {
            f.write_str("{revocable}")?;
        }
        if self.shared {
            f.write_str("<shared>")?;
        }
        write!(f, ":{}", self.value)
    }
}
