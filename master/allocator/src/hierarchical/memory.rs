//! Estimates of the memory that resources take.

use mezzo_types::{Resource, Resources, Value};

/// Memory overhead of a list of resources, or of a disk's description, in bytes.
const OVERHEAD_BYTES: usize = 256;

/// Memory overhead of a label or a set item, in bytes.
const TEXT_BYTES: usize = 64;

/// Estimates the memory of a list of resources, in bytes.
pub(super) fn list_bytes(resources: &Resources) -> usize {
    OVERHEAD_BYTES + resources.iter().map(resource_bytes).sum::<usize>()
}

/// Estimates the memory of a resource, in bytes. This includes every text that a framework can
/// choose, because a copy of the resource keeps these texts in memory even after the resource is
/// unreserved.
pub(super) fn resource_bytes(resource: &Resource) -> usize {
    let value = match &resource.value {
        Value::Scalar(_) => 0,
        Value::Ranges(ranges) => ranges.iter().count() * size_of::<(u64, u64)>(),
        Value::Set(items) => items.len() * TEXT_BYTES,
    };
    let mut bytes = size_of::<Resource>() + value;

    for reservation in resource.reservations.iter() {
        bytes += size_of_val(reservation) + reservation.role.len();
        bytes += reservation.principal.as_deref().map_or(0, str::len);
        for (key, value) in reservation.labels.iter() {
            bytes += TEXT_BYTES + key.len() + value.map_or(0, str::len);
        }
    }

    if let Some(disk) = &resource.disk {
        bytes += OVERHEAD_BYTES;
        if let Some(persistence) = &disk.persistence {
            bytes += persistence.id.len() + persistence.principal.as_deref().map_or(0, str::len);
        }
        bytes += disk.volume.as_ref().map_or(0, |volume| volume.container_path.len());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_types::{DiskInfo, Labels, Persistence, Reservation, ReservationKind};

    use super::*;

    fn volume(reserver: &str, creator: &str) -> Resources {
        let reservation = Reservation {
            role: "r".into(),
            kind: ReservationKind::Dynamic,
            principal: Some(reserver.into()),
            labels: Labels::default(),
        };
        let persistence = Persistence { id: "data".into(), principal: Some(creator.into()) };
        let disk = Arc::new(DiskInfo { persistence: Some(persistence), ..DiskInfo::default() });
        let reserved = Resources::parse("disk:1", "*").unwrap().push_reservation(&reservation);
        reserved.map(|resource| resource.disk = Some(Arc::clone(&disk)))
    }

    #[test]
    fn counts_the_principals_of_reservations_and_volumes() {
        let empty = list_bytes(&volume("", ""));
        let long = "p".repeat(1000);
        assert_eq!(list_bytes(&volume(&long, "")), empty + 1000);
        assert_eq!(list_bytes(&volume("", &long)), empty + 1000);
    }
}
