//! The allocator decides which resources are offered to which framework.
//!
//! The master informs an [`Allocator`] of frameworks, agents, freed resources, filters, weights and
//! quotas. The allocator returns [`Allocation`]s, which the master turns into offers. It knows
//! nothing of tasks, offers or the network. It reads no clock and no entropy, so the same calls
//! always give the same results.
//!
//! # Modules
//! - `allocator`: the trait, with its inputs and outputs.
//! - `constraints`: offer constraints on agent attributes.
//! - `demand`: the tasks for which frameworks wait.
//! - `occupancy`, `preemption`: the master's offers and containers, and the decisions to end them
//!   for a demand.
//! - `explain`: reasons why a framework is or is not offered resources.
//! - `policy`: the weights and constraints of a plugin.
//! - `request`: requests for specific resources, without an offer.
//! - `hierarchical`: the built-in implementation, a role tree ordered by share, at random or by
//!   priority.
//!   - `hierarchical::events`: handlers for the master's calls.
//!   - `hierarchical::work_queue`: the work queue for passes.
//!   - `hierarchical::pass`: one allocation pass.
//!   - `hierarchical::requests`: decisions about requests without an offer.
//!   - `hierarchical::roles`: the role tree, with siblings in allocation order.
//!   - `hierarchical::amounts`: sums of scalars, and dominant shares.
//!   - `hierarchical::agents`: total, allocated and free resources of each agent.
//!   - `hierarchical::offer_filters`: decline filters.
//!   - `hierarchical::filter_budget`: the memory limit for the decline filters of a principal.
//!   - `hierarchical::quotas`: limits and guarantees of roles.
//!   - `hierarchical::demands`, `demand_changes` and `searches`: the demands, and when each demand
//!     looks for room.
//!   - `hierarchical::hold_back` and `held_agents`: agents held for demands, and their offers.
//!   - `hierarchical::claimant`: the test whether a demand would get an offer.
//!   - `hierarchical::stale_offers`: unused offers that are rescinded for a demand.
//!   - `hierarchical::preemption`, `victims` and `entitlement`: on which agent a demand preempts,
//!     which tasks, and why.
//!   - `hierarchical::check`: invariant checks.
//!
//! # Guarantees
//! 1. Resources that `allocate` returns count as allocated until `recover` releases them.
//! 2. Per agent, allocated never exceeds total (`no-double-offer`).
//! 3. Work is proportional to the change: a pass visits only the agents and frameworks that events
//!    affected.
//! 4. `poll_timeout` returns when to call `allocate`: immediately for the first event after an idle
//!    period, otherwise at most [`AllocatorConfig::coalesce`] after the previous pass.

mod allocator;
mod constraints;
mod demand;
mod explain;
mod hierarchical;
mod occupancy;
mod policy;
mod preemption;
mod request;

pub use allocator::{
    AgentOptions, Allocation, Allocator, AllocatorConfig, Capabilities, FILTER_DURATION_MAX,
    FrameworkOptions, Quota, Sorter, Violation,
};
pub use constraints::{ConstraintError, Constraints, ExpressionMemory};
pub use demand::{DEMANDS_MAX, Demand, OfferAnswer};
pub use explain::{
    AgentGroup, Claim, ClaimStanding, Explanation, Obstacle, OfferHolder, QuotaUsage, Subject,
};
pub use hierarchical::HierarchicalAllocator;
pub use occupancy::{HeldOffer, HeldOffers, Occupancy, Occupant, OccupantId};
pub use policy::{ClusterUsage, Policy, PolicyError, PolicyPeriod};
pub use preemption::{Entitlement, Preemption, PreemptionState, Rescission};
pub use request::{AgentRequest, Conflict, OutstandingOffer};
