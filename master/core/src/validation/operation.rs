//! Validation of resource operations against the caller and the agent's resources.
//! `mezzo_types::ResourceOperation` has the rules that need no context.

use std::collections::BTreeSet;

use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_types::{Resource, ResourceOperation, Resources};

use crate::frameworks::Framework;
use crate::refusal::{Refusal, invalid};

/// Maximum length of a volume's role. The agent uses the whole role as one directory name, which
/// Linux limits to this length.
const VOLUME_ROLE_BYTES_MAX: usize = 255;

/// Context for validating an operation.
pub(crate) struct Context<'a> {
    pub(crate) caller: Caller<'a>,
    /// The caller's principal, if known.
    pub(crate) principal: Option<&'a str>,
    /// The agent's total resources, as they will be once all pending operations are applied.
    pub(crate) total: &'a Resources,
    /// Volumes that a DESTROY names and that tasks on the agent still use. They are listed without
    /// their allocation role.
    pub(crate) used: &'a Resources,
}

pub(crate) enum Caller<'a> {
    /// A framework, and the allocation role of its offers.
    Framework(&'a Framework, &'a str),
    Operator,
}

/// Validates a resource operation. The caller prefixes the error text with the operation's type and
/// the agent.
pub(crate) fn check(operation: &ResourceOperation, context: &Context<'_>) -> Result<(), Refusal> {
    check_allocation_role(operation, context)?;
    match operation {
        ResourceOperation::Reserve { source, resources } => {
            for resource in resources.iter() {
                check_reserve(resource, context)?;
            }
            check_added_reservations(source, resources, context)
        }
        ResourceOperation::Create { volumes } => check_create(volumes, context),
        ResourceOperation::Destroy { volumes } => check_destroy(volumes, context),
        ResourceOperation::Unreserve { .. }
        | ResourceOperation::Grow { .. }
        | ResourceOperation::Shrink { .. } => Ok(()),
    }
}

/// Checks the allocation role: it must be the offers' role for a framework, and unset for an
/// operator.
fn check_allocation_role(
    operation: &ResourceOperation,
    context: &Context<'_>,
) -> Result<(), Refusal> {
    let consumed = operation.consumed();
    let resources = consumed.iter();
    for resource in resources {
        match (&context.caller, resource.allocation_role.as_deref()) {
            (Caller::Framework(_, role), Some(allocation_role)) if allocation_role == *role => {}
            (Caller::Framework(_, role), allocation_role) => {
                return Err(invalid!(
                    "{resource} has allocation_info.role '{}' but the offers are allocated to role \
                     '{role}'",
                    allocation_role.unwrap_or_default()
                ));
            }
            (Caller::Operator, None) => {}
            (Caller::Operator, Some(allocation_role)) => {
                return Err(invalid!(
                    "{resource} has allocation_info.role '{allocation_role}': an operator call can use only \
                     unallocated resources; omit allocation_info"
                ));
            }
        }
    }
    Ok(())
}

fn check_reserve(resource: &Resource, context: &Context<'_>) -> Result<(), Refusal> {
    let role = resource.reservation_role().unwrap_or_default();
    mezzo_types::validate_role(role)
        .map_err(|error| invalid!("reserve.resources is invalid: {error}"))?;

    if let Caller::Framework(framework, offered_role) = &context.caller {
        if role != *offered_role {
            return Err(invalid!(
                "{resource} is to be reserved for role '{role}' but was offered to role '{offered_role}': a framework \
                 can only reserve for the role of the offer"
            ));
        }
        if !framework.roles().contains(role) {
            let roles = framework.roles().iter().map(|role| format!("'{role}'"));
            return Err(invalid!(
                "{resource} is to be reserved for role '{role}' but the framework is not subscribed to that \
                 role: its roles are {}",
                roles.collect::<Vec<_>>().join(", ")
            ));
        }
    }

    let claimed = resource.reservations.last().and_then(|top| top.principal.as_deref());
    check_principal(resource, "reservations[].principal", claimed, context)
}

/// Checks the principal of every reservation that is in `resources` but not in `source`. A RESERVE
/// with an explicit source can add several levels at once.
fn check_added_reservations(
    source: &Resources,
    resources: &Resources,
    context: &Context<'_>,
) -> Result<(), Refusal> {
    let existing: BTreeSet<_> =
        source.iter().flat_map(|resource| resource.reservations.iter()).collect();
    for resource in resources.iter() {
        for added in resource.reservations.iter().filter(|level| !existing.contains(level)) {
            check_principal(
                resource,
                "reservations[].principal",
                added.principal.as_deref(),
                context,
            )?;
        }
    }
    Ok(())
}

/// Checks that `claimed`, the principal in a reservation or volume, is the caller's own principal.
/// A caller without a principal may name any principal.
fn check_principal(
    resource: &Resource,
    field: &str,
    claimed: Option<&str>,
    context: &Context<'_>,
) -> Result<(), Refusal> {
    match (context.principal, claimed) {
        (Some(principal), None) => Err(invalid!(
            "{resource} has no {field}: set it to the caller's principal, '{principal}'"
        )),
        (Some(principal), Some(claimed)) if principal != claimed => Err(invalid!(
            "{resource} has {field} '{claimed}' but the caller's principal is '{principal}'"
        )),
        _ => Ok(()),
    }
}

fn check_create(volumes: &Resources, context: &Context<'_>) -> Result<(), Refusal> {
    let key = |volume: &Resource| {
        let role = volume.reservation_role().unwrap_or_default().to_owned();
        Some((role, volume.persistence_id()?.to_owned()))
    };
    let taken: BTreeSet<_> = context.total.iter().filter_map(key).collect();

    for volume in volumes.iter() {
        let id = volume.persistence_id().unwrap_or_default();
        let role = volume.reservation_role().unwrap_or_default();
        if role.len() > VOLUME_ROLE_BYTES_MAX {
            return Err(invalid!(
                "the role name of volume '{id}' is {} bytes long: the limit is {VOLUME_ROLE_BYTES_MAX}, because the \
                 agent names a directory after the role; use a role with a shorter name",
                role.len()
            ));
        }
        if key(volume).is_some_and(|key| taken.contains(&key)) {
            return Err(invalid!(
                "the persistence id '{id}' is in use on the agent by another volume of role '{role}'"
            ));
        }
        if let Caller::Framework(framework, _) = &context.caller
            && volume.shared
            && !framework.has_capability(Capability::SharedResources)
        {
            return Err(invalid!(
                "the volume {volume} is shared, but the framework has no SHARED_RESOURCES capability"
            ));
        }

        let persistence = volume.disk.as_deref().and_then(|disk| disk.persistence.as_ref());
        let claimed = persistence.and_then(|persistence| persistence.principal.as_deref());
        check_principal(volume, "disk.persistence.principal", claimed, context)?;
    }
    Ok(())
}

fn check_destroy(volumes: &Resources, context: &Context<'_>) -> Result<(), Refusal> {
    for volume in volumes.unallocated().iter() {
        if !context.total.contains_resource(volume) {
            return Err(invalid!("the agent has no persistent volume {volume}"));
        }
        if context.used.contains_resource(volume) {
            return Err(invalid!("a task uses the persistent volume {volume}: end the task first"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mezzo_types::{Labels, Reservation, ReservationKind};

    use super::*;

    /// Returns one CPU with a dynamic reservation for each pair of role and principal.
    fn cpu(levels: &[(&str, &str)]) -> Resources {
        let level = |&(role, principal): &(&str, &str)| Reservation {
            role: role.into(),
            kind: ReservationKind::Dynamic,
            principal: Some(principal.into()),
            labels: Labels::default(),
        };
        let stack: Vec<_> = levels.iter().map(level).collect();
        let unreserved = Resources::parse("cpus:1", "*").expect("valid resources");
        unreserved.map(|resource| resource.reservations = stack.clone().into())
    }

    #[test]
    fn every_added_reservation_must_name_the_caller() {
        let empty = Resources::default();
        let context = Context {
            caller: Caller::Operator,
            principal: Some("ann"),
            total: &empty,
            used: &empty,
        };
        let refine = |source: &[(&str, &str)], parent_principal: &str| {
            let resources = cpu(&[("eng", parent_principal), ("eng/web", "ann")]);
            check(&ResourceOperation::Reserve { source: cpu(source), resources }, &context)
        };

        assert_eq!(refine(&[], "ann"), Ok(()));
        assert_eq!(refine(&[("eng", "ops")], "ops"), Ok(()));

        let error = refine(&[], "ops").expect_err("ann may not reserve as ops");
        assert!(
            error.message.contains("principal 'ops' but the caller's principal is 'ann'"),
            "{error}"
        );
        refine(&[("eng", "ann")], "ops").expect_err("ann may not assign her reservation to ops");
    }
}
