//! Checks whether a changed configuration lets the agent keep its id. Tasks and offers depend on
//! the registered configuration.
//!
//! The rules follow Mesos (`src/slave/compatibility.cpp`).
//!
//! After a reboot, no task depends on the old values, so the agent accepts new values and keeps its
//! id, unlike in Mesos. An agent with persistent volumes never accepts another host name. To rename
//! such an agent, retire it, or send it SIGUSR1, which keeps its reservations and volumes. Without
//! volumes, a rebooted machine with another host name joins as a new agent, because its disk may be
//! a copy.
//!
//! If an agent shrinks below the resources of its tasks, only revocable tasks are evicted. The
//! master offers none of that resource until enough tasks have ended.

use mezzo_proto::storage::v1::ResourcesRecord;
use mezzo_proto::v1;
use mezzo_types::{
    Attribute, AttributeValue, Attributes, Resource, ResourceError, Resources, format_domain,
};

use crate::config::ReconfigurationPolicy;

const HOSTNAME: &str = "hostname";

/// The reason why an agent cannot start with its checkpointed identity.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RecoverError {
    #[error(
        "the agent's {field} changed from '{old_value}' to '{new_value}' since it joined the cluster; restore the old \
         value, {other_fix}or reboot the machine, which ends its tasks. {}",
        after_reboot(.field)
    )]
    Incompatible {
        /// The changed field: `hostname`, `port`, `domain`, `resources`, `attributes`, or a named
        /// resource or attribute.
        field: String,
        old_value: String,
        new_value: String,
        /// An additional suggestion that is inserted into the error message. It is empty or ends
        /// with ", ".
        other_fix: &'static str,
    },
    #[error(
        "the agent's hostname changed from '{old_name}' to '{new_name}', but its volumes belong to \
         the old name; start it with --hostname={old_name}. If the machine has joined with a token \
         and has a new address, run `mezzo cluster readdress`; to give up its volumes, run \
         `mezzo cluster reset --delete-volumes`"
    )]
    Renamed { old_name: String, new_name: String },
    /// A checkpointed reservation or volume does not fit into the configured resources.
    #[error(
        "the reservations and volumes need {needed}, but the agent now has {available}; \
         give the agent its former resources ({former}) again, for cpus, mem and disk by setting that \
         amount in --resources. To run with less, then release reservations, or destroy volumes, which \
         deletes their data"
    )]
    Reservations { needed: String, available: String, former: String },
    /// The resources record is invalid. The agent does not guess, because volumes may hold data.
    #[error("could not read the checkpoint record of the agent's reservations and volumes: {0}")]
    Record(ResourceError),
}

fn after_reboot(field: &str) -> &'static str {
    if field == HOSTNAME {
        "The machine then joins as a new agent"
    } else {
        "The agent then accepts the change, and keeps its id and its volumes"
    }
}

/// Applies checkpointed reservations and volumes to the configured resources, like Mesos'
/// `applyCheckpointedResources`.
pub(crate) fn reapply(
    configured: &[v1::Resource],
    record: Option<&ResourcesRecord>,
) -> Result<Resources, RecoverError> {
    let parse =
        |resources: &[v1::Resource]| Resources::from_proto(resources).map_err(RecoverError::Record);
    let configured = parse(configured)?;
    let mut total = configured.clone();
    let Some(record) = record else { return Ok(total) };

    let reserved = parse(&record.total)?.filter(Resource::is_made_by_operation);
    for checkpointed in reserved.iter() {
        // The volume may already be part of the configured resources, because `--resources` in JSON
        // can declare volumes.
        if total.contains_resource(checkpointed) {
            continue;
        }

        let conversion = checkpointed.conversion_from_configured();
        total = total.convert(std::slice::from_ref(&conversion)).map_err(|_| {
            let former = parse(&record.configured).unwrap_or_default();
            let is_alike = |part: &Resource| conversion.consumed.find_alike(part).is_some();
            let needed: Resources =
                reserved.iter().map(|part| part.conversion_from_configured().consumed).sum();
            RecoverError::Reservations {
                needed: resources_text(&needed.filter(is_alike)),
                available: resources_text(&configured.filter(is_alike)),
                former: resources_text(&former.filter(|part| part.name == checkpointed.name)),
            }
        })?;
    }
    Ok(total)
}

/// Checks the current configuration against the registered configuration.
pub(crate) fn check(
    policy: ReconfigurationPolicy,
    before: &v1::AgentInfo,
    after: &v1::AgentInfo,
) -> Result<(), RecoverError> {
    let additive = check_additive(before, after);
    match policy {
        ReconfigurationPolicy::Additive => additive,
        ReconfigurationPolicy::Equal => {
            let other_fix = match additive {
                Ok(()) => "allow additions with --reconfiguration-policy=additive, ",
                Err(_) => "",
            };
            check_equal(before, after).map_err(|error| match error {
                RecoverError::Incompatible { field, old_value, new_value, .. } => {
                    RecoverError::Incompatible { field, old_value, new_value, other_fix }
                }
                other => other,
            })
        }
    }
}

fn incompatible(field: impl Into<String>, old_value: String, new_value: String) -> RecoverError {
    RecoverError::Incompatible { field: field.into(), old_value, new_value, other_fix: "" }
}

/// Checks the hostname and the port, which no policy allows to change.
fn check_address(before: &v1::AgentInfo, after: &v1::AgentInfo) -> Result<(), RecoverError> {
    if before.hostname != after.hostname {
        return Err(incompatible(HOSTNAME, before.hostname.clone(), after.hostname.clone()));
    }
    if before.port != after.port {
        return Err(incompatible("port", before.port().to_string(), after.port().to_string()));
    }
    Ok(())
}

fn check_equal(before: &v1::AgentInfo, after: &v1::AgentInfo) -> Result<(), RecoverError> {
    check_address(before, after)?;
    if before.domain != after.domain {
        return Err(incompatible("domain", domain_text(before), domain_text(after)));
    }

    let check_same = |field, before: String, after: String| {
        if before == after {
            Ok(())
        } else {
            Err(incompatible(field, or_none(before), or_none(after)))
        }
    };
    check_same("resources", resources(before).to_string(), resources(after).to_string())?;
    check_same("attributes", attributes(before).to_string(), attributes(after).to_string())
}

/// Allows a new domain, new resources and new attributes. Existing values may grow, but must keep
/// their type.
fn check_additive(before: &v1::AgentInfo, after: &v1::AgentInfo) -> Result<(), RecoverError> {
    check_address(before, after)?;
    if before.domain.is_some() && before.domain != after.domain {
        return Err(incompatible("domain", domain_text(before), domain_text(after)));
    }

    let old = resources(before);
    let new = resources(after);
    for resource in old.iter() {
        if !new.contains(&old.filter(|other| other == resource)) {
            let is_same_kind = |other: &Resource| {
                other.name == resource.name && other.reservations == resource.reservations
            };
            let field = format!("resource {}", resource.name.as_str());
            let current = new.filter(is_same_kind);
            return Err(incompatible(
                field,
                Resources::from(resource.clone()).to_string(),
                resources_text(&current),
            ));
        }
    }

    let old = attributes(before);
    let new = attributes(after);
    for attribute in old.iter() {
        if !new
            .iter()
            .any(|other| other.name == attribute.name && is_same_or_larger(attribute, other))
        {
            let field = format!("attribute {}", attribute.name);
            let same_name = new.iter().filter(|other| other.name == attribute.name);
            let current: Vec<String> = same_name.map(|other| other.value.to_string()).collect();
            return Err(incompatible(
                field,
                attribute.value.to_string(),
                or_none(current.join("; ")),
            ));
        }
    }
    Ok(())
}

fn is_same_or_larger(before: &Attribute, after: &Attribute) -> bool {
    match (&before.value, &after.value) {
        (AttributeValue::Scalar(before), AttributeValue::Scalar(after)) => after >= before,
        (AttributeValue::Ranges(before), AttributeValue::Ranges(after)) => after.contains(before),
        (AttributeValue::Text(before), AttributeValue::Text(after)) => after == before,
        _ => false,
    }
}

/// Parses resources that were validated before they were checkpointed.
pub(super) fn resources(info: &v1::AgentInfo) -> Resources {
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

    /// Checks the change from `before` to `after` under the policies `Equal` and `Additive`, in
    /// that order. For each policy, returns the name of the rejected field, or `None` if the policy
    /// accepts the change.
    fn rejected_fields(before: &v1::AgentInfo, after: &v1::AgentInfo) -> [Option<String>; 2] {
        [ReconfigurationPolicy::Equal, ReconfigurationPolicy::Additive].map(|policy| {
            check(policy, before, after).err().map(|error| match error {
                RecoverError::Incompatible { field, .. } => field,
                other => other.to_string(),
            })
        })
    }

    #[track_caller]
    fn check_change(
        before: [&str; 2],
        after: [&str; 2],
        equal: Option<&str>,
        additive: Option<&str>,
    ) {
        let rejected_fields =
            rejected_fields(&info(before[0], before[1]), &info(after[0], after[1]));
        assert_eq!(rejected_fields, [equal, additive].map(|field| field.map(str::to_owned)));
    }

    /// Earlier releases did not limit the length of role names, so a checkpointed reservation may
    /// have a very long role.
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

        for (reduced, name) in [
            ("cpus:3;mem:1024;ports:[1-10];labels:{a,b}", "resource cpus"),
            ("cpus:4;mem:1024;ports:[2-20];labels:{a,b}", "resource ports"),
            ("cpus:4;mem:1024;ports:[1-10];labels:{b,c}", "resource labels"),
            ("cpus:4;ports:[1-10];labels:{a,b}", "resource mem"),
            ("cpus:4;mem:1024;ports:[1-10];labels:3", "resource labels"),
            ("cpus(eng):4;mem:1024;ports:[1-10];labels:{a,b}", "resource cpus"),
        ] {
            check_change(old, [reduced, ""], Some("resources"), Some(name));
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

        for (reduced, name) in [
            ("rack:a2;level:2;slots:[1-4]", "attribute rack"),
            ("rack:a1;level:1;slots:[1-4]", "attribute level"),
            ("rack:a1;level:2;slots:[1-3]", "attribute slots"),
            ("rack:a1;level:high;slots:[1-4]", "attribute level"),
            ("rack:a1;slots:[1-4]", "attribute level"),
        ] {
            check_change(old, ["cpus:1", reduced], Some("attributes"), Some(name));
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
        let old = info("cpus:4", "");
        let more = info("cpus:8", "");
        let error = check(ReconfigurationPolicy::Equal, &old, &more).expect_err("grew");
        assert_eq!(
            error.to_string(),
            "the agent's resources changed from 'cpus:4' to 'cpus:8' since it joined the cluster; \
             restore the old value, allow additions with --reconfiguration-policy=additive, or reboot \
             the machine, which ends its tasks. The agent then accepts the change, and keeps its id and \
             its volumes"
        );

        let error = check(ReconfigurationPolicy::Additive, &more, &old).expect_err("shrank");
        let expected = "resource cpus changed from 'cpus:8' to 'cpus:4' since it joined the cluster; \
                        restore the old value, or reboot";
        assert!(error.to_string().contains(expected), "{error}");

        let error = check(ReconfigurationPolicy::Additive, &more, &info("mem:1", ""));
        let error = error.expect_err("the change should be refused").to_string();
        assert!(error.contains("from 'cpus:8' to 'none'"), "{error}");
    }
}
