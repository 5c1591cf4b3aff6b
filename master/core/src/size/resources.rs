//! Limits on the reservations, volumes and port ranges of an agent.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{Resources, Value, top_level_role};
use prost::Message;

use crate::refusal::{Refusal, too_large};

/// Maximum size of an agent's resources, including reservations and volumes.
///
/// A resource counts as its encoded size, plus 48 bytes for each reservation label.
pub(crate) const AGENT_RESOURCES_BYTES_MAX: usize = 2 << 20;

/// Maximum number of reservations and volumes on an agent. The master scans all of them for each
/// offer and each task on that agent.
const AGENT_RESOURCES_MAX: usize = 2000;

/// Maximum number of reservations and volumes that one top-level role, with its subroles, may have
/// on one agent. Without this limit, one role could use up [`AGENT_RESOURCES_MAX`] and block all
/// other roles, even after its frameworks are gone.
const ROLE_RESOURCES_MAX: usize = 500;

/// Maximum size of the reservations and volumes of a top-level role's subtree on one agent, so that
/// one role cannot use up the agent's limit.
const ROLE_RESOURCES_BYTES_MAX: usize = AGENT_RESOURCES_BYTES_MAX / 4;

/// Maximum length of the name of a scalar resource of an agent or a quota. The allocator compares
/// these names often.
pub(crate) const RESOURCE_NAME_BYTES_MAX: usize = 255;

/// Maximum number of ranges, mostly of ports. It applies to the offered resources that remain after
/// a launch, and to an agent's resources after an operation. The number can grow, because taking
/// ports from the middle of a range splits it.
pub(crate) const RANGES_MAX: usize = 2500;

/// A function that returns the size of a resource.
type Measure = fn(&v1::Resource) -> usize;

/// Returns the encoded length of a resource plus the memory overhead of its reservation labels.
pub(crate) fn resource_bytes(resource: &v1::Resource) -> usize {
    let reservations = resource.reservations.iter().map(|reservation| &reservation.labels);
    let legacy = resource.reservation.iter().map(|reservation| &reservation.labels);
    let labels: usize =
        reservations.chain(legacy).flatten().map(|labels| labels.labels.len()).sum();
    resource.encoded_len() + labels * size_of::<v1::Label>()
}

/// Returns the number of separate ranges in all resources of type RANGES.
pub(crate) fn count_ranges(resources: &Resources) -> usize {
    let ranges = resources.iter().map(|resource| match &resource.value {
        Value::Ranges(ranges) => ranges.iter().count(),
        Value::Scalar(_) | Value::Set(_) => 0,
    });
    ranges.sum()
}

/// Checks the size limits for an agent's resources after an operation such as RESERVE or CREATE.
pub(crate) fn check_converted_resources(
    before: &Resources,
    after: &Resources,
) -> Result<(), Refusal> {
    let ranges = count_ranges(after);
    if ranges > count_ranges(before).max(RANGES_MAX) {
        return Err(too_large!(
            "the operation would split the agent's ports into {ranges} ranges: at most \
             {RANGES_MAX} are allowed; use consecutive ports"
        ));
    }

    let check = |resources: &Resources, measure: Measure| {
        let messages = resources.to_proto();
        check_agent_resources(&messages, measure)?;
        check_role_resources(&messages, measure)
    };
    match check(after, resource_bytes) {
        // The agent's resources exceeded the limit even before this operation. That is possible
        // because earlier releases measured their encoded length, not their memory use. Keep
        // measuring the encoded length for such an agent; otherwise every operation on it would
        // fail.
        Err(_) if check(before, resource_bytes).is_err() => check(after, Message::encoded_len),
        result => result,
    }
}

/// Checks the size of an agent's resources.
pub(super) fn check_agent_resources(
    resources: &[v1::Resource],
    measure: Measure,
) -> Result<(), Refusal> {
    if resources.len() > AGENT_RESOURCES_MAX {
        return Err(too_large!(
            "the agent would have {} reservations and volumes: it may have at most {AGENT_RESOURCES_MAX}",
            resources.len()
        ));
    }

    let bytes: usize = resources.iter().map(measure).sum();
    if bytes <= AGENT_RESOURCES_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "the description of the agent's resources, reservations and volumes would take {bytes} bytes: the limit is \
         {AGENT_RESOURCES_BYTES_MAX}; shorten the reservations' labels, or use fewer reservations"
    ))
}

/// Checks the number and the size of the reservations and volumes that each top-level role has on
/// one agent.
fn check_role_resources(resources: &[v1::Resource], measure: Measure) -> Result<(), Refusal> {
    let mut by_role = BTreeMap::<&str, (usize, usize)>::new();
    for resource in resources {
        let Some(role) = resource.reservations.last().map(|last| last.role()) else { continue };
        let (count, bytes) = by_role.entry(top_level_role(role)).or_default();
        *count += 1;
        *bytes += measure(resource);
    }

    for (role, (count, bytes)) in by_role {
        if count > ROLE_RESOURCES_MAX {
            return Err(too_large!(
                "the role '{role}' and its subroles would have {count} reservations and volumes on \
                 the agent: they may have at most {ROLE_RESOURCES_MAX}"
            ));
        }
        if bytes > ROLE_RESOURCES_BYTES_MAX {
            return Err(too_large!(
                "the description of the agent's reservations and volumes for the role '{role}' and \
                 its subroles would take {bytes} bytes: the limit is {ROLE_RESOURCES_BYTES_MAX}; \
                 shorten the reservations' labels, or use fewer reservations"
            ));
        }
    }
    Ok(())
}
