//! Validation of resource messages, and conversion from and to them.
//!
//! Reservations have two formats. The newer format has a stack in `reservations`. The older format
//! has one level, in `role` and `reservation`. Both are accepted. Frameworks without the capability
//! RESERVATION_REFINEMENT receive the older format.

use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_proto::v1::resource::disk_info::source as wire_source;
use mezzo_proto::v1::resource::{self as wire, disk_info, reservation_info};
use mezzo_proto::v1::value as wire_value;

use crate::item_set::{ItemSet, RepeatedItem};
use crate::ranges::{RangeError, Ranges};
use crate::resource::{
    DiskInfo, DiskKind, DiskSource, Labels, Persistence, Reservation, ReservationKind,
    Reservations, Resource, ResourceName,
};
use crate::resources::Resources;
use crate::role::{RoleError, UNRESERVED_ROLE, is_strict_subrole, validate_role_syntax};
use crate::scalar::{Scalar, ScalarError};
use crate::value::Value;

/// The error for an invalid `Resource` message.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("resource {} (`{name}`): {fault}", .index + 1)]
pub struct ResourceError {
    /// Position in the list, from 0.
    pub index: usize,
    pub name: String,
    pub fault: ResourceFault,
}

/// The reason why a resource is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ResourceFault {
    #[error("the resource has no name")]
    NoName,
    #[error("the resource's type is {0}; a resource's type must be SCALAR, RANGES or SET")]
    Type(String),
    #[error("the resource's type is {kind} but it has no `{field}`")]
    NoValue { kind: &'static str, field: &'static str },
    #[error(
        "the resource's type is {kind} but it also has `{field}`; set only the value field that matches the \
         type"
    )]
    TwoValues { kind: &'static str, field: &'static str },
    #[error("the resource's amount {value} is invalid: {error}")]
    Amount { value: f64, error: ScalarError },
    #[error("the amounts of this resource in the list add up to {0}; the maximum is 10^12")]
    Sum(Scalar),
    #[error("the resource's amount is {0}; amounts must not be negative")]
    Negative(f64),
    #[error("the resource's amount {0} rounds to 0; the smallest amount is 0.001")]
    RoundsToZero(f64),
    #[error("the resource's amount is {0}; GPUs must be whole numbers")]
    FractionOfGpu(Scalar),
    #[error("{0}")]
    Range(RangeError),
    #[error("the ranges {0}-{1} and {2}-{3} overlap")]
    Overlap(u64, u64, u64, u64),
    #[error("{0}")]
    Item(RepeatedItem),
    #[error("{0}")]
    Role(RoleError),
    #[error(
        "the resource's deprecated field `role` or `reservation` contradicts its field `reservations`; set \
         only `reservations`"
    )]
    BothFormats,
    #[error(
        "resources cannot be reserved for role `*`, which means unreserved; set `role` to a named \
         role"
    )]
    ReservedForDefaultRole,
    #[error(
        "`{0}` must not be set in the deprecated field `reservation`; describe the reservation as \
         an entry of the list `reservations` instead"
    )]
    FieldOfNewerFormat(&'static str),
    #[error("entry {level} of `reservations` has no `{field}`")]
    NoReservationField { level: usize, field: &'static str },
    #[error("entry {level} of `reservations` is STATIC; only the first entry may be STATIC")]
    StaticRefinement { level: usize },
    #[error(
        "role `{role}` in entry {level} of `reservations` must be a subrole of `{above}`, the \
         role in the previous entry"
    )]
    NotSubrole { level: usize, role: String, above: String },
    #[error(
        "the resource sets the field `disk`, which is allowed only for the resource named `disk`"
    )]
    DiskInfo,
    #[error("the resource's `disk.source` has no type; use PATH, MOUNT, BLOCK or RAW")]
    DiskSourceType,
    #[error("the resource's `disk.source.{0}` does not match its `disk.source.type`")]
    DiskSourceField(&'static str),
    #[error("the resource's `disk.persistence.id` is invalid: {0}")]
    PersistenceId(crate::IdError),
    #[error("a persistent volume must be reserved; reserve the disk first")]
    UnreservedVolume,
    #[error("a revocable resource cannot be {0}")]
    Revocable(&'static str),
    #[error("only persistent volumes can be shared")]
    Shared,
    #[error(
        "the list already has this disk with a different `disk.volume` or `disk.persistence.principal`; list the \
         disk only once"
    )]
    ConflictingCopy,
}

impl Resources {
    /// Converts messages in either reservation format and drops empty resources. Fails on the first
    /// invalid resource.
    pub fn from_proto(messages: &[v1::Resource]) -> Result<Resources, ResourceError> {
        let mut resources = Resources::new();
        for (index, message) in messages.iter().enumerate() {
            let error = |fault| ResourceError { index, name: message.name.clone(), fault };
            let resource = Resource::from_proto(message).map_err(error)?;
            // Reject copies of a volume that differ. The list stores only the first copy, and
            // `to_proto` repeats it. If a copy with long mount settings came before many short
            // copies, the output would be far larger than `messages`.
            if resources.has_conflicting_copy(&resource) {
                return Err(error(ResourceFault::ConflictingCopy));
            }
            resources.try_insert(resource).map_err(|sum| error(ResourceFault::Sum(sum)))?;
        }
        Ok(resources)
    }

    /// Converts to messages in the newer reservation format. Emits one message per copy of a shared
    /// volume, so that the list round-trips.
    pub fn to_proto(&self) -> Vec<v1::Resource> {
        self.entries()
            .flat_map(|(resource, copies)| vec![resource.to_proto(); copies as usize])
            .collect()
    }

    /// Converts to messages in the older reservation format, which has only `role` and
    /// `reservation`. Returns `None` if a reservation is refined (has more than one level), because
    /// that format cannot express it.
    pub fn to_proto_unrefined(&self) -> Option<Vec<v1::Resource>> {
        let mut messages = Vec::new();
        for (resource, copies) in self.entries() {
            let message = resource.to_proto_unrefined()?;
            messages.extend(std::iter::repeat_n(message, copies as usize));
        }
        Some(messages)
    }
}

impl TryFrom<&[v1::Resource]> for Resources {
    type Error = ResourceError;

    fn try_from(messages: &[v1::Resource]) -> Result<Self, ResourceError> {
        Resources::from_proto(messages)
    }
}

impl From<&Resources> for Vec<v1::Resource> {
    fn from(resources: &Resources) -> Self {
        resources.to_proto()
    }
}

impl Resource {
    /// Converts and validates one `Resource` message.
    pub fn from_proto(message: &v1::Resource) -> Result<Resource, ResourceFault> {
        if message.name.trim().is_empty() {
            return Err(ResourceFault::NoName);
        }

        let name = ResourceName::from(message.name.as_str());
        let value = read_value(message)?;
        if let Value::Scalar(scalar) = &value
            && name == ResourceName::GPUS
            && scalar.thousandths() % 1000 != 0
        {
            return Err(ResourceFault::FractionOfGpu(*scalar));
        }

        let reservations = read_reservations(message)?;
        let allocation_role = match &message.allocation_info {
            Some(wire::AllocationInfo { role: Some(role) }) => {
                validate_role_syntax(role).map_err(ResourceFault::Role)?;
                Some(Arc::from(role.as_str()))
            }
            _ => None,
        };
        let disk = message.disk.as_deref().map(read_disk).transpose()?.map(Arc::new);

        let resource = Resource {
            name,
            value,
            reservations,
            allocation_role,
            disk,
            revocable: message.revocable.is_some(),
            shared: message.shared.is_some(),
            provider_id: message.provider_id.as_ref().map(|id| id.value.as_str().into()),
        };
        resource.check_combination()?;
        Ok(resource)
    }

    /// Rejects invalid combinations of properties.
    fn check_combination(&self) -> Result<(), ResourceFault> {
        if self.disk.is_some() && self.name != ResourceName::DISK {
            return Err(ResourceFault::DiskInfo);
        }

        let persistent = self.persistence_id().is_some();
        if persistent && self.reservations.is_empty() {
            return Err(ResourceFault::UnreservedVolume);
        }
        if self.revocable {
            if persistent {
                return Err(ResourceFault::Revocable("a persistent volume"));
            }
            if self.reservations.iter().any(|level| level.kind == ReservationKind::Dynamic) {
                return Err(ResourceFault::Revocable("dynamically reserved"));
            }
        }
        if self.shared && !persistent {
            return Err(ResourceFault::Shared);
        }
        Ok(())
    }

    /// Converts to a message in the newer reservation format.
    pub fn to_proto(&self) -> v1::Resource {
        let mut message = v1::Resource {
            name: self.name.as_str().to_owned(),
            provider_id: self
                .provider_id
                .as_ref()
                .map(|id| v1::ResourceProviderId { value: id.to_string() }),
            allocation_info: self
                .allocation_role
                .as_ref()
                .map(|role| wire::AllocationInfo { role: Some(role.to_string()) }),
            reservations: self.reservations.iter().map(write_reservation).collect(),
            disk: self.disk.as_deref().map(|disk| Box::new(write_disk(disk))),
            revocable: self.revocable.then(wire::RevocableInfo::default),
            shared: self.shared.then(wire::SharedInfo::default),
            ..Default::default()
        };

        match &self.value {
            Value::Scalar(scalar) => {
                message.set_type(wire_value::Type::Scalar);
                message.scalar = Some(wire_value::Scalar { value: scalar.to_f64() });
            }
            Value::Ranges(ranges) => {
                message.set_type(wire_value::Type::Ranges);
                message.ranges = Some(write_ranges(ranges));
            }
            Value::Set(set) => {
                message.set_type(wire_value::Type::Set);
                message.set =
                    Some(wire_value::Set { item: set.iter().map(str::to_owned).collect() });
            }
        }
        message
    }

    /// Converts to a message in the older reservation format. Returns `None` if the reservation is
    /// refined (has more than one level).
    #[expect(deprecated, reason = "older frameworks understand only this format")]
    pub fn to_proto_unrefined(&self) -> Option<v1::Resource> {
        let mut message = self.to_proto();
        message.reservations.clear();
        match &*self.reservations {
            [] => message.role = Some(UNRESERVED_ROLE.to_owned()),
            [only] => {
                message.role = Some(only.role.to_string());
                if only.kind == ReservationKind::Dynamic {
                    message.reservation = Some(wire::ReservationInfo {
                        principal: only.principal.as_deref().map(str::to_owned),
                        labels: write_labels(&only.labels),
                        ..Default::default()
                    });
                }
            }
            _ => return None,
        }
        Some(message)
    }
}

fn read_value(message: &v1::Resource) -> Result<Value, ResourceFault> {
    let kind = wire_value::Type::try_from(message.r#type)
        .map_err(|unknown| ResourceFault::Type(unknown.0.to_string()))?;
    let kind_name = kind.as_str_name();

    let require_only = |wanted: &'static str| {
        let present = [
            ("scalar", message.scalar.is_some()),
            ("ranges", message.ranges.is_some()),
            ("set", message.set.is_some()),
        ];
        match present.iter().find(|(field, present)| *present && *field != wanted) {
            Some((field, _)) => Err(ResourceFault::TwoValues { kind: kind_name, field }),
            None => Ok(()),
        }
    };
    let missing = |field| ResourceFault::NoValue { kind: kind_name, field };

    match kind {
        wire_value::Type::Scalar => {
            require_only("scalar")?;
            let value = message.scalar.as_ref().ok_or(missing("scalar"))?.value;
            read_amount(value).map(Value::Scalar)
        }
        wire_value::Type::Ranges => {
            require_only("ranges")?;
            let ranges = message.ranges.as_ref().ok_or(missing("ranges"))?;
            read_ranges(ranges).map(Value::Ranges)
        }
        wire_value::Type::Set => {
            require_only("set")?;
            let set = message.set.as_ref().ok_or(missing("set"))?;
            ItemSet::from_items(set.item.iter().map(String::as_str))
                .map(Value::Set)
                .map_err(ResourceFault::Item)
        }
        wire_value::Type::Text => Err(ResourceFault::Type(kind_name.to_owned())),
    }
}

fn read_amount(value: f64) -> Result<Scalar, ResourceFault> {
    let scalar = Scalar::from_f64(value).map_err(|error| ResourceFault::Amount { value, error })?;
    if value < 0.0 {
        return Err(ResourceFault::Negative(value));
    }
    if scalar.is_zero() && value != 0.0 {
        return Err(ResourceFault::RoundsToZero(value));
    }
    Ok(scalar)
}

pub(crate) fn read_ranges(ranges: &wire_value::Ranges) -> Result<Ranges, ResourceFault> {
    let mut pairs: Vec<(u64, u64)> =
        ranges.range.iter().map(|range| (range.begin, range.end)).collect();
    if let Some(&(begin, end)) = pairs.iter().find(|(begin, end)| begin > end) {
        return Err(ResourceFault::Range(RangeError { begin, end }));
    }
    pairs.sort_unstable();
    if let Some(pair) = pairs.windows(2).find(|pair| pair[1].0 <= pair[0].1) {
        return Err(ResourceFault::Overlap(pair[0].0, pair[0].1, pair[1].0, pair[1].1));
    }
    Ranges::from_pairs(pairs).map_err(ResourceFault::Range)
}

pub(crate) fn write_ranges(ranges: &Ranges) -> wire_value::Ranges {
    let range = ranges.iter().map(|(begin, end)| wire_value::Range { begin, end }).collect();
    wire_value::Ranges { range }
}

#[expect(deprecated, reason = "the older format is still sent by older frameworks")]
fn read_reservations(message: &v1::Resource) -> Result<Reservations, ResourceFault> {
    let old_role = message.role.as_deref().unwrap_or(UNRESERVED_ROLE);
    if message.reservations.is_empty() {
        return read_old_reservation(old_role, message.reservation.as_ref());
    }

    let mut stack: Vec<Reservation> = Vec::with_capacity(message.reservations.len());
    for (index, info) in message.reservations.iter().enumerate() {
        stack.push(read_level(index + 1, info, stack.last())?);
    }
    let stack = Reservations::from(stack);

    // Some clients set both the `reservations` list and the older `role` and `reservation` fields.
    // Accept that if both describe the same reservation.
    let has_old_format =
        message.role.is_some() && old_role != UNRESERVED_ROLE || message.reservation.is_some();
    if has_old_format {
        let old = read_old_reservation(old_role, message.reservation.as_ref())?;
        if old != stack {
            return Err(ResourceFault::BothFormats);
        }
    }
    Ok(stack)
}

fn read_old_reservation(
    role: &str,
    dynamic: Option<&wire::ReservationInfo>,
) -> Result<Reservations, ResourceFault> {
    validate_role_syntax(role).map_err(ResourceFault::Role)?;
    let Some(info) = dynamic else {
        return Ok(Reservations::static_for(role));
    };

    if role == UNRESERVED_ROLE {
        return Err(ResourceFault::ReservedForDefaultRole);
    }
    if info.r#type.is_some() {
        return Err(ResourceFault::FieldOfNewerFormat("type"));
    }
    if info.role.is_some() {
        return Err(ResourceFault::FieldOfNewerFormat("role"));
    }

    Ok(Reservations::from(vec![Reservation {
        role: role.into(),
        kind: ReservationKind::Dynamic,
        principal: info.principal.as_deref().map(Arc::from),
        labels: read_labels(info.labels.as_ref()),
    }]))
}

fn read_level(
    level: usize,
    info: &wire::ReservationInfo,
    parent: Option<&Reservation>,
) -> Result<Reservation, ResourceFault> {
    let missing = |field| ResourceFault::NoReservationField { level, field };
    let kind = match info.r#type() {
        reservation_info::Type::Static if level > 1 => {
            return Err(ResourceFault::StaticRefinement { level });
        }
        reservation_info::Type::Static => ReservationKind::Static,
        reservation_info::Type::Dynamic => ReservationKind::Dynamic,
        reservation_info::Type::Unknown => return Err(missing("type")),
    };

    let role = info.role.as_deref().ok_or(missing("role"))?;
    validate_role_syntax(role).map_err(ResourceFault::Role)?;
    if role == UNRESERVED_ROLE {
        return Err(ResourceFault::ReservedForDefaultRole);
    }
    if let Some(parent) = parent
        && !is_strict_subrole(role, &parent.role)
    {
        let role = role.to_owned();
        let above = parent.role.to_string();
        return Err(ResourceFault::NotSubrole { level, role, above });
    }

    Ok(Reservation {
        role: role.into(),
        kind,
        principal: info.principal.as_deref().map(Arc::from),
        labels: read_labels(info.labels.as_ref()),
    })
}

fn write_reservation(reservation: &Reservation) -> wire::ReservationInfo {
    let kind = match reservation.kind {
        ReservationKind::Static => reservation_info::Type::Static,
        ReservationKind::Dynamic => reservation_info::Type::Dynamic,
    };
    wire::ReservationInfo {
        r#type: Some(kind as i32),
        role: Some(reservation.role.to_string()),
        principal: reservation.principal.as_deref().map(str::to_owned),
        labels: write_labels(&reservation.labels),
    }
}

fn read_labels(labels: Option<&v1::Labels>) -> Labels {
    let labels = labels.map(|labels| labels.labels.as_slice()).unwrap_or_default();
    Labels::new(labels.iter().map(|label| (label.key.clone(), label.value.clone())))
}

/// Returns `None` for an empty list, which is equivalent to an absent field.
fn write_labels(labels: &Labels) -> Option<v1::Labels> {
    let write = |(key, value): (&str, Option<&str>)| v1::Label {
        key: key.to_owned(),
        value: value.map(str::to_owned),
    };
    (!labels.is_empty()).then(|| v1::Labels { labels: labels.iter().map(write).collect() })
}

fn read_disk(disk: &wire::DiskInfo) -> Result<DiskInfo, ResourceFault> {
    let persistence = match &disk.persistence {
        Some(persistence) => {
            crate::validate_id(&persistence.id).map_err(ResourceFault::PersistenceId)?;
            Some(Persistence {
                id: persistence.id.as_str().into(),
                principal: persistence.principal.as_deref().map(Arc::from),
            })
        }
        None => None,
    };
    let source = disk.source.as_ref().map(read_source).transpose()?;
    Ok(DiskInfo { persistence, volume: disk.volume.clone(), source })
}

fn read_source(source: &disk_info::Source) -> Result<DiskSource, ResourceFault> {
    let kind = match wire_source::Type::try_from(source.r#type) {
        Ok(wire_source::Type::Path) => DiskKind::Path,
        Ok(wire_source::Type::Mount) => DiskKind::Mount,
        Ok(wire_source::Type::Block) => DiskKind::Block,
        Ok(wire_source::Type::Raw) => DiskKind::Raw,
        Ok(wire_source::Type::Unknown) | Err(_) => return Err(ResourceFault::DiskSourceType),
    };
    if source.path.is_some() && kind != DiskKind::Path {
        return Err(ResourceFault::DiskSourceField("path"));
    }
    if source.mount.is_some() && kind != DiskKind::Mount {
        return Err(ResourceFault::DiskSourceField("mount"));
    }

    let path_root = source.path.as_ref().and_then(|path| path.root.as_deref());
    let mount_root = source.mount.as_ref().and_then(|mount| mount.root.as_deref());
    Ok(DiskSource {
        kind,
        root: path_root.or(mount_root).map(Arc::from),
        vendor: source.vendor.as_deref().map(Arc::from),
        id: source.id.as_deref().map(Arc::from),
        metadata: read_labels(source.metadata.as_ref()),
        profile: source.profile.as_deref().map(Arc::from),
    })
}

fn write_disk(disk: &DiskInfo) -> wire::DiskInfo {
    wire::DiskInfo {
        persistence: disk.persistence.as_ref().map(|persistence| disk_info::Persistence {
            id: persistence.id.to_string(),
            principal: persistence.principal.as_deref().map(str::to_owned),
        }),
        volume: disk.volume.clone(),
        source: disk.source.as_ref().map(write_source),
    }
}

fn write_source(source: &DiskSource) -> disk_info::Source {
    let root = source.root.as_deref().map(str::to_owned);
    let kind = match source.kind {
        DiskKind::Path => wire_source::Type::Path,
        DiskKind::Mount => wire_source::Type::Mount,
        DiskKind::Block => wire_source::Type::Block,
        DiskKind::Raw => wire_source::Type::Raw,
    };
    disk_info::Source {
        r#type: kind as i32,
        path: (source.kind == DiskKind::Path).then(|| wire_source::Path { root: root.clone() }),
        mount: (source.kind == DiskKind::Mount).then_some(wire_source::Mount { root }),
        vendor: source.vendor.as_deref().map(str::to_owned),
        id: source.id.as_deref().map(str::to_owned),
        metadata: write_labels(&source.metadata),
        profile: source.profile.as_deref().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests;
