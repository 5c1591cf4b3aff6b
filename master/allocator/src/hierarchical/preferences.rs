//! Offer preferences of a framework in one role.

use std::sync::Arc;

use mezzo_types::{Resource, is_same_or_subrole};

use super::agents::Agent;
use super::amounts::Amounts;
use crate::{Capabilities, Constraints, FrameworkOptions, Policy};

/// A framework's capabilities, minimum offer size and constraints in one role.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Preferences {
    pub(super) capabilities: Capabilities,
    /// The minimum offer size, as a list of alternatives. An offer must cover at least one. Empty
    /// means no minimum.
    pub(super) minimum: Arc<[Amounts]>,
    /// True if the framework sets its own minimum offer size instead of using the allocator's
    /// default.
    pub(super) has_own_minimum: bool,
    /// Offer constraints; `None` accepts any agent.
    pub(super) constraints: Option<Arc<Constraints>>,
    /// The allocation policy's constraints for the role.
    pub(super) policy_constraints: Option<Arc<Constraints>>,
}

impl Preferences {
    pub(super) fn new(
        options: &FrameworkOptions,
        role: &str,
        minimum: &Arc<[Amounts]>,
        policy: &Policy,
    ) -> Self {
        let custom = options.min_allocatable.get(role);
        Preferences {
            capabilities: options.capabilities,
            minimum: match custom {
                Some(custom) => custom.iter().map(Amounts::from).collect(),
                None => minimum.clone(),
            },
            has_own_minimum: custom.is_some(),
            constraints: options.constraints.get(role).cloned(),
            policy_constraints: policy.role_constraints.get(role).cloned(),
        }
    }

    /// Returns whether the role and the framework's capabilities allow the resource.
    pub(super) fn can_use(&self, role: &str, resource: &Resource) -> bool {
        let capabilities = self.capabilities;
        resource.reservation_role().is_none_or(|owner| is_same_or_subrole(role, owner))
            && (capabilities.revocable || !resource.revocable)
            && (capabilities.shared || !resource.shared)
            && (capabilities.reservation_refinement || resource.reservations.len() < 2)
    }

    /// Returns the cost of testing one agent against the framework's offer constraints and its own
    /// minimum offer size. The cost counts towards the work limit of an allocation pass. A cost of
    /// 1 equals testing one agent for a framework that sets neither.
    pub(super) fn extra_work(&self) -> usize {
        let alternatives = if self.has_own_minimum { self.minimum.len() } else { 0 };
        let constraints = self.constraints.iter().chain(&self.policy_constraints);
        alternatives + constraints.map(|constraints| constraints.extra_work()).sum::<usize>()
    }

    /// Returns whether the agent satisfies the constraints.
    pub(super) fn allows(&self, agent: &Agent) -> bool {
        let allows = |constraints: &Arc<Constraints>| constraints.allows(&agent.options);
        self.constraints.as_ref().is_none_or(allows)
    }
}

/// Returns whether an offer of `amounts` meets the minimum offer size. `minimum` lists
/// alternatives, of which the offer must cover one; an empty list means no minimum. An empty offer
/// never suffices, even if an alternative is all zeros.
pub(super) fn meets_minimum(amounts: &Amounts, minimum: &[Amounts], is_non_empty: bool) -> bool {
    is_non_empty
        && (minimum.is_empty() || minimum.iter().any(|alternative| amounts.covers(alternative)))
}
