//! The master's offers and containers, of which the allocator itself knows only the sums.

use mezzo_types::{AgentId, ExecutorId, FrameworkId, OfferId, Quantities, Resources, TaskId};

/// The offers and containers in the cluster.
pub trait Occupancy {
    /// Returns the containers that the agent can evict, from the newest to the oldest.
    fn occupants(&self, agent: &AgentId) -> Vec<Occupant>;

    /// Returns the offers of an agent.
    fn offers_of(&self, agent: &AgentId) -> HeldOffers<'_>;

    /// Returns the offers to a framework, in all its roles.
    fn offers_to(&self, framework: &FrameworkId) -> HeldOffers<'_>;

    /// Returns the offers whose [`HeldOffer::serial`] is at least `serial`, oldest first.
    fn offers_from(&self, serial: u64) -> HeldOffers<'_>;

    /// Returns the sum of the unreserved, non-revocable resources that are on offer to the role,
    /// without its sub-roles.
    fn offered(&self, role: &str) -> Quantities;
}

/// A sequence of offers.
pub type HeldOffers<'a> = Box<dyn Iterator<Item = HeldOffer<'a>> + 'a>;

/// An offer that its framework has not answered.
#[derive(Clone, Copy, Debug)]
pub struct HeldOffer<'a> {
    pub id: &'a OfferId,
    /// A number that grows with each offer.
    pub serial: u64,
    /// Monotonic time at which the offer was made.
    pub made_ns: u64,
    pub framework: &'a FrameworkId,
    pub role: &'a str,
    pub agent: &'a AgentId,
    pub resources: &'a Resources,
}

/// A container that holds resources on an agent.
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
    /// A command task.
    Task(TaskId),
    /// An executor with all its tasks.
    Executor(ExecutorId),
}
