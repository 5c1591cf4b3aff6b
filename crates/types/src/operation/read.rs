//! Checks of an operation that need only its message, not the cluster's state.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation::Type;

use super::{OperationFault, ResourceOperation, validate_container_path, without_volume};
use crate::resource::{DiskKind, Reservation, ReservationKind, Resource};
use crate::resources::{RESOURCES_MAX, Resources};
use crate::scalar::Scalar;
use crate::value::Value;

type Fault = OperationFault;

pub(super) fn read(operation: &v1::offer::Operation) -> Result<ResourceOperation, Fault> {
    let kind = operation.r#type.and_then(|number| Type::try_from(number).ok());
    let kind = kind.filter(|kind| *kind != Type::Unknown).ok_or(Fault::NoType)?;

    let no_body = |field| Fault::NoBody { kind: kind.as_str_name(), field };
    match kind {
        Type::Reserve => parse_reserve(operation.reserve.as_ref().ok_or(no_body("reserve"))?),
        Type::Unreserve => {
            let body = operation.unreserve.as_ref().ok_or(no_body("unreserve"))?;
            parse_unreserve(&body.resources)
        }
        Type::Create => {
            let body = operation.create.as_ref().ok_or(no_body("create"))?;
            let volumes = parse_volumes("create.volumes", &body.volumes)?;
            Ok(ResourceOperation::Create { volumes })
        }
        Type::Destroy => {
            let body = operation.destroy.as_ref().ok_or(no_body("destroy"))?;
            let volumes = parse_volumes("destroy.volumes", &body.volumes)?;
            Ok(ResourceOperation::Destroy { volumes })
        }
        Type::GrowVolume => {
            parse_grow(operation.grow_volume.as_ref().ok_or(no_body("grow_volume"))?)
        }
        Type::ShrinkVolume => {
            parse_shrink(operation.shrink_volume.as_ref().ok_or(no_body("shrink_volume"))?)
        }
        Type::CreateDisk | Type::DestroyDisk => {
            Err(Fault::NeedsProvider { kind: kind.as_str_name() })
        }
        Type::Launch | Type::LaunchGroup | Type::Resize | Type::Unknown => {
            Err(Fault::NotResourceOperation(kind.as_str_name()))
        }
    }
}

fn parse_reserve(body: &v1::offer::operation::Reserve) -> Result<ResourceOperation, Fault> {
    let field = "reserve.resources";
    let resources = parse_resources(field, &body.resources)?;
    for resource in resources.iter() {
        if !is_dynamic(resource) {
            return Err(Fault::NotDynamic { field, resource: resource.to_string() });
        }
        // Refuse to reserve a persistent volume. The path of its data depends on its role, so the
        // role cannot change.
        if resource.persistence_id().is_some() {
            return Err(Fault::ReservesVolume(resource.to_string()));
        }
    }

    if body.source.is_empty() {
        let source = resources.pop_reservation();
        return Ok(ResourceOperation::Reserve { source, resources });
    }

    let source = parse_resources("reserve.source", &body.source)?;
    check_same_reservations("reserve.source", &source)?;
    check_same_reservations(field, &resources)?;
    // Refuse to change a static reservation, because only the agent's configuration may define it.
    // The agent would checkpoint the changed reservation, and then fail to restart because its
    // configuration differs.
    if static_reservation(&source) != static_reservation(&resources) {
        return Err(Fault::ChangesStaticReservation);
    }

    let unreserved = |resources: &Resources| {
        resources.map(|resource| resource.reservations = Default::default())
    };
    if unreserved(&source) != unreserved(&resources) {
        return Err(Fault::DifferentAmounts {
            source_resources: unreserved(&source).to_string(),
            target_resources: unreserved(&resources).to_string(),
        });
    }

    Ok(ResourceOperation::Reserve { source, resources })
}

fn parse_unreserve(messages: &[v1::Resource]) -> Result<ResourceOperation, Fault> {
    let field = "unreserve.resources";
    let resources = parse_resources(field, messages)?;
    for resource in resources.iter() {
        if !is_dynamic(resource) {
            return Err(Fault::NotDynamic { field, resource: resource.to_string() });
        }
        if resource.persistence_id().is_some() {
            return Err(Fault::UnreservesVolume(resource.to_string()));
        }
    }
    Ok(ResourceOperation::Unreserve { resources })
}

fn parse_grow(body: &v1::offer::operation::GrowVolume) -> Result<ResourceOperation, Fault> {
    let volume = parse_volume("grow_volume.volume", &body.volume)?;
    let field = "grow_volume.addition";
    let amount = body.addition.scalar.as_ref().map_or(0.0, |scalar| scalar.value);
    let addition = parse_resources(field, std::slice::from_ref(&body.addition)).map_err(
        |fault| match fault {
            Fault::Empty(field) => Fault::NotPositive { field, amount },
            fault => fault,
        },
    )?;

    if volume.shared {
        return Err(Fault::Shared("grow_volume.volume"));
    }
    if is_on_disk_kind(&volume, DiskKind::Mount) {
        return Err(Fault::GrowsMount);
    }

    let Some(addition) = addition.iter().next().cloned() else {
        return Err(Fault::NotPositive { field, amount });
    };
    // Check that the added space is the same kind of disk as the volume, with the same reservations
    // and source. If so, `insert` merges the two into one resource.
    let mut merged = Resources::from(without_volume(&volume));
    merged.insert(addition.clone());
    if merged.iter().count() != 1 {
        let disk = without_volume(&volume).to_string();
        return Err(Fault::MismatchedDisk { addition: addition.to_string(), disk });
    }
    Ok(ResourceOperation::Grow { volume, addition })
}

fn parse_shrink(body: &v1::offer::operation::ShrinkVolume) -> Result<ResourceOperation, Fault> {
    let volume = parse_volume("shrink_volume.volume", &body.volume)?;
    let amount = body.subtract.value;
    let subtract = Scalar::from_f64(amount).ok().filter(|subtract| *subtract > Scalar::ZERO);
    let Some(subtract) = subtract else {
        return Err(Fault::NotPositive { field: "shrink_volume.subtract", amount });
    };

    if volume.shared {
        return Err(Fault::Shared("shrink_volume.volume"));
    }
    if is_on_disk_kind(&volume, DiskKind::Mount) {
        return Err(Fault::ShrinksMount);
    }
    match &volume.value {
        Value::Scalar(size) if subtract < *size => {}
        Value::Scalar(size) => return Err(Fault::ShrinksToNothing { subtract, size: *size }),
        Value::Ranges(_) | Value::Set(_) => {
            return Err(Fault::ShrinksToNothing { subtract, size: Scalar::ZERO });
        }
    }
    Ok(ResourceOperation::Shrink { volume, subtract })
}

fn parse_volume(field: &'static str, message: &v1::Resource) -> Result<Resource, Fault> {
    let parsed = parse_volumes(field, std::slice::from_ref(message))?;
    parsed.iter().next().cloned().ok_or(Fault::Empty(field))
}

fn parse_volumes(field: &'static str, messages: &[v1::Resource]) -> Result<Resources, Fault> {
    let volumes = parse_resources(field, messages)?;
    let mut ids = BTreeSet::new();
    for (volume, copies) in volumes.entries() {
        let resource = || volume.to_string();
        let Some(id) = volume.persistence_id() else {
            return Err(Fault::NoVolume { field, resource: resource() });
        };

        let disk = volume.disk.as_deref();
        let Some(mount) = disk.and_then(|disk| disk.volume.as_ref()) else {
            return Err(Fault::NoMount { field, resource: resource() });
        };
        if mount.mode() == v1::volume::Mode::Ro {
            return Err(Fault::ReadOnly { field, resource: resource() });
        }
        if mount.host_path.is_some() {
            return Err(Fault::HostPath { field, resource: resource() });
        }
        // Refuse `source` and `image`. They have no effect on a persistent volume, and a secret in
        // them would be stored and displayed as part of the resource.
        if mount.source.is_some() || mount.image.is_some() {
            return Err(Fault::MountSource { field, resource: resource() });
        }
        if let Err(rule) = validate_container_path(&mount.container_path) {
            let path = mount.container_path.clone();
            return Err(Fault::ContainerPath { field, resource: resource(), path, rule });
        }

        let source = disk.and_then(|disk| disk.source.as_ref());
        if let Some(kind @ (DiskKind::Block | DiskKind::Raw)) = source.map(|source| source.kind) {
            let kind = if kind == DiskKind::Raw { "RAW" } else { "BLOCK" };
            return Err(Fault::DiskKind { field, resource: resource(), kind });
        }

        let role = volume.reservation_role().unwrap_or_default();
        if copies > 1 || !ids.insert((role.to_owned(), id.to_owned())) {
            let id = id.to_owned();
            let role = role.to_owned();
            return Err(Fault::RepeatedId { field, id, role });
        }
    }
    Ok(volumes)
}

/// Converts a list that must be non-empty and must not come from a resource provider.
fn parse_resources(field: &'static str, messages: &[v1::Resource]) -> Result<Resources, Fault> {
    if messages.len() > RESOURCES_MAX {
        return Err(Fault::TooMany { field, count: messages.len() });
    }

    let resources =
        Resources::from_proto(messages).map_err(|error| Fault::Resource { field, error })?;
    let mut providers = BTreeSet::new();
    for resource in resources.iter() {
        providers.insert(resource.provider_id.as_deref());
        let Some(disk) = resource.disk.as_deref() else { continue };
        if disk.persistence.is_none() && disk.source.is_none() {
            return Err(Fault::EmptyDisk { field, resource: resource.to_string() });
        }
        // Refuse mount settings (`disk.volume`) on a disk that is not a persistent volume. Resource
        // comparisons ignore these settings, so RESERVE and UNRESERVE would attach them to the
        // agent's disk.
        if disk.persistence.is_none() && disk.volume.is_some() {
            return Err(Fault::MountWithoutVolume { field, resource: resource.to_string() });
        }
    }

    if providers.len() > 1 {
        return Err(Fault::SeveralProviders(field));
    }
    let provided = resources.iter().find(|resource| resource.provider_id.is_some());
    if let Some(resource) = provided {
        let provider = resource.provider_id.as_deref().unwrap_or_default().to_owned();
        return Err(Fault::UnsupportedProvider { field, resource: resource.to_string(), provider });
    }
    if resources.is_empty() {
        return Err(Fault::Empty(field));
    }
    Ok(resources)
}

fn check_same_reservations(field: &'static str, resources: &Resources) -> Result<(), Fault> {
    let mut iter = resources.iter();
    let Some(first) = iter.next() else { return Err(Fault::Empty(field)) };
    match iter.find(|other| other.reservations != first.reservations) {
        None => Ok(()),
        Some(other) => Err(Fault::MixedReservations {
            field,
            first: first.to_string(),
            other: other.to_string(),
        }),
    }
}

/// Returns the static reservation, if any, of resources that all have the same reservations.
fn static_reservation(resources: &Resources) -> Option<&Reservation> {
    let lowest = resources.iter().next()?.reservations.first();
    lowest.filter(|lowest| lowest.kind == ReservationKind::Static)
}

fn is_dynamic(resource: &Resource) -> bool {
    let top: Option<&Reservation> = resource.reservations.last();
    top.is_some_and(|top| top.kind == ReservationKind::Dynamic)
}

fn is_on_disk_kind(volume: &Resource, kind: DiskKind) -> bool {
    let source = volume.disk.as_ref().and_then(|disk| disk.source.as_ref());
    source.is_some_and(|source| source.kind == kind)
}
