//! The allocator decides which resources are offered to which framework.
//!
//! The master informs an [`Allocator`] of frameworks, agents, freed resources, filters, weights and quotas. The
//! allocator returns [`Allocation`]s, which the master turns into offers. It knows nothing of tasks, offers or the
//! network. It reads no clock and no entropy, so the same calls always give the same results.
//!
//! # Modules
//! - `allocator`: the trait, with its inputs and outputs.
//! - `constraints`: offer constraints on agent attributes.
//! - `explain`: reasons why a framework is or is not offered resources.
//! - `policy`: the weights and constraints of a plugin.
//! - `request`: requests for specific resources, without an offer.
//! - `hierarchical`: the built-in implementation, a role tree ordered by share, at random or by priority.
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
//!   - `hierarchical::hold_back`: agents held back for frameworks that need large offers.
//!   - `hierarchical::demands`, `preemption` and `victims`: when a framework preempts, on which agent, and which tasks.
//!   - `hierarchical::check`: invariant checks.
//!
//! # Guarantees
//! 1. Resources that `allocate` returns count as allocated until `recover` releases them.
//! 2. Per agent, allocated never exceeds total (`no-double-offer`).
//! 3. Work is proportional to the change: a pass visits only the agents and frameworks that events affected.
//! 4. `poll_timeout` returns when to call `allocate`: immediately for the first event after an idle period, otherwise
//!    at most [`AllocatorConfig::coalesce`] after the previous pass.

mod allocator;
mod constraints;
mod explain;
mod hierarchical;
mod policy;
mod preemption;
mod request;

pub use allocator::{
    AgentOptions, Allocation, Allocator, AllocatorConfig, Capabilities, FILTER_DURATION_MAX,
    FrameworkOptions, Quota, Sorter, Violation,
};
pub use constraints::{ConstraintError, Constraints, ExpressionMemory};
pub use explain::{AgentGroup, Claim, ClaimStanding, Explanation, Obstacle, QuotaUsage, Subject};
pub use hierarchical::HierarchicalAllocator;
pub use policy::{ClusterUsage, Policy, PolicyError, PolicyPeriod};
pub use preemption::{Entitlement, Occupancy, Occupant, OccupantId, Preemption, PreemptionState};
pub use request::{AgentRequest, Conflict, OutstandingOffer};
