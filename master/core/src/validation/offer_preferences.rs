//! Validation of offer filters and offer constraints (Mesos: `src/common/validation.cpp` and
//! `src/master/allocator/mesos/offer_constraints_filter.cpp`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_master_allocator::{Constraints, ExpressionMemory};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::OfferConstraints;
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;
use prost::Message;

use crate::refusal::{Refusal, invalid};

/// Maximum number of constraints in one call. Each is stored and evaluated against agents.
pub(super) const CONSTRAINTS_MAX: usize = 1000;

/// Maximum size of the constraints in one call. They are stored for as long as the framework
/// exists.
const CONSTRAINTS_BYTES_MAX: usize = 1 << 20;

/// A framework's parsed offer constraints.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConstraintsOfRoles {
    pub(crate) by_role: BTreeMap<String, Arc<Constraints>>,
    /// The constraints as the framework sent them, which the operator API shows.
    pub(crate) original: Arc<OfferConstraints>,
}

/// Checks `framework_info.offer_filters`.
pub(crate) fn offer_filters(info: &v1::FrameworkInfo) -> Result<(), Refusal> {
    for (role, filters) in &info.offer_filters {
        let field = format!("framework_info.offer_filters['{role}'].min_allocatable_resources");
        let alternatives = filters.min_allocatable_resources.iter().flat_map(|min| &min.quantities);
        for (index, alternative) in alternatives.enumerate() {
            let field = format!("{field}.quantities[{index}]");
            if alternative.quantities.is_empty() {
                return Err(invalid!("{field} is empty: it must name at least one resource"));
            }
            for (name, quantity) in &alternative.quantities {
                let value = quantity.value;
                if !(value == 0.0 || value.is_normal() && value > 0.0) {
                    return Err(invalid!(
                        "invalid amount {value} for resource '{name}' in {field}: must be zero or a \
                         positive number"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Parses `offer_constraints` by role. `call_field` is the name of the enclosing field, for errors.
pub(crate) fn offer_constraints(
    call_field: &str,
    constraints: Option<&OfferConstraints>,
    roles: &BTreeSet<String>,
) -> Result<ConstraintsOfRoles, Refusal> {
    let groups = constraints.iter().flat_map(|all| all.role_constraints.values());
    let groups = groups.flat_map(|role_constraints| &role_constraints.groups);
    let count: usize = groups.map(|group| group.attribute_constraints.len()).sum();
    if count > CONSTRAINTS_MAX {
        return Err(invalid!(
            "{call_field}.offer_constraints has {count} constraints: it may have at most {CONSTRAINTS_MAX}"
        ));
    }

    let bytes = constraints.map_or(0, Message::encoded_len);
    if bytes > CONSTRAINTS_BYTES_MAX {
        return Err(invalid!(
            "{call_field}.offer_constraints has {bytes} bytes: it may have at most {CONSTRAINTS_BYTES_MAX}"
        ));
    }

    let mut memory = ExpressionMemory::default();
    let mut by_role = BTreeMap::new();
    for (role, role_constraints) in constraints.iter().flat_map(|all| &all.role_constraints) {
        let field = format!("{call_field}.offer_constraints.role_constraints['{role}']");
        if !roles.contains(role) {
            return Err(invalid!(
                "{field} is for a role in which the framework is not subscribed: its roles are [{}]",
                roles.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
            ));
        }
        let constraints = self::role_constraints(&field, role_constraints, &mut memory)?;
        by_role.insert(role.clone(), Arc::new(constraints));
    }

    let original = Arc::new(constraints.cloned().unwrap_or_default());
    Ok(ConstraintsOfRoles { by_role, original })
}

/// Parses the constraints in `field`.
pub(super) fn role_constraints(
    field: &str,
    constraints: &RoleConstraints,
    memory: &mut ExpressionMemory,
) -> Result<Constraints, Refusal> {
    if constraints.groups.is_empty() {
        return Err(invalid!("{field}.groups is empty: it must have at least one group"));
    }
    if let Some(index) = constraints.groups.iter().position(|g| g.attribute_constraints.is_empty())
    {
        return Err(invalid!(
            "{field}.groups[{index}].attribute_constraints is empty: a group must have at least \
             one constraint"
        ));
    }

    Constraints::from_proto(constraints, memory).map_err(|(group, index, error)| {
        invalid!("{field}.groups[{group}].attribute_constraints[{index}].{error}")
    })
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::scheduler::AttributeConstraint;
    use mezzo_proto::v1::scheduler::offer_constraints::role_constraints::Group;

    use super::*;

    #[test]
    fn rejects_too_many_constraints_before_parsing() {
        let constraint = AttributeConstraint::default();
        let group = |count| Group { attribute_constraints: vec![constraint.clone(); count] };
        let role = RoleConstraints { groups: vec![group(1000), group(1)] };
        let constraints = OfferConstraints { role_constraints: [("*".to_owned(), role)].into() };
        let roles = BTreeSet::from(["*".to_owned()]);
        let refused = offer_constraints("subscribe", Some(&constraints), &roles).expect_err("many");
        assert_eq!(
            refused.message,
            "subscribe.offer_constraints has 1001 constraints: it may have at most 1000"
        );
    }
}
