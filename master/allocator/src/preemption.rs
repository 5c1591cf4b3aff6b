//! The results of [`Allocator::preempt`](crate::Allocator::preempt) and
//! [`Allocator::rescind`](crate::Allocator::rescind).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::{AgentId, OfferId, Quantities, ResourceName, Scalar, format_duration};

use crate::Occupant;

/// The decision to take back unused offers of an agent for another framework's demand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rescission {
    pub agent: AgentId,
    pub offers: Vec<OfferId>,
}

/// The decision to make room on an agent for a framework in `role`.
#[derive(Clone, Debug, PartialEq)]
pub struct Preemption {
    pub role: Arc<str>,
    /// The scalar resources of the waiting task.
    pub demand: Quantities,
    pub agent: AgentId,
    /// The offers to rescind.
    pub offers: Vec<OfferId>,
    /// The containers to evict.
    pub victims: Vec<(Occupant, Entitlement)>,
}

/// The reason why a role may take resources from another role.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Entitlement {
    Guarantee,
    /// The weights at the first level of the role tree at which the two roles differ.
    Weight {
        own: f64,
        victim: f64,
    },
}

impl fmt::Display for Entitlement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guarantee => f.write_str("is below its guarantee"),
            Self::Weight { own, victim } => write!(f, "has the weight {own}, more than {victim}"),
        }
    }
}

/// The prospect of a waiting framework to get resources by preemption. Of several demands or
/// agents, the greatest value is reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PreemptionState {
    /// The framework has stated no demand that may preempt.
    NoDemand,
    NotEntitled,
    /// The last search of all agents failed.
    NoVictims,
    /// Several tasks would have to end only for their ports.
    TooManyPorts,
    /// The task lacks a large amount of a resource that the role's guarantee does not name.
    Unguaranteed(ResourceName),
    /// The task needs more of a resource than the unmet part of the role's guarantee.
    ExceedsGuarantee {
        name: ResourceName,
        needed: Scalar,
        unmet: Scalar,
    },
    /// The framework declined offers that fitted, and the search of the other agents failed.
    Declined,
    /// The master has just become the leader, and this many agents have not reregistered.
    AwaitsAgents(usize),
    /// The framework may preempt after this time without an offer.
    Waiting(Duration),
    Evicting,
}

impl fmt::Display for PreemptionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDemand => f.write_str(
                "cannot preempt: the framework has stated no waiting task that may preempt",
            ),
            Self::TooManyPorts => f.write_str(
                "cannot preempt: the task needs the ports of several tasks, and the limit is 1",
            ),
            Self::Unguaranteed(name) => write!(
                f,
                "cannot preempt: the agents lack {name} for the task, and the role has no guarantee of {name}"
            ),
            Self::ExceedsGuarantee { name, needed, unmet } => write!(
                f,
                "cannot preempt: the task needs {needed} {name}, but only {unmet} of the role's guarantee is unused"
            ),
            Self::Declined => f.write_str(
                "cannot preempt: the framework declined offers that fit, and no other agent has enough \
                 tasks that may be preempted",
            ),
            Self::NotEntitled => {
                f.write_str("cannot preempt: the role has no priority, and no unmet guarantee of a resource that the task needs")
            }
            Self::AwaitsAgents(count) => {
                write!(f, "cannot preempt until {count} more agents have found the new leader")
            }
            Self::Waiting(wait) => {
                write!(f, "may preempt after {} without an offer that fits", format_duration(*wait))
            }
            Self::NoVictims => {
                f.write_str("cannot preempt: no agent has enough tasks that may be preempted")
            }
            Self::Evicting => f.write_str("waits for preempted tasks to end"),
        }
    }
}
