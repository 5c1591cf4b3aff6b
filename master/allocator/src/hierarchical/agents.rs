//! Total, allocated and free resources of each agent.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use mezzo_types::{
    AgentId, Conversion, ConversionError, Now, Resource, ResourceName, Resources, Value,
};
use slab::Slab;

use super::amounts::Amounts;
use super::offer_cache::has_uncompared_fields;
use super::pass::RESOURCES_PER_CHECK;
use super::roles::NodeId;
use super::scan_cache::scan_length;
use crate::{AgentOptions, Demand};

/// Index of an agent. Indexes are reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct AgentIndex(u32);

impl AgentIndex {
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }

    pub(super) fn to_u32(self) -> u32 {
        self.0
    }

    pub(super) fn successor(self) -> AgentIndex {
        AgentIndex(self.0.saturating_add(1))
    }
}

impl From<u32> for AgentIndex {
    fn from(number: u32) -> Self {
        AgentIndex(number)
    }
}

/// Number of distinct sets of total resources that `Agents::cached_totals` holds.
const TOTALS_CACHED_MAX: usize = 64;

/// The resource accounting of all agents, indexed by [`AgentIndex`].
#[derive(Default)]
pub(super) struct Agents {
    slab: Slab<Agent>,
    /// Cache of the total resources of recently added agents. A cluster has few machine types, so
    /// agents of the same type can share one resource list and its precomputed sums.
    cached_totals: Vec<Arc<FreeResources>>,
}

impl Agents {
    pub(super) fn insert(
        &mut self,
        id: AgentId,
        total: Resources,
        options: AgentOptions,
    ) -> AgentIndex {
        let shared_total = self.intern_total(total);
        AgentIndex(self.slab.insert(Agent::new(id, shared_total, options)) as u32)
    }

    /// Returns `total` in an `Arc` that agents with the same total resources share, to save memory.
    /// A total that contains a `DiskInfo` gets its own `Arc`, because `==` ignores a volume's path
    /// and creator.
    pub(super) fn intern_total(&mut self, total: Resources) -> Arc<FreeResources> {
        if has_uncompared_fields(&total) {
            return Arc::new(FreeResources::new(total));
        }
        if let Some(cached) = self.cached_totals.iter().find(|cached| cached.resources == total) {
            return cached.clone();
        }

        if self.cached_totals.len() == TOTALS_CACHED_MAX {
            self.cached_totals.remove(0);
        }
        let shared_total = Arc::new(FreeResources::new(total));
        self.cached_totals.push(shared_total.clone());
        shared_total
    }

    pub(super) fn get(&self, agent: AgentIndex) -> Option<&Agent> {
        self.slab.get(agent.index())
    }

    pub(super) fn get_mut(&mut self, agent: AgentIndex) -> Option<&mut Agent> {
        self.slab.get_mut(agent.index())
    }

    pub(super) fn remove(&mut self, agent: AgentIndex) -> Option<Agent> {
        self.slab.try_remove(agent.index())
    }

    /// Iterates over the agents whose index is at least `first`.
    pub(super) fn iter_from(
        &self,
        first: AgentIndex,
    ) -> impl Iterator<Item = (AgentIndex, &Agent)> {
        (first.0..self.slab.capacity() as u32)
            .map(AgentIndex)
            .filter_map(|index| Some((index, self.get(index)?)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (AgentIndex, &Agent)> + Clone {
        self.slab.iter().map(|(index, agent)| (AgentIndex(index as u32), agent))
    }
}

/// Resource accounting for one agent. The resources carry no allocation role.
pub(super) struct Agent {
    pub(super) id: AgentId,
    pub(super) options: AgentOptions,
    /// False if the agent is deactivated: it keeps its allocations but is not offered.
    pub(super) active: bool,
    /// True if the agent is suspect or shutting down.
    pub(super) has_condition: bool,
    /// The scheduled maintenance, in nanoseconds since the Unix epoch.
    pub(super) maintenance: Option<Range<i64>>,
    /// The amounts that this agent currently adds to the cluster-wide sum of free resources. That
    /// sum must cover all unmet quota guarantees.
    pub(super) counted_free: Amounts,
    /// The agent's total resources. The type is `FreeResources`, so that the field `free` can
    /// simply be cloned from this field while nothing is allocated.
    total: Arc<FreeResources>,
    /// The total plus the pool of revocable resources, if the agent lends. The pool changes often,
    /// so it is not part of the cluster's total, whose changes re-sort all roles.
    with_pool: Option<Box<FreeResources>>,
    pool: Resources,
    /// The resources that each client (a framework in a role) holds, in insertion order. The list
    /// is usually short.
    held: Vec<(NodeId, Resources)>,
    /// The sum of the resources in `held`. It is updated incrementally, because `held` can have
    /// thousands of entries.
    allocated: Resources,
    /// True if the same port or set item is allocated more than once. `allocated` lists such a port
    /// only once, so subtracting it would drop a port that is still in use. While this is true,
    /// each release recomputes `allocated`.
    has_overlaps: bool,
    /// Shared volumes that are in an outstanding offer.
    offered_shared: Resources,
    free: FreeResources,
}

/// Free resources of an agent: the total minus the allocations, plus the shared volumes that are
/// not in an offer.
#[derive(Clone, Default)]
pub(super) struct FreeResources {
    pub(super) resources: Resources,
    pub(super) amounts: Amounts,
    /// The unreserved, non-revocable part, to which quotas apply.
    pub(super) open: Amounts,
    /// True if nothing is reserved, revocable or shared, so that every client (a framework in a
    /// role) may use all of these resources.
    pub(super) is_plain: bool,
}

impl FreeResources {
    fn new(resources: Resources) -> Self {
        let is_plain = resources.iter().all(|resource| is_open(resource) && !resource.shared);
        let open = Amounts::of(&resources, is_open);
        FreeResources { amounts: Amounts::from(&resources), open, is_plain, resources }
    }
}

/// Returns whether the resource is open, that is, neither reserved nor revocable. Quotas restrict
/// open resources.
pub(super) fn is_open(resource: &Resource) -> bool {
    resource.reservations.is_empty() && !resource.revocable
}

impl Agent {
    fn new(id: AgentId, total: Arc<FreeResources>, options: AgentOptions) -> Self {
        Agent {
            id,
            options,
            active: true,
            has_condition: false,
            maintenance: None,
            counted_free: Amounts::default(),
            free: FreeResources::clone(&total),
            total,
            with_pool: None,
            pool: Resources::default(),
            held: Vec::new(),
            allocated: Resources::default(),
            has_overlaps: false,
            offered_shared: Resources::default(),
        }
    }

    pub(super) fn total(&self) -> &Resources {
        &self.total.resources
    }

    /// Returns whether the demand accepts this agent, regardless of its resources.
    pub(super) fn suits(&self, now: Now, demand: &Demand) -> bool {
        if let (Some(window), Some(margin)) = (&self.maintenance, demand.maintenance_margin)
            && now.advanced(margin).unix_ns >= window.start
            && now.unix_ns < window.end
        {
            return false;
        }
        self.is_allowed_by(demand)
    }

    /// Like [`suits`](Self::suits), but ignores maintenance, so that time cannot change the result.
    pub(super) fn is_allowed_by(&self, demand: &Demand) -> bool {
        demand.agent.as_ref().is_none_or(|only| *only == self.id)
            && !demand.excluded_agents.contains(&self.id)
            && !(demand.local_region_only && self.options.remote_region)
            && demand.constraints.as_ref().is_none_or(|rules| rules.allows(&self.options))
    }

    /// Returns whether the demand allows this agent and fits its free resources.
    pub(super) fn has_room_for(&self, demand: &Demand) -> bool {
        self.is_allowed_by(demand) && demand.fits(&self.free.resources)
    }

    /// Returns the cost of [`has_room_for`](Self::has_room_for) in an allocation pass.
    pub(super) fn checks_for(&self, demand: &Demand) -> usize {
        demand.work() * (1 + scan_length(&self.free.resources) / RESOURCES_PER_CHECK)
    }

    /// Returns whether more than the total is allocated of a resource that the demand needs.
    pub(super) fn is_overcommitted(&self, demand: &Demand) -> bool {
        let names = overcommitted(self.total(), &self.allocated.non_shared());
        demand.quantities.iter().any(|(name, _)| names.contains(name))
    }

    pub(super) fn has_gpus(&self) -> bool {
        self.total.amounts.get(&ResourceName::GPUS) > 0
    }

    pub(super) fn free(&self) -> &FreeResources {
        &self.free
    }

    /// Sums all allocations from scratch. Invariant checks use this instead of the cached sum in
    /// `allocated`.
    pub(super) fn used(&self) -> Resources {
        self.held.iter().map(|(_, held)| held).sum()
    }

    pub(super) fn held(&self) -> &[(NodeId, Resources)] {
        &self.held
    }

    pub(super) fn held_by(&self, client: NodeId) -> Option<&Resources> {
        self.held.iter().find(|(holder, _)| *holder == client).map(|(_, held)| held)
    }

    pub(super) fn offered_shared(&self) -> &Resources {
        &self.offered_shared
    }

    pub(super) fn set_total(&mut self, total: Arc<FreeResources>) {
        self.total = total;
        self.set_pool(self.pool.clone());
    }

    pub(super) fn pool(&self) -> &Resources {
        &self.pool
    }

    pub(super) fn set_pool(&mut self, pool: Resources) {
        self.with_pool =
            (!pool.is_empty()).then(|| Box::new(FreeResources::new(self.total() + &pool)));
        self.pool = pool;
        self.recompute();
    }

    /// Recomputes the agent's free resources from its total, its allocations and its offered shared
    /// volumes.
    pub(super) fn recompute(&mut self) {
        let total = self.with_pool.as_deref().unwrap_or(&*self.total);
        if self.held.is_empty() && self.offered_shared.is_empty() {
            self.free.clone_from(total);
            return;
        }
        let free = remainder(&total.resources, &self.allocated, &self.offered_shared);
        if free != self.free.resources {
            self.free = FreeResources::new(free);
        }
    }

    /// Returns the amounts by which allocating `resources` would raise the client's dominant share.
    /// A shared volume counts only once, even if several of the client's tasks use it. A client is
    /// a framework in a role.
    pub(super) fn share_amounts(&self, client: NodeId, resources: &Resources) -> Amounts {
        match self.held_by(client) {
            Some(held) => {
                Amounts::of(resources, |resource| !resource.shared || held.copies(resource) == 0)
            }
            None => Amounts::from(resources),
        }
    }

    /// Allocates all free resources to the client (a framework in a role); none of them may be
    /// shared. Returns their amounts and whether this is the client's first allocation on the
    /// agent.
    pub(super) fn take_all(&mut self, client: NodeId) -> (Amounts, bool) {
        let FreeResources { resources, amounts, .. } = std::mem::take(&mut self.free);
        (amounts, self.hold(client, resources))
    }

    /// Allocates resources to the client (a framework in a role). Returns whether this is its first
    /// allocation on the agent.
    pub(super) fn take(&mut self, client: NodeId, resources: &Resources) -> bool {
        let is_first = self.claim(client, resources);
        self.recompute();
        is_first
    }

    /// Like `take`, but the caller must call `recompute` afterwards.
    pub(super) fn claim(&mut self, client: NodeId, resources: &Resources) -> bool {
        self.has_overlaps |= overlaps(resources, &self.allocated);
        self.hold(client, resources.clone())
    }

    /// Updates `allocated`, the cached sum of `held`, after the resources `old` were replaced with
    /// `new` in `held`.
    fn replace_allocated(&mut self, old: &Resources, new: &Resources) {
        if !self.has_overlaps
            && let Some(rest) = self.allocated.checked_sub(old)
        {
            self.has_overlaps = overlaps(new, &rest);
            self.allocated = rest;
            self.allocated += new;
            return;
        }

        self.allocated = Resources::default();
        self.has_overlaps = false;
        for (_, held) in &self.held {
            self.has_overlaps = self.has_overlaps || overlaps(held, &self.allocated);
            self.allocated += held;
        }
    }

    fn hold(&mut self, client: NodeId, resources: Resources) -> bool {
        self.allocated += &resources;
        match self.held.iter_mut().find(|(holder, _)| *holder == client) {
            Some((_, held)) => {
                *held += resources;
                false
            }
            None => {
                self.held.push((client, resources));
                true
            }
        }
    }

    /// Releases resources. Returns whether the client (a framework in a role) now holds nothing on
    /// the agent, or `None` if it did not hold all of `resources`.
    pub(super) fn release(&mut self, client: NodeId, resources: &Resources) -> Option<bool> {
        let index = self.held.iter().position(|(holder, _)| *holder == client)?;
        let rest = self.held[index].1.checked_sub(resources)?;
        let is_last = rest.is_empty();
        if is_last {
            self.held.remove(index);
        } else {
            self.held[index].1 = rest;
        }
        self.replace_allocated(resources, &Resources::default());
        self.recompute();
        Some(is_last)
    }

    /// Marks the shared volumes in `resources` as offered.
    pub(super) fn mark_shared_offered(&mut self, resources: &Resources) {
        let shared = resources.shared();
        if !shared.is_empty() {
            self.offered_shared += shared;
            self.recompute();
        }
    }

    /// Marks the shared volumes in `resources` as no longer offered. Returns whether any had been
    /// offered.
    pub(super) fn unmark_shared_offered(&mut self, resources: &Resources) -> bool {
        let offered = self.offered_shared.filter(|volume| !resources.contains_resource(volume));
        let changed = offered != self.offered_shared;
        if changed {
            self.offered_shared = offered;
            self.recompute();
        }
        changed
    }

    /// Applies conversions to the client's allocation and to the total. A client is a framework in
    /// a role.
    pub(super) fn convert_held(
        &mut self,
        client: NodeId,
        steps: &[Conversion],
    ) -> Result<(), ConversionError> {
        let index = self.held.iter().position(|(holder, _)| *holder == client);
        let held = index.map(|index| self.held[index].1.clone()).unwrap_or_default();
        let converted = held.convert(steps)?;
        let total = self.total().convert(steps)?;

        match index {
            Some(index) if converted.is_empty() => {
                self.held.remove(index);
            }
            Some(index) => self.held[index].1 = converted.clone(),
            None => {}
        }
        if index.is_some() {
            self.replace_allocated(&held, &converted);
        }

        // Remove the shared volumes that the conversion destroyed from `offered_shared`.
        self.offered_shared = self.offered_shared.filter(|volume| total.contains_resource(volume));
        self.set_total(Arc::new(FreeResources::new(total)));
        Ok(())
    }

    /// Applies conversions, such as a new reservation, to the agent's total resources. Fails if the
    /// conversions consume resources that are not free.
    pub(super) fn convert_free(&mut self, steps: &[Conversion]) -> Result<(), ConversionError> {
        self.free.resources.convert(steps)?;
        let total = self.total().convert(steps)?;
        self.set_total(Arc::new(FreeResources::new(total)));
        Ok(())
    }

    /// Corrupts the state, to test the invariant check.
    #[cfg(test)]
    pub(super) fn corrupt_free(&mut self, free: Resources) {
        self.free = FreeResources::new(free);
    }
}

/// Returns whether both lists contain the same port or set item.
fn overlaps(resources: &Resources, others: &Resources) -> bool {
    let non_scalars = resources.filter(|resource| !matches!(resource.value, Value::Scalar(_)));
    !non_scalars.is_empty() && non_scalars.without(others) != non_scalars
}

/// Returns the free part of `total`. An overcommitted resource has no free part. A shared volume is
/// available regardless of its users, unless it is in an offer (`offered_shared`).
fn remainder(total: &Resources, used: &Resources, offered_shared: &Resources) -> Resources {
    if !total.iter().any(|resource| resource.shared) {
        return unused(total, used);
    }
    let shared = total.shared().filter(|volume| offered_shared.copies(volume) == 0);
    unused(&total.non_shared(), &used.non_shared()) + shared
}

fn unused(total: &Resources, used: &Resources) -> Resources {
    if let Some(rest) = total.checked_sub(used) {
        return rest;
    }
    let overcommitted = overcommitted(total, used);
    total.without(used).filter(|resource| !overcommitted.contains(&resource.name))
}

fn overcommitted(total: &Resources, used: &Resources) -> BTreeSet<ResourceName> {
    // A pool may shrink below the borrowed amount, which must not block the regular resources.
    used.without(total).non_revocable().names()
}
