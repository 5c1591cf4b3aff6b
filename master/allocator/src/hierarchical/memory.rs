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

/// Estimates the memory of a resource, in bytes. This includes its reservation labels, because a decline filter keeps
/// the labels in memory even after the resource is unreserved.
fn resource_bytes(resource: &Resource) -> usize {
    let value = match &resource.value {
        Value::Scalar(_) => 0,
        Value::Ranges(ranges) => ranges.iter().count() * size_of::<(u64, u64)>(),
        Value::Set(items) => items.len() * TEXT_BYTES,
    };
    let mut bytes = size_of::<Resource>() + value;
    for reservation in resource.reservations.iter() {
        bytes += size_of_val(reservation) + reservation.role.len();
        for (key, value) in reservation.labels.iter() {
            bytes += TEXT_BYTES + key.len() + value.map_or(0, str::len);
        }
    }
    if let Some(disk) = &resource.disk {
        bytes += OVERHEAD_BYTES;
        bytes += disk.persistence.as_ref().map_or(0, |persistence| persistence.id.len());
        bytes += disk.volume.as_ref().map_or(0, |volume| volume.container_path.len());
    }
    bytes
}
