//! Types that explain why a framework is or is not offered resources.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::v1::master::PolicyValues;
use mezzo_types::{AgentId, FrameworkId, Quantities, ResourceName, Resources};

use crate::{PolicyPeriod, PreemptionState, Quota};

/// The framework, role or agent to explain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Framework(FrameworkId),
    /// A role and its descendants.
    Role(String),
    Agent(AgentId),
}

/// A snapshot of the allocator's state that explains the offers for a framework, role or agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// One entry per relevant framework and role, in the order in which they get offers. Suppressed
    /// and disconnected frameworks come last.
    pub claims: Vec<Claim>,
    /// Number of entries that were omitted from `claims` to limit the work in a large cluster.
    pub omitted: u64,
    /// Quotas of the roles that appear in `claims`, and of their ancestors.
    pub quotas: BTreeMap<Arc<str>, QuotaUsage>,
    /// Free resources of the agent; empty if the subject is not an agent.
    pub free: Resources,
    /// The agent's pool of revocable resources.
    pub revocable: Quantities,
    /// The revocable resources in the agent's offers, tasks and executors.
    pub borrowed: Quantities,
    /// Number of agents that are not offered because they are deactivated, draining or
    /// disconnected.
    pub inactive_agents: u64,
    /// Set while a plugin's policy applies.
    pub policy: Option<PolicyPeriod>,
}

/// The allocation state of one framework in one role.
#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    pub framework: FrameworkId,
    pub role: Arc<str>,
    pub standing: ClaimStanding,
    /// The operator's weight of the role.
    pub weight: f64,
    /// The values of a plugin's policy. The role's weight is that of the nearest ancestor if the
    /// role has none.
    pub policy: Option<PolicyValues>,
    /// The framework's dominant resource, and the framework's share of that resource in the
    /// cluster, from 0 to 1.
    pub dominant: Option<(ResourceName, f64)>,
    /// Resources held in offers, tasks and executors.
    pub held: Quantities,
    /// Active agents with free resources, grouped by the reason why they are not offered to the
    /// framework.
    pub agents: Vec<AgentGroup>,
    /// `None` if preemption is off, or the framework wants no offers.
    pub preemption: Option<PreemptionState>,
    /// The other frameworks that hold offers with resources that this claim could use, oldest offer
    /// first.
    pub offer_holders: Vec<OfferHolder>,
}

/// A framework that holds offers and has not answered them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferHolder {
    pub framework: FrameworkId,
    /// The framework's name. The allocator does not know it, and leaves it empty.
    pub name: String,
    pub offers: u64,
    /// Age of the oldest offer.
    pub held_for: Duration,
}

/// The offer state of a framework in a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimStanding {
    /// The framework waits for offers. `before` is the number of (framework, role) pairs that get
    /// offers before it.
    Waiting {
        before: u64,
    },
    Suppressed,
    Disconnected,
}

/// A group of agents that are not offered to a framework for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentGroup {
    /// The reason why these agents are not offered. `None` means that nothing prevents an offer,
    /// although a framework earlier in the allocation order may get the agents first.
    pub obstacle: Option<Obstacle>,
    pub agents: u64,
    pub example: AgentId,
}

/// A quota and its current consumption.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage {
    pub quota: Quota,
    pub consumed: Quantities,
}

/// The reason why an agent is not offered to a framework in a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The agent has GPUs, and the framework lacks the `GPU_RESOURCES` capability.
    Gpus,
    /// The agent is in a remote region, and the framework lacks the `REGION_AWARE` capability.
    Region,
    /// The agent is suspect or shutting down, and the framework has the `AGENT_CONDITIONS`
    /// capability.
    Condition,
    /// The resources available to the framework are below the minimum size of an offer.
    BelowMinimum,
    /// The role's quota limit leaves too little for an offer.
    Limit,
    /// The resources are kept free for roles with unmet guarantees.
    Headroom,
    /// The framework declined these resources. The earliest decline filter expires at `until_ns`,
    /// in monotonic nanoseconds.
    Refused { until_ns: u64 },
    /// The framework's constraints exclude the agent.
    Constraints,
    /// The allocation policy's constraints for the role exclude the agent.
    Policy,
    /// The agent is held back for another framework that waits for a large offer.
    HeldBack,
    /// The framework limits its offers to its demands, and the agent fits none of these demands.
    Demands,
}

impl Obstacle {
    /// Returns whether both obstacles are the same variant.
    pub(crate) fn is_same_variant(&self, other: &Obstacle) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Obstacle::Gpus => "the agent has GPUs and the framework lacks GPU_RESOURCES",
            Obstacle::Region => {
                "the agent is in another region and the framework lacks REGION_AWARE"
            }
            Obstacle::Condition => "the agent does not answer, or is shutting down",
            Obstacle::BelowMinimum => "the free resources are below the minimum offer size",
            Obstacle::Limit => "the role has reached its quota limit",
            Obstacle::Headroom => {
                "the resources are kept free for the quota guarantees of other roles"
            }
            Obstacle::Refused { .. } => "the framework declined these resources",
            Obstacle::Constraints => "the offer constraints exclude the agent",
            Obstacle::Demands => "the agent fits none of the framework's demands",
            Obstacle::Policy => "the allocation policy excludes the agent",
            Obstacle::HeldBack => "the agent is held back for another framework",
        })
    }
}
