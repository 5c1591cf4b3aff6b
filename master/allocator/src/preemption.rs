//! The inputs and results of [`Allocator::preempt`](crate::Allocator::preempt).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::{
    AgentId, ExecutorId, FrameworkId, OfferId, Quantities, Resources, TaskId, format_duration,
};

/// The offers and containers in the cluster. The allocator itself knows only their sums.
pub trait Occupancy {
    /// Returns the agent's offers, and its containers from the newest to the oldest.
    fn occupants(&self, agent: &AgentId) -> Vec<Occupant>;

    /// Returns whether the framework holds an offer in the role.
    fn has_offer(&self, framework: &FrameworkId, role: &str) -> bool;
}

/// An offer or a container that holds resources on an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct Occupant {
    pub id: OccupantId,
    pub framework: FrameworkId,
    pub role: String,
    pub resources: Resources,
}

/// The id of an [`Occupant`] within its framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OccupantId {
    Offer(OfferId),
    /// A command task.
    Task(TaskId),
    /// An executor with all its tasks.
    Executor(ExecutorId),
}

/// The decision to make room on an agent for a framework in `role`.
#[derive(Clone, Debug, PartialEq)]
pub struct Preemption {
    pub role: Arc<str>,
    /// The framework's minimum offer size.
    pub demand: Quantities,
    pub agent: AgentId,
    /// The offers to rescind and the containers to evict.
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

/// The prospect of a waiting framework to get resources by preemption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreemptionState {
    /// The framework has no minimum offer size.
    NoDemand,
    NotEntitled,
    /// The master has just become the leader, and this many agents have not reregistered.
    AwaitsAgents(usize),
    /// The framework may preempt after this time without an offer.
    Waiting(Duration),
    /// The last search of all agents failed.
    NoVictims,
    Evicting,
}

impl fmt::Display for PreemptionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDemand => {
                f.write_str("cannot preempt: the framework does not set min_allocatable_resources")
            }
            Self::NotEntitled => {
                f.write_str("cannot preempt: the role has no unmet guarantee and no priority")
            }
            Self::AwaitsAgents(count) => {
                write!(f, "cannot preempt until {count} more agents have found the new leader")
            }
            Self::Waiting(wait) => {
                write!(f, "may preempt after {} without an offer", format_duration(*wait))
            }
            Self::NoVictims => {
                f.write_str("cannot preempt: no agent has enough tasks that may be preempted")
            }
            Self::Evicting => f.write_str("waits for preempted tasks to end"),
        }
    }
}
