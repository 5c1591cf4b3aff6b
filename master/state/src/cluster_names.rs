//! The rules for the cluster names that frameworks publish. Each entry of `Name.cluster_names` is a
//! *claim*, to which the cluster network assigns addresses.

use std::net::Ipv4Addr;

use mezzo_proto::v1::state::{ClusterName, SegmentName};
use mezzo_types::{
    SEGMENT_BYTES_MAX, SEGMENT_NAMES_MAX, STABLE_PORTS_MAX, cluster_name_zone, is_name_pattern,
    validate_role,
};
use prost::Message;

use crate::error::{StateError, at_most, require};

/// Maximum number of cluster names, including their aliases, in one published name.
const CLUSTER_NAMES_MAX: usize = 4096;
/// Maximum number of aliases of one cluster name.
pub const ALIASES_MAX: usize = 4;
/// Estimated memory of the index entries for one name, port or task.
const ENTRY_BYTES: usize = 256;

/// Checks the cluster names that a framework of `zone` publishes.
pub(crate) fn validate_claims(claims: &[ClusterName], zone: &str) -> Result<(), StateError> {
    at_most(CLUSTER_NAMES_MAX, "cluster names", claims.iter().flat_map(all_names).count())?;
    for claim in claims {
        if let Some(name) = foreign_name(claim, zone) {
            // The error must fit into a header of the response.
            let name = name.chars().take(256).collect();
            return Err(StateError::ClusterName { name, zone: zone.to_owned() });
        }

        at_most(ALIASES_MAX, "aliases for a cluster name", claim.aliases.len())?;
        at_most(STABLE_PORTS_MAX, "ports for a cluster name", claim.ports.len())?;
        for port in &claim.ports {
            let mut numbers = port.backends.iter().map(|backend| backend.port).chain([port.number]);
            let are_ports = numbers.all(|number| (1..=65_535).contains(&number));
            require(are_ports, "port", "must be between 1 and 65535")?;
        }

        at_most(SEGMENT_NAMES_MAX, "names within segments", claim.segment_names.len())?;
        let rule = "each needs a role, a segment without '@', and a DNS name in lower case";
        require(claim.segment_names.iter().all(is_valid), "segment_names", rule)?;
    }
    Ok(())
}

fn is_valid(SegmentName { role, segment, name }: &SegmentName) -> bool {
    validate_role(role).is_ok()
        && (1..=SEGMENT_BYTES_MAX).contains(&segment.len())
        && segment.chars().all(|c| c.is_ascii_graphic() && c != '@')
        && is_name_pattern(name)
}

/// Returns the leader's memory for a claim: the record, its copy and the indexes.
pub(crate) fn claim_bytes(claim: &ClusterName) -> usize {
    let entries = all_names(claim).count() + claim.ports.len() + task_ids(claim).count();
    2 * claim.encoded_len() + (entries + claim.segment_names.len()) * ENTRY_BYTES
}

/// Returns the address that a cluster name spells out.
pub fn literal_address(name: &str) -> Option<Ipv4Addr> {
    name.parse().ok()
}

/// Returns a name or alias that is invalid or outside the domains of `zone`.
pub fn foreign_name<'a>(claim: &'a ClusterName, zone: &str) -> Option<&'a String> {
    let own_name = literal_address(&claim.name).is_none().then_some(&claim.name);
    own_name.into_iter().chain(&claim.aliases).find(|name| cluster_name_zone(name) != Some(zone))
}

/// Returns the name of a claim, and its aliases.
pub fn all_names(claim: &ClusterName) -> impl Iterator<Item = &String> {
    std::iter::once(&claim.name).chain(&claim.aliases)
}

/// Returns the tasks behind a claim and behind its ports. An id may occur several times.
pub fn task_ids(claim: &ClusterName) -> impl Iterator<Item = &String> {
    let backends = claim.ports.iter().flat_map(|port| &port.backends);
    claim.task_ids.iter().chain(backends.map(|backend| &backend.task_id))
}
