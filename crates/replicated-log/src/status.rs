//! The status of a log, for metrics and operators.

use crate::config::GroupId;

/// The role of a node in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Role {
    /// Replicates the leader's log, or waits for a leader.
    #[default]
    Follower,
    /// Asks for votes.
    Candidate,
    /// Has won the election. [`Status::leading`] is set only later, once the node has committed an
    /// entry in its term.
    Leader,
    /// Replicates the leader's log without voting.
    Learner,
    /// Belongs to no group yet, and waits to be contacted.
    Joining,
    /// Was removed from the group.
    Removed,
}

/// A node's role and known leader. [`Log::leadership`](crate::Log::leadership) reports changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    pub role: Role,
    /// The known leader. Cleared if the leader is silent for an election timeout.
    pub leader: Option<u64>,
}

/// The leader's view of another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    pub node_id: u64,
    pub is_voter: bool,
    /// Index of the last entry that the member is known to have persisted.
    pub matched: u64,
    /// True if the member responded within the last election timeout.
    pub is_active: bool,
}

/// The status of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Status {
    pub role: Role,
    /// The highest term that the node has seen.
    pub term: u64,
    /// The leader that the node knows of in that term.
    pub leader: Option<u64>,
    /// The term in which this node leads. `None` if it is not the leader, or has not yet committed
    /// an entry in its term.
    pub leading: Option<u64>,
    pub group: Option<GroupId>,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The other members, sorted by id; empty unless this node is the leader.
    pub peers: Vec<Peer>,
    /// Indexes of the first and last retained entries. In an empty log,
    /// `last_index + 1 == first_index`.
    pub first_index: u64,
    pub last_index: u64,
    pub commit_index: u64,
    /// Total size of the retained entries, in bytes.
    pub retained_bytes: u64,
}
