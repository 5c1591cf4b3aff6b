//! Checks whether a changed configuration lets the agent keep its id. Tasks and offers depend on the registered configuration.
//!
//! The rules follow Mesos (`src/slave/compatibility.cpp`).

use mezzo_proto::storage::v1::ResourcesRecord;
use mezzo_proto::v1;
use mezzo_types::{Attribute, AttributeValue, Attributes, Resource, Resources, format_domain};

use crate::config::ReconfigurationPolicy;

/// The reason why an agent cannot start with its checkpointed identity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    #[error(
        "the agent's {field} changed from '{was}' to '{is}' since it joined the cluster; restore the old \
         value, {other_fix}or remove the work directory to join as a new agent (its tasks are lost then)"
    )]
    Incompatible {
        /// The changed field: `hostname`, `port`, `domain`, `resources`, `attributes`, or a named resource or attribute.
        field: String,
        was: String,
        is: String,
        /// An additional suggestion that is inserted into the error message. It is empty or ends with ", ".
        other_fix: &'static str,
    },
    /// A checkpointed reservation or volume does not fit into the configured resources.
    #[error(
        "the checkpointed reservation or volume {kept} needs {wanted}, but the configured \
         resources have only {left} after applying the preceding reservations and volumes. Restore \
         the old --resources. To reduce the resources, first destroy the volume or release the \
         reservation. Or remove the work directory to join as a new agent, which loses all tasks and \
         volumes"
    )]
    Reservations { kept: String, wanted: String, left: String },
    /// The resources record is invalid. The agent does not guess, because volumes may hold data.
    #[error("could not read the checkpoint record of the agent's reservations and volumes: {0}")]
    Record(String),
}

/// Applies checkpointed reservations and volumes to the configured resources, like Mesos' `applyCheckpointedResources`.
pub(crate) fn reapply(
    configured: &[v1::Resource],
    record: Option<&ResourcesRecord>,
) -> Result<Resources, RecoverError> {
    let read = |resources: &[v1::Resource]| {
        Resources::from_proto(resources).map_err(|error| RecoverError::Record(error.to_string()))
    };
    let mut total = read(configured)?;
    let Some(record) = record else { return Ok(total) };
    for kept in read(&record.total)?.filter(Resource::is_made_by_operation).iter() {
        // The volume may already be part of the configured resources, because `--resources` in JSON can declare
        // volumes.
        if total.contains_resource(kept) {
            continue;
        }
        let step = kept.made_of_configured();
        total =
            total.convert(std::slice::from_ref(&step)).map_err(|_| RecoverError::Reservations {
                kept: kept.to_string(),
                wanted: step.consumed.to_string(),
                left: resources_text(&total),
            })?;
    }
    Ok(total)
}

/// Checks the current configuration against the registered configuration.
pub(crate) fn check(
    policy: ReconfigurationPolicy,
    was: &v1::AgentInfo,
    is: &v1::AgentInfo,
) -> Result<(), RecoverError> {
    let additive = check_additive(was, is);
    match policy {
        ReconfigurationPolicy::Additive => additive,
        ReconfigurationPolicy::Equal => {
            let other_fix = match additive {
                Ok(()) => "allow additions with --reconfiguration-policy=additive, ",
                Err(_) => "",
            };
            check_equal(was, is).map_err(|error| match error {
                RecoverError::Incompatible { field, was, is, .. } => {
                    RecoverError::Incompatible { field, was, is, other_fix }
                }
                other => other,
            })
        }
    }
}

fn differs(field: impl Into<String>, was: String, is: String) -> RecoverError {
    RecoverError::Incompatible { field: field.into(), was, is, other_fix: "" }
}

/// Checks the hostname and the port, which no policy allows to change.
fn check_address(was: &v1::AgentInfo, is: &v1::AgentInfo) -> Result<(), RecoverError> {
    if was.hostname != is.hostname {
        return Err(differs("hostname", was.hostname.clone(), is.hostname.clone()));
    }
    if was.port != is.port {
        return Err(differs("port", was.port().to_string(), is.port().to_string()));
    }
    Ok(())
}

fn check_equal(was: &v1::AgentInfo, is: &v1::AgentInfo) -> Result<(), RecoverError> {
    check_address(was, is)?;
    if was.domain != is.domain {
        return Err(differs("domain", domain_text(was), domain_text(is)));
    }
    let same = |field, was: String, is: String| {
        if was == is { Ok(()) } else { Err(differs(field, was, is)) }
    };
    same("resources", resources(was).to_string(), resources(is).to_string())?;
    same("attributes", attributes(was).to_string(), attributes(is).to_string())
}

/// Allows a new domain, new resources and new attributes. Existing values may grow, but must keep their type.
fn check_additive(was: &v1::AgentInfo, is: &v1::AgentInfo) -> Result<(), RecoverError> {
    check_address(was, is)?;
    if was.domain.is_some() && was.domain != is.domain {
        return Err(differs("domain", domain_text(was), domain_text(is)));
    }
    let (old, new) = (resources(was), resources(is));
    for resource in old.iter() {
        if !new.contains(&old.filter(|other| other == resource)) {
            let alike = |other: &Resource| {
                other.name == resource.name && other.reservations == resource.reservations
            };
            let field = format!("resource {}", resource.name.as_str());
            let now = new.filter(alike);
            return Err(differs(
                field,
                Resources::from(resource.clone()).to_string(),
                resources_text(&now),
            ));
        }
    }
    let (old, new) = (attributes(was), attributes(is));
    for attribute in old.iter() {
        if !new
            .iter()
            .any(|other| other.name == attribute.name && is_same_or_larger(attribute, other))
        {
            let field = format!("attribute {}", attribute.name);
            let alike = new.iter().filter(|other| other.name == attribute.name);
            let now: Vec<String> = alike.map(|other| other.value.to_string()).collect();
            return Err(differs(field, attribute.value.to_string(), or_none(now.join("; "))));
        }
    }
    Ok(())
}

fn is_same_or_larger(was: &Attribute, is: &Attribute) -> bool {
    match (&was.value, &is.value) {
        (AttributeValue::Scalar(was), AttributeValue::Scalar(is)) => is >= was,
        (AttributeValue::Ranges(was), AttributeValue::Ranges(is)) => is.contains(was),
        (AttributeValue::Text(was), AttributeValue::Text(is)) => is == was,
        _ => false,
    }
}

/// Parses resources that were validated before they were checkpointed.
fn resources(info: &v1::AgentInfo) -> Resources {
    Resources::from_proto(&info.resources).unwrap_or_default()
}

fn attributes(info: &v1::AgentInfo) -> Attributes {
    Attributes::from_proto(&info.attributes).unwrap_or_default()
}

fn resources_text(resources: &Resources) -> String {
    if resources.is_empty() { or_none(String::new()) } else { resources.to_string() }
}

fn or_none(text: String) -> String {
    if text.is_empty() { "none".to_owned() } else { text }
}

/// Formats the domain as `region/zone`.
fn domain_text(info: &v1::AgentInfo) -> String {
    or_none(info.domain.as_ref().map(format_domain).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(resources: &str, attributes: &str) -> v1::AgentInfo {
        v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: Resources::parse(resources, "*").expect("valid").to_proto(),
            attributes: Attributes::parse(attributes).expect("valid").to_proto(),
            ..v1::AgentInfo::default()
        }
    }

    /// Checks the change from `was` to `is` under the policies `Equal` and `Additive`, in that order. For each policy,
    /// returns the name of the rejected field, or `None` if the policy accepts the change.
    fn rejected_fields(was: &v1::AgentInfo, is: &v1::AgentInfo) -> [Option<String>; 2] {
        [ReconfigurationPolicy::Equal, ReconfigurationPolicy::Additive].map(|policy| {
            check(policy, was, is).err().map(|error| match error {
                RecoverError::Incompatible { field, .. } => field,
                other => other.to_string(),
            })
        })
    }

    #[track_caller]
    fn check_change(was: [&str; 2], is: [&str; 2], equal: Option<&str>, additive: Option<&str>) {
        let rejected_fields = rejected_fields(&info(was[0], was[1]), &info(is[0], is[1]));
        assert_eq!(rejected_fields, [equal, additive].map(|field| field.map(str::to_owned)));
    }

    /// Earlier releases did not limit the length of role names, so a checkpointed reservation may have a very long
    /// role.
    #[test]
    fn reservations_for_long_roles_are_kept() {
        let configured = Resources::parse("disk:100", "*").expect("valid");
        let reservation = mezzo_types::Reservation {
            role: "r".repeat(5000).into(),
            kind: mezzo_types::ReservationKind::Dynamic,
            principal: None,
            labels: Default::default(),
        };
        let total = configured.push_reservation(&reservation);
        let configured = configured.to_proto();
        let record = ResourcesRecord { total: total.to_proto(), configured: configured.clone() };
        assert_eq!(reapply(&configured, Some(&record)), Ok(total));
    }

    #[test]
    fn resources_may_grow_under_additive() {
        let old = ["cpus:4;mem:1024;ports:[1-10];labels:{a,b}", ""];
        check_change(old, old, None, None);
        let reordered = ["mem:1024;labels:{b,a};ports:[1-5,6-10];cpus:4", ""];
        check_change(old, reordered, None, None);
        let grown = ["cpus:5;mem:1024;ports:[1-20];labels:{a,b,c};gpus:1", ""];
        check_change(old, grown, Some("resources"), None);
        for (less, name) in [
            ("cpus:3;mem:1024;ports:[1-10];labels:{a,b}", "resource cpus"),
            ("cpus:4;mem:1024;ports:[2-20];labels:{a,b}", "resource ports"),
            ("cpus:4;mem:1024;ports:[1-10];labels:{b,c}", "resource labels"),
            ("cpus:4;ports:[1-10];labels:{a,b}", "resource mem"),
            ("cpus:4;mem:1024;ports:[1-10];labels:3", "resource labels"),
            ("cpus(eng):4;mem:1024;ports:[1-10];labels:{a,b}", "resource cpus"),
        ] {
            check_change(old, [less, ""], Some("resources"), Some(name));
        }
    }

    #[test]
    fn attributes_may_grow_under_additive() {
        let old = ["cpus:1", "rack:a1;level:2;slots:[1-4]"];
        check_change(
            old,
            ["cpus:1", "rack:a1;level:3;slots:[1-8];ssd:1"],
            Some("attributes"),
            None,
        );
        for (less, name) in [
            ("rack:a2;level:2;slots:[1-4]", "attribute rack"),
            ("rack:a1;level:1;slots:[1-4]", "attribute level"),
            ("rack:a1;level:2;slots:[1-3]", "attribute slots"),
            ("rack:a1;level:high;slots:[1-4]", "attribute level"),
            ("rack:a1;slots:[1-4]", "attribute level"),
        ] {
            check_change(old, ["cpus:1", less], Some("attributes"), Some(name));
        }
    }

    #[test]
    fn address_is_fixed_and_domain_may_be_added() {
        let old = info("cpus:1", "");
        let moved = v1::AgentInfo { hostname: "other".to_owned(), ..old.clone() };
        assert_eq!(
            rejected_fields(&old, &moved),
            [Some("hostname".to_owned()), Some("hostname".to_owned())]
        );
        let port = v1::AgentInfo { port: Some(6000), ..old.clone() };
        assert_eq!(
            rejected_fields(&old, &port),
            [Some("port".to_owned()), Some("port".to_owned())]
        );
        let domain = v1::AgentInfo { domain: Some(v1::DomainInfo::default()), ..old.clone() };
        assert_eq!(rejected_fields(&old, &domain), [Some("domain".to_owned()), None]);
        assert_eq!(
            rejected_fields(&domain, &old),
            [Some("domain".to_owned()), Some("domain".to_owned())]
        );
    }

    #[test]
    fn error_names_change_and_next_step() {
        let (old, more) = (info("cpus:4", ""), info("cpus:8", ""));
        let refused = check(ReconfigurationPolicy::Equal, &old, &more).expect_err("grew");
        assert_eq!(
            refused.to_string(),
            "the agent's resources changed from 'cpus:4' to 'cpus:8' since it joined the cluster; \
             restore the old value, allow additions with --reconfiguration-policy=additive, or remove \
             the work directory to join as a new agent (its tasks are lost then)"
        );
        let refused = check(ReconfigurationPolicy::Additive, &more, &old).expect_err("shrank");
        assert_eq!(
            refused.to_string(),
            "the agent's resource cpus changed from 'cpus:8' to 'cpus:4' since it joined the cluster; \
             restore the old value, or remove the work directory to join as a new agent (its tasks are \
             lost then)"
        );
        let refused = check(ReconfigurationPolicy::Additive, &more, &info("mem:1", ""));
        let refused = refused.expect_err("the change should be refused").to_string();
        assert!(refused.contains("from 'cpus:8' to 'none'"), "{refused}");
    }
}
