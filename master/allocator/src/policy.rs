//! The allocation policy of a plugin, and the usage from which the plugin computes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::plugin::v1::{self as wire, AllocationPolicy};
use mezzo_proto::v1::master::PolicyValues;
use mezzo_proto::v1::scheduler::offer_constraints::RoleConstraints;
use mezzo_types::{FrameworkId, Principal, Quantities};

use crate::{ConstraintError, Constraints, ExpressionMemory};

/// Maximum number of weights and constraints. Applying that many takes milliseconds, during which
/// no offers are made. After a larger policy, the previous policy stays until it lapses.
const ENTRIES_MAX: usize = 10_000;
const VALID_FOR_DEFAULT: Duration = Duration::from_secs(60);

/// Validated weights and constraints that apply for a limited time. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    pub(crate) role_weights: BTreeMap<String, f64>,
    pub(crate) framework_weights: BTreeMap<String, f64>,
    pub(crate) role_constraints: BTreeMap<String, Arc<Constraints>>,
    pub(crate) valid_for: Duration,
}

/// The reason why a policy is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum PolicyError {
    #[error("the policy has {0} weights and constraints, but the limit is {ENTRIES_MAX}")]
    TooLarge(usize),
    #[error("invalid weight {weight} for '{name}': must be positive and finite")]
    Weight { name: String, weight: f64 },
    #[error("role_constraints['{0}'] must have at least one group, and no empty group")]
    EmptyGroup(String),
    #[error("role_constraints['{role}'].groups[{group}].attribute_constraints[{index}].{error}")]
    Constraint { role: String, group: usize, index: usize, error: ConstraintError },
    #[error("valid_for must be positive")]
    ValidFor,
}

impl Policy {
    /// Validates a plugin's message. Slow if it has regular expressions.
    ///
    /// # Errors
    /// Returns the first invalid part.
    pub fn from_proto(message: AllocationPolicy) -> Result<Self, PolicyError> {
        let AllocationPolicy { role_weights, framework_weights, role_constraints, valid_for } =
            message;
        let groups = role_constraints.values().flat_map(|constraints| &constraints.groups);
        let constraints: usize = groups.map(|group| group.attribute_constraints.len()).sum();
        let entries = role_weights.len() + framework_weights.len() + constraints;
        if entries > ENTRIES_MAX {
            return Err(PolicyError::TooLarge(entries));
        }

        for (name, &weight) in role_weights.iter().chain(&framework_weights) {
            if !weight.is_finite() || weight <= 0.0 {
                return Err(PolicyError::Weight { name: name.clone(), weight });
            }
        }

        let valid_for = match valid_for {
            None => VALID_FOR_DEFAULT,
            Some(time) => {
                Duration::try_from_secs_f64(time.seconds as f64 + f64::from(time.nanos) / 1e9)
                    .ok()
                    .filter(|time| !time.is_zero())
                    .ok_or(PolicyError::ValidFor)?
            }
        };

        let mut memory = ExpressionMemory::default();
        let role_constraints = role_constraints
            .into_iter()
            .map(|(role, message)| parse_constraints(role, &message, &mut memory))
            .collect::<Result<_, _>>()?;
        Ok(Policy { role_weights, framework_weights, role_constraints, valid_for })
    }

    /// Returns the values for a framework in a role, or `None` if the policy has none.
    pub(crate) fn values(&self, framework: &FrameworkId, role: &str) -> Option<PolicyValues> {
        let mut roles = mezzo_types::role_and_ancestors(role);
        let values = PolicyValues {
            role_weight: roles.find_map(|role| self.role_weights.get(role).copied()),
            framework_weight: self.framework_weights.get(framework.as_str()).copied(),
            constrained: self.role_constraints.contains_key(role),
        };
        (values != PolicyValues::default()).then_some(values)
    }
}

fn parse_constraints(
    role: String,
    message: &RoleConstraints,
    memory: &mut ExpressionMemory,
) -> Result<(String, Arc<Constraints>), PolicyError> {
    let groups = &message.groups;
    if groups.is_empty() || groups.iter().any(|group| group.attribute_constraints.is_empty()) {
        return Err(PolicyError::EmptyGroup(role));
    }
    match Constraints::from_proto(message, memory) {
        Ok(constraints) => Ok((role, Arc::new(constraints))),
        Err((group, index, error)) => Err(PolicyError::Constraint { role, group, index, error }),
    }
}

/// The time during which a policy applies, in monotonic nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyPeriod {
    pub since_ns: u64,
    pub until_ns: u64,
}

/// The scalar resources of the cluster, and of each framework in each of its roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterUsage {
    pub(crate) total: Quantities,
    pub(crate) frameworks: Vec<FrameworkUsage>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FrameworkUsage {
    pub(crate) id: FrameworkId,
    pub(crate) principal: Option<Principal>,
    pub(crate) role: Arc<str>,
    pub(crate) allocated: Quantities,
    pub(crate) suppressed: bool,
}

impl ClusterUsage {
    /// Builds the message. This step copies all names, so it belongs outside the leader loop.
    pub fn to_proto(&self) -> wire::Usage {
        let amounts = |quantities: &Quantities| {
            quantities.iter().map(|(name, amount)| (name.to_string(), amount.to_f64())).collect()
        };
        let frameworks = self.frameworks.iter().map(|usage| wire::usage::Framework {
            id: usage.id.to_string(),
            principal: usage.principal.as_deref().unwrap_or_default().to_owned(),
            role: usage.role.to_string(),
            allocated: amounts(&usage.allocated),
            suppressed: usage.suppressed,
        });
        wire::Usage { total: amounts(&self.total), frameworks: frameworks.collect() }
    }
}
