//! Group membership and its changes.

use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};

/// A membership change. Changes are made one at a time, so that the old and new majorities always
/// overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a learner, which replicates the log but does not vote. This is the first step of adding
    /// a voter.
    AddLearner(u64),
    /// Promotes a learner that has caught up to a voter.
    Promote(u64),
    /// Removes a node permanently. Its id is not reused.
    Remove(u64),
}

impl MembershipChange {
    pub fn node_id(self) -> u64 {
        match self {
            Self::AddLearner(node_id) | Self::Promote(node_id) | Self::Remove(node_id) => node_id,
        }
    }

    /// Converts from raft's type. Returns `None` for an unknown kind of change.
    pub(crate) fn from_raft(change: &ConfChange) -> Option<Self> {
        Some(match ConfChangeType::from_i32(change.change_type)? {
            ConfChangeType::AddLearnerNode => Self::AddLearner(change.node_id),
            ConfChangeType::AddNode => Self::Promote(change.node_id),
            ConfChangeType::RemoveNode => Self::Remove(change.node_id),
        })
    }

    pub(crate) fn to_raft(self) -> ConfChange {
        let mut change = ConfChange { node_id: self.node_id(), ..ConfChange::default() };
        change.set_change_type(match self {
            Self::AddLearner(_) => ConfChangeType::AddLearnerNode,
            Self::Promote(_) => ConfChangeType::AddNode,
            Self::Remove(_) => ConfChangeType::RemoveNode,
        });
        change
    }
}

/// The latest committed membership that a node has applied.
#[derive(Debug)]
pub(crate) struct Membership {
    /// Log index of the last change, or 0 if there was no change.
    pub index: u64,
    pub members: ConfState,
}

impl Membership {
    /// Returns the membership's log index if `node_id` is not a member, and 0 otherwise.
    pub fn absent_at(&self, node_id: u64) -> u64 {
        if is_member(&self.members, node_id) { 0 } else { self.index }
    }
}

/// Returns whether `node_id` is a voter or a learner.
pub(crate) fn is_member(members: &ConfState, node_id: u64) -> bool {
    members.voters.contains(&node_id) || members.learners.contains(&node_id)
}

/// Sorts the member ids, because raft's sets are unordered.
pub(crate) fn sorted(mut members: ConfState) -> ConfState {
    members.voters.sort_unstable();
    members.learners.sort_unstable();
    members
}
