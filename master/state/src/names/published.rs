//! The names that frameworks publish.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{NameRecord, StateRecord};
use mezzo_proto::v1::state::{ListNames, Name, Publish, Response};
use mezzo_types::{FrameworkId, dns_label};

use super::zones::{Framework, Zones};
use super::{ADDRESSES_MAX, PORTS_MAX};
use crate::cluster_names::validate_claims;
use crate::error::{StateError, at_most, require};
use crate::keys;
use crate::records::{Allowance, Records, delete, put};

/// Maximum number of names in one call, which limits the time for which it occupies the leader.
const NAMES_MAX: usize = 1024;

pub(crate) fn publish(
    records: &mut Records,
    zones: &Zones,
    caller: Option<&str>,
    Publish { framework_id, names, removed_names }: Publish,
) -> Result<(), StateError> {
    let id = FrameworkId::from(framework_id.as_str());
    let Framework { zone, .. } = framework_of(zones, caller, &id)?;
    let Some((principal, _)) = zones.owner(records, zone).filter(|(_, owned)| owned.contains(&id))
    else {
        return Err(StateError::ZoneTaken(zone.clone()));
    };
    at_most(NAMES_MAX, "names", names.len() + removed_names.len())?;

    let mut changes = BTreeMap::new();
    for name in removed_names {
        let key = keys::name(&id, &dns_label(&name));
        changes.insert(key.clone(), delete(key));
    }
    for name in names {
        validate_claims(&name.cluster_names, zone)?;
        let name = normalize(name)?;
        let key = keys::name(&id, &name.name);
        let record = NameRecord { framework_id: framework_id.clone(), name: Some(name) };
        changes.insert(key.clone(), put(key, principal, Value::Name(record)));
    }

    changes.retain(|key, change| records.value(key) != change.value.as_ref());
    if changes.is_empty() {
        return Ok(());
    }
    records.commit_with(Some(Allowance::Names), principal, changes.into_values().collect())
}

pub(crate) fn list(
    records: &Records,
    zones: &Zones,
    caller: Option<&str>,
    ListNames { framework_id, after }: ListNames,
) -> Result<Response, StateError> {
    let id = FrameworkId::from(framework_id.as_str());
    framework_of(zones, caller, &id)?;
    let prefix = keys::name(&id, "");
    let after = after.map(|after| keys::name(&id, &after)).unwrap_or_default();
    let (page, more) = records.page(&prefix, &after);
    let names = page.into_iter().filter_map(to_name).cloned().collect();
    Ok(Response { names, more, ..Response::default() })
}

pub(super) fn get<'a>(records: &'a Records, id: &FrameworkId, label: &str) -> Option<&'a Name> {
    to_name(records.get(&keys::name(id, label))?)
}

fn to_name(record: &StateRecord) -> Option<&Name> {
    match &record.value {
        Some(Value::Name(record)) => record.name.as_ref(),
        _ => None,
    }
}

/// Returns a framework for which the caller may act. As in SUBSCRIBE, that is any framework if
/// frameworks need not authenticate.
fn framework_of<'a>(
    zones: &'a Zones,
    caller: Option<&str>,
    id: &FrameworkId,
) -> Result<&'a Framework, StateError> {
    let is_own = |framework: &&Framework| caller.is_none() || caller == framework.member_name();
    zones.framework(id).filter(is_own).ok_or(StateError::UnknownFramework)
}

fn normalize(mut name: Name) -> Result<Name, StateError> {
    let label = dns_label(&name.name);
    require(label.is_empty() == name.name.is_empty(), "name", "must contain a letter or a digit")?;
    at_most(ADDRESSES_MAX, "addresses for a name", name.addresses.len())?;
    at_most(PORTS_MAX, "ports for a name", name.ports.len())?;
    let are_addresses = name.addresses.iter().all(|address| address.parse::<IpAddr>().is_ok());
    require(are_addresses, "addresses", "each must be an IPv4 or IPv6 address")?;

    for port in &mut name.ports {
        require((1..=65_535).contains(&port.number), "port", "must be between 1 and 65535")?;
        require(matches!(&*port.protocol, "" | "tcp" | "udp"), "protocol", "must be tcp or udp")?;
        port.name = dns_label(&port.name);
    }

    name.task_ids.sort_unstable();
    name.task_ids.dedup();
    Ok(Name { name: label, ..name })
}
