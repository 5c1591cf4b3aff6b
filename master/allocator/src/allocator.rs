//! The [`Allocator`] trait and the types of its inputs and outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::{
    AgentId, Attributes, Conversion, ConversionError, FrameworkId, Now, OfferId, Principal,
    Quantities, ResourceName, Resources, Scalar,
};

use crate::{
    AgentRequest, ClusterUsage, Conflict, Constraints, Demand, Explanation, Occupancy, OfferAnswer,
    Policy, Preemption, Rescission, Subject,
};

/// Maximum duration of a decline filter; longer durations are clamped.
pub const FILTER_DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Decides which framework is offered which agent's free resources, in which role.
///
/// Roles are full paths (`eng/web`), which the caller must validate. Unknown and removed ids are
/// ignored, because a late message about them is not an error.
pub trait Allocator: Send {
    /// Adds a framework that subscribed or was recovered. It starts active.
    ///
    /// Resources that it already holds on agents (see [`Allocator::add_agent`]) count towards its
    /// share immediately. Adding a known framework updates and activates it.
    fn add_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions);

    /// Replaces the options of a framework and clears its filters in the roles that it left. Its
    /// resources in those roles stay allocated until they are recovered.
    fn update_framework(&mut self, now: Now, framework: &FrameworkId, options: FrameworkOptions);

    /// Removes a framework and its filters. Its resources stay allocated until they are recovered.
    fn remove_framework(&mut self, framework: &FrameworkId);

    /// Resumes offers to a framework that reconnected. Its filters were cleared when it was
    /// deactivated.
    fn activate_framework(&mut self, now: Now, framework: &FrameworkId);

    /// Stops offers to a disconnected framework and clears its filters and offer constraints. The
    /// framework sends the constraints again when it resubscribes. Its resources stay allocated;
    /// the caller must recover the offers that it rescinds.
    fn deactivate_framework(&mut self, framework: &FrameworkId);

    /// Stops offers to the framework in `roles` until it revives them. An empty list means all of
    /// its roles.
    fn suppress(&mut self, framework: &FrameworkId, roles: &[String]);

    /// Ends suppression and clears the framework's filters in `roles`. An empty list means all of
    /// its roles.
    fn revive(&mut self, now: Now, framework: &FrameworkId, roles: &[String]);

    /// Replaces the tasks for which a connected framework waits in one of its roles. From then on,
    /// its minimum offer size no longer counts as a demand there. The demands end when the
    /// framework is deactivated or leaves the role.
    fn set_demands(&mut self, now: Now, framework: &FrameworkId, role: &str, demands: Vec<Demand>);

    /// Sets whether the framework's demands in `role` describe all its waiting tasks. If so, free
    /// agents that fit no demand need not be offered. The limit ends together with the demands.
    fn limit_offers(&mut self, now: Now, framework: &FrameworkId, role: &str, is_limited: bool);

    /// Adds an agent that registered. It starts active.
    ///
    /// `used` lists the resources already in use, by framework and role; the frameworks need not be
    /// known. A known agent is replaced, and its previous allocations are dropped.
    fn add_agent(
        &mut self,
        now: Now,
        agent: &AgentId,
        total: Resources,
        used: BTreeMap<(FrameworkId, String), Resources>,
        options: AgentOptions,
    );

    /// Replaces the agent's total resources. Allocations stay even if they exceed the new total; an
    /// overcommitted resource is not offered until the excess is recovered.
    fn update_agent(&mut self, now: Now, agent: &AgentId, total: Resources);

    /// Replaces the agent's pool of revocable resources. Borrowed resources count towards their
    /// holder's share, but the pool is not part of the cluster's total. Allocations stay even if
    /// they exceed the pool.
    fn set_revocable(&mut self, now: Now, agent: &AgentId, pool: Resources);

    /// Sets or clears the agent's scheduled maintenance, in nanoseconds since the Unix epoch. It
    /// affects only demands.
    fn set_maintenance(&mut self, agent: &AgentId, window: Option<Range<i64>>);

    /// Sets whether the agent is suspect or shutting down. Such an agent is not offered to
    /// frameworks with [`Capabilities::agent_conditions`]. Adding the agent again clears the mark.
    fn set_condition(&mut self, now: Now, agent: &AgentId, has_condition: bool);

    /// Removes an agent with its allocations and filters.
    fn remove_agent(&mut self, agent: &AgentId);

    /// Allows the agent's resources to be offered.
    fn activate_agent(&mut self, now: Now, agent: &AgentId);

    /// Stops offering the agent's resources until it is activated. Existing allocations stay.
    fn deactivate_agent(&mut self, agent: &AgentId);

    /// Sets the weight of a role (default 1): twice the weight of a sibling gives twice its share.
    /// The role need not exist yet. A weight that is not positive is ignored.
    fn set_weight(&mut self, now: Now, role: &str, weight: f64);

    /// Replaces the plugin's policy, which overrides the weights until it lapses. Existing
    /// allocations stay, and preemption ignores the policy's weights.
    fn set_policy(&mut self, now: Now, policy: Policy);

    /// Returns the input of the policy plugin. Visits every framework, but no agent.
    fn usage(&self) -> ClusterUsage;

    /// Replaces the quota of a role. Roles have no quota by default.
    ///
    /// A role consumes the reservations of its subtree, used or not, plus the unreserved resources
    /// allocated to the subtree. Offers of unreserved resources stay within the limits of the role
    /// and its ancestors, and leave enough free resources to meet every guarantee. Existing
    /// allocations are not revoked.
    fn set_quota(&mut self, now: Now, role: &str, quota: Quota);

    /// Returns the consumption of a role, including its offers. Empty if the role has no quota.
    fn quota_consumption(&self, role: &str) -> Quantities;

    /// Returns the resources that are available for quota guarantees: all resources on active
    /// agents that are not allocated, reserved or revocable.
    fn quota_headroom(&self) -> Quantities;

    /// Returns the unallocated resources of the agent, or `None` if the agent is unknown.
    fn available(&self, agent: &AgentId) -> Option<Resources>;

    /// Records an *awaited* agent: an agent that is known from before a failover and has not
    /// reregistered yet. Its reservations and the resources charged to it count towards quotas
    /// until the agent is added or removed.
    fn await_agent(&mut self, agent: &AgentId, total: Resources);

    /// Adds to the resources that `role` uses on an agent that has not reregistered since the
    /// master failover.
    fn charge_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources);

    /// Subtracts from the resources that `role` uses on an agent that has not reregistered since
    /// the master failover.
    fn recover_awaited(&mut self, agent: &AgentId, role: &str, resources: &Resources);

    /// Counts resources as allocated although `allocate` did not return them, for example for a
    /// task that an agent reports after a failover. The allocation role is taken from `resources`.
    fn charge(&mut self, framework: &FrameworkId, agent: &AgentId, resources: &Resources);

    /// Releases allocated resources: a declined or rescinded offer, the unused part of an accepted
    /// offer, or the resources of a finished task. The allocation role is taken from `resources`.
    ///
    /// `refuse_for` sets a decline filter: for that duration, the framework is not offered these
    /// resources, or a subset, from this agent in this role. `Some(ZERO)` is raised to
    /// [`AllocatorConfig::min_filter_duration`]. `None` sets no filter. The duration is shortened
    /// while the decline filters of the framework's principal use too much memory.
    /// Recovering resources that were not allocated changes nothing and makes `check_invariants`
    /// fail.
    fn recover(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    );

    /// Applies conversions to resources that the framework holds on the agent, and to the agent's
    /// total. The allocation role is taken from the resources and must be the same in all steps.
    ///
    /// # Errors
    /// Fails without changes if the framework does not hold the resources that a step consumes.
    fn convert_allocated(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError>;

    /// Applies conversions to unallocated resources of the agent.
    ///
    /// # Errors
    /// Fails without changes if a step consumes resources that are missing or allocated.
    fn convert_available(
        &mut self,
        now: Now,
        agent: &AgentId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError>;

    /// Records that an offer ended for any reason, so that its shared volumes can be offered again,
    /// even while tasks use them. Call this before recovering any of the offer's resources.
    fn offer_ended(&mut self, now: Now, agent: &AgentId, resources: &Resources);

    /// Records which part of an offer the framework has used, which tells whether its demands are
    /// genuine.
    fn offer_answered(&mut self, now: Now, framework: &FrameworkId, answer: &OfferAnswer<'_>);

    /// Returns the allocations to offer now. The result is empty before the time that
    /// `poll_timeout` returned.
    ///
    /// The returned resources carry their allocation role and count as allocated from now on. One
    /// call returns at most one allocation per (framework, role, agent).
    fn allocate(&mut self, now: Now) -> Vec<Allocation>;

    /// Like [`Self::allocate`], but runs only the pending work for `agents`, and does not wait
    /// until that work is due.
    fn allocate_agents(&mut self, now: Now, agents: &[&AgentId]) -> Vec<Allocation>;

    /// Decides whether the framework may have specific resources without an offer, and allocates
    /// nothing. Each agent may occur once. The rules of offers apply, except suppression, decline
    /// filters and minimum sizes.
    ///
    /// Returns the offers to rescind before [`Self::charge`]. The framework's own offers are used
    /// first, then free resources, and then the offers of frameworks that the caller would still
    /// precede in the allocation order.
    ///
    /// # Errors
    /// Returns every agent on which the request fails.
    fn can_allocate(
        &self,
        framework: &FrameworkId,
        role: &str,
        requests: &[AgentRequest<'_>],
    ) -> Result<Vec<OfferId>, Vec<(AgentId, Conflict)>>;

    /// Returns the part of an agent's `resources` that the framework may use in any of its roles,
    /// regardless of quotas. Returns `None` if the framework's capabilities or constraints exclude
    /// the agent.
    fn usable(
        &self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) -> Option<Resources>;

    /// Returns whether the agent is known and may be offered.
    fn is_active(&self, agent: &AgentId) -> bool;

    /// Returns the agents whose state, resources or offers may have changed since the previous
    /// call. The allocator tracks changes only after a call with `keep_tracking`.
    fn take_changed_agents(&mut self, keep_tracking: bool) -> BTreeSet<AgentId>;

    /// Returns when to call `allocate` next, in monotonic nanoseconds. A time in the past means
    /// immediately; `None` means not before the next event.
    fn poll_timeout(&self) -> Option<u64>;

    /// Chooses offers that have been unanswered for [`AllocatorConfig::rescind_after`] and fit a
    /// demand of another framework. The caller must rescind them and call
    /// [`Self::allocate_agents`], which serves that demand first.
    fn rescind(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Rescission>;

    /// Returns when to call `rescind` next, like `poll_timeout`.
    fn poll_rescission(&self, occupancy: &dyn Occupancy) -> Option<u64>;

    /// Chooses victims for a demand that has waited for [`AllocatorConfig::preempt_after`], and
    /// holds their agent back for that demand. Call this after `allocate`, and not again before the
    /// victims' resources are recovered: the quota rules assume that no earlier victim is still
    /// running.
    fn preempt(&mut self, now: Now, occupancy: &dyn Occupancy) -> Option<Preemption>;

    /// Returns when to call `preempt` next, like `poll_timeout`.
    fn poll_preemption(&self) -> Option<u64>;

    /// Explains how the rules of `allocate` apply to `subject`. Returns `None` if the subject is
    /// unknown. Slow, because it visits every agent.
    fn explain(&self, subject: &Subject) -> Option<Explanation>;

    /// Fills in [`Claim::offer_holders`](crate::Claim::offer_holders). Slow, because it visits
    /// every offer.
    fn add_offer_holders(&self, now: Now, explanation: &mut Explanation, occupancy: &dyn Occupancy);

    /// Checks that the internal state is consistent. Slow, because it visits all state.
    ///
    /// # Errors
    /// Returns the first violation found.
    fn check_invariants(&self) -> Result<(), Violation>;
}

/// A framework's roles, capabilities and offer preferences.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FrameworkOptions {
    /// The framework's principal. The frameworks of one principal share a memory budget for decline
    /// filters.
    pub principal: Option<Principal>,
    /// Roles to which the framework is subscribed.
    pub roles: BTreeSet<String>,
    /// Roles in which offers are suppressed.
    pub suppressed: BTreeSet<String>,
    /// Kinds of resources that the framework supports.
    pub capabilities: Capabilities,
    /// Per-role override of [`AllocatorConfig::min_allocatable`]. An offer must contain at least
    /// one of the alternatives; an empty list means no minimum.
    pub min_allocatable: BTreeMap<String, Vec<Quantities>>,
    /// Offer constraints by role. A role without an entry accepts any agent.
    pub constraints: BTreeMap<String, Arc<Constraints>>,
}

/// Kinds of resources that a framework supports. Unsupported kinds are never offered to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// `GPU_RESOURCES`: the framework is offered agents that have GPUs.
    pub gpu: bool,
    /// `REVOCABLE_RESOURCES`: the framework is offered revocable resources.
    pub revocable: bool,
    /// `SHARED_RESOURCES`: the framework is offered shared volumes.
    pub shared: bool,
    /// `RESERVATION_REFINEMENT`: the framework is offered refined reservations, which reserve a
    /// part of a role's reservation for a subrole.
    pub reservation_refinement: bool,
    /// `REGION_AWARE`: the framework is offered agents outside the master's region.
    pub region_aware: bool,
    /// `AGENT_CONDITIONS`: the framework is not offered agents that are suspect or shutting down.
    pub agent_conditions: bool,
}

/// A role's guarantees and limits. An unlisted resource has neither a guarantee nor a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Amounts that the role is guaranteed. The allocator keeps the unused part free for the role.
    pub guarantees: Quantities,
    /// Maximum amounts that the role may consume; no offer exceeds them. Zero is a valid limit.
    pub limits: BTreeMap<ResourceName, Scalar>,
    /// True if tasks of the role and its sub-roles may be preempted.
    pub preemptible: bool,
}

/// An agent's properties other than its resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentOptions {
    pub hostname: Arc<str>,
    /// Region of the agent's fault domain.
    pub region: Option<Arc<str>>,
    pub zone: Option<Arc<str>>,
    /// True if the agent is outside the master's region.
    pub remote_region: bool,
    pub attributes: Attributes,
}

/// Resources of one agent that are to be offered to one framework in one role.
#[derive(Clone, Debug, PartialEq)]
pub struct Allocation {
    pub framework: FrameworkId,
    pub role: Arc<str>,
    pub agent: AgentId,
    /// The resources, with `role` as their allocation role.
    pub resources: Resources,
}

/// Policy that orders siblings: the child roles of a role, or the frameworks in a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sorter {
    /// Smallest weighted dominant share first (DRF; Ghodsi et al., NSDI 2011).
    #[default]
    Fair,
    /// Random order, with probabilities proportional to the weights.
    Random,
    /// Highest weight first; dominant shares break ties.
    Priority,
}

/// Allocator settings.
#[derive(Clone, Debug, PartialEq)]
pub struct AllocatorConfig {
    pub roles: Sorter,
    /// Order of the frameworks in a role. Only a [`Policy`] gives frameworks weights.
    pub frameworks: Sorter,
    /// Minimum interval between two allocation passes. The first event after an idle period is
    /// handled immediately.
    pub coalesce: Duration,
    /// Minimum duration of a decline filter; shorter durations are raised to this value. Otherwise
    /// a framework that declines every offer for zero seconds would keep the master busy.
    pub min_filter_duration: Duration,
    /// Minimum size of an offer: it must contain at least one of these alternatives. Empty means no
    /// minimum.
    pub min_allocatable: Vec<Quantities>,
    /// Time that a [`Demand`] with `preempt`, or a [`FrameworkOptions::min_allocatable`], waits for
    /// an offer that fits. After that time, one agent is withheld from offers until the agent has
    /// enough free resources for the demand. With `None`, no agent is withheld.
    pub hold_back_after: Option<Duration>,
    /// Time that such a demand waits before it may preempt tasks; must be positive. `None` disables
    /// preemption.
    pub preempt_after: Option<Duration>,
    /// Age from which an unanswered offer is rescinded for another framework's demand. `None`
    /// disables that.
    pub rescind_after: Option<Duration>,
    /// Number of agents up to which [`Allocator::limit_offers`] has no effect. So few offers are
    /// cheap, and let a framework compare all agents.
    pub small_cluster_agents: usize,
    /// Offer agents with GPUs only to frameworks with the `GPU_RESOURCES` capability.
    pub filter_gpu_resources: bool,
    /// Scalar resources that do not count towards a share.
    pub excluded_from_shares: BTreeSet<String>,
}

impl Default for AllocatorConfig {
    fn default() -> Self {
        let quantity = |name, amount| Quantities::from_iter([(name, amount)]);
        let min_cpus = quantity(ResourceName::CPUS, Scalar::from_thousandths(10));
        let min_mem = quantity(ResourceName::MEM, Scalar::from_units(32));
        AllocatorConfig {
            roles: Sorter::Fair,
            frameworks: Sorter::Fair,
            coalesce: Duration::from_millis(5),
            min_filter_duration: Duration::from_millis(100),
            min_allocatable: vec![min_cpus, min_mem],
            hold_back_after: Some(Duration::from_secs(30)),
            preempt_after: None,
            rescind_after: Some(Duration::from_secs(5)),
            small_cluster_agents: 32,
            filter_gpu_resources: true,
            excluded_from_shares: BTreeSet::new(),
        }
    }
}

/// An inconsistency in the allocator's state. It always indicates a bug, never invalid input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("allocator invariant `{name}` is broken: {detail}")]
pub struct Violation {
    /// Name of the invariant.
    pub name: &'static str,
    /// The ids and amounts involved.
    pub detail: String,
}
