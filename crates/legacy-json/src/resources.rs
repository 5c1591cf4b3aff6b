//! Resources and attributes.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::{json, v1};
use mezzo_types::{Attributes, Quantities, Ranges, Resource, Resources, UNRESERVED_ROLE, Value};

use crate::object::{Object, list, object};

/// Resources that Mesos shows even if their amount is zero.
const STANDARD_RESOURCES: [&str; 4] = ["cpus", "disk", "gpus", "mem"];

/// Writes flat resources: `{"disk":0.0,"mem":32.0,"gpus":0.0,"cpus":1.0,"ports":"[31000-31001]"}`.
pub fn resources(out: &mut Vec<u8>, resources: &Resources) {
    let mut scalars: BTreeMap<String, f64> = BTreeMap::new();
    let mut ranges: BTreeMap<String, Ranges> = BTreeMap::new();
    let mut sets: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for name in STANDARD_RESOURCES {
        scalars.insert(name.to_owned(), 0.0);
    }

    for resource in resources.iter() {
        let name = if resource.revocable {
            format!("{}_revocable", resource.name)
        } else {
            resource.name.to_string()
        };
        match &resource.value {
            Value::Scalar(scalar) => *scalars.entry(name).or_default() += scalar.to_f64(),
            Value::Ranges(resource_ranges) => ranges.entry(name).or_default().add(resource_ranges),
            Value::Set(set) => sets.entry(name).or_default().extend(set.iter()),
        }
    }

    object(out, |object| {
        for (name, value) in &scalars {
            // Round to three decimals to remove the floating-point error of the sum.
            object.number(name, (value * 1000.0).round() / 1000.0);
        }
        for (name, value) in &ranges {
            object.text(name, &ranges_text(value));
        }
        for (name, items) in &sets {
            object.text(name, &format!("{{{}}}", items.join(", ")));
        }
    });
}

fn ranges_text(ranges: &Ranges) -> String {
    let ranges: Vec<String> = ranges.iter().map(|(begin, end)| format!("{begin}-{end}")).collect();
    format!("[{}]", ranges.join(", "))
}

pub fn proto_resources(out: &mut Vec<u8>, messages: &[v1::Resource]) {
    resources(out, &Resources::from_proto(messages).unwrap_or_default());
}

/// Writes only the quantities that are present: `{"cpus":1.0}`.
pub fn quantities(out: &mut Vec<u8>, quantities: &Quantities) {
    object(out, |object| {
        for (name, amount) in quantities.iter() {
            object.number(name.as_str(), amount.to_f64());
        }
    });
}

/// Writes quantities, with zeros for missing standard resources:
/// `{"cpus":1.0,"disk":0.0,"gpus":0.0,"mem":0.0}`.
pub fn amounts(out: &mut Vec<u8>, quantities: &Quantities) {
    let mut all: BTreeMap<&str, f64> = STANDARD_RESOURCES.iter().map(|name| (*name, 0.0)).collect();
    all.extend(quantities.iter().map(|(name, amount)| (name.as_str(), amount.to_f64())));
    object(out, |object| {
        for (name, amount) in all {
            object.number(name, amount);
        }
    });
}

pub fn scalars(out: &mut Vec<u8>, scalars: &BTreeMap<String, v1::value::Scalar>) {
    object(out, |object| {
        for (name, scalar) in scalars {
            // Mesos writes an unlimited amount as invalid JSON. Use a string instead.
            if scalar.value.is_finite() {
                object.number(name, scalar.value);
            } else {
                object.text(name, "Infinity");
            }
        }
    });
}

pub fn attributes(out: &mut Vec<u8>, messages: &[v1::Attribute]) {
    let attributes = Attributes::from_proto(messages).unwrap_or_default();
    object(out, |object| {
        for message in attributes.to_proto() {
            let name = &message.name;
            if let Some(scalar) = &message.scalar {
                object.number(name, scalar.value);
            } else if let Some(ranges) = &message.ranges {
                let pairs = ranges.range.iter().map(|range| (range.begin, range.end));
                object.text(name, &ranges_text(&Ranges::from_pairs(pairs).unwrap_or_default()));
            } else if let Some(set) = &message.set {
                object.text(name, &format!("{{{}}}", set.item.join(", ")));
            } else if let Some(value) = &message.text {
                object.text(name, &value.value);
            }
        }
    });
}

/// Converts resources to Mesos' endpoint format: `reservations`, plus the older `role` and
/// `reservation` fields where they can express the reservation. Clients may read either form.
pub fn to_endpoint_format(resources: &Resources) -> Vec<v1::Resource> {
    resources.iter().map(endpoint_resource).collect()
}

/// Converts one resource to the format of Mesos' HTTP endpoints; see [`to_endpoint_format`].
#[expect(deprecated, reason = "some clients understand only the older format")]
pub fn endpoint_resource(resource: &Resource) -> v1::Resource {
    let mut message = resource.to_proto();
    if resource.reservations.is_empty() {
        message.role = Some(UNRESERVED_ROLE.to_owned());
    } else if let Some(unrefined) = resource.to_proto_unrefined() {
        message.role = unrefined.role;
        message.reservation = unrefined.reservation;
    }
    message
}

/// Writes resources with all their fields: `[{"name":"cpus",…}]`.
pub fn full_resources(out: &mut Vec<u8>, resources: &Resources) {
    list(out, to_endpoint_format(resources), |out, resource| out.extend(json::to_vec(&resource)));
}

/// Writes the reserved resources, grouped by role.
pub fn by_role(
    object: &mut Object<'_>,
    name: &str,
    total: &Resources,
    write: impl Fn(&mut Vec<u8>, &Resources),
) {
    let roles: BTreeSet<&str> = total.iter().filter_map(Resource::reservation_role).collect();
    object.object(name, |object| {
        for role in roles {
            object.field(role, |out| write(out, &total.reserved(role)));
        }
    });
}
