//! Configuration of a replicated log.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use http::HeaderValue;
use sha2::{Digest, Sha256};

use crate::error::StartError;
use crate::records::FAMILIES;

/// Maximum number of nodes in a group: five voters and two joining learners.
pub const MAX_MEMBERS: usize = 7;

/// Maximum size of the metadata ([`Config::metadata`]) that is accepted from another node.
pub const MAX_METADATA_BYTES: usize = 1024;

/// The permanent id of a raft group, created when the group is founded. Nodes compare it on every
/// connection, so that logs of different clusters never mix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub [u8; 16]);

impl GroupId {
    pub fn random() -> Self {
        Self(*uuid::Uuid::new_v4().as_bytes())
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Hash of a group's initial members (founders). Identifies the group until it has a [`GroupId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FoundingTag(pub [u8; 32]);

/// The column families in which the application (the code that uses the log) keeps its state. The
/// log reads and replaces these families to send and install snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateFamilies {
    /// The column families that make up the state. All nodes must list the same families in the
    /// same order. A newer release may append families, but must leave them empty until all nodes
    /// have them.
    pub families: Vec<&'static str>,
    /// The column family and the key under which the application stores the index of its last
    /// applied entry. The column family must be one of `families`. The value has 8 bytes,
    /// big-endian. A missing record means zero.
    pub applied: (&'static str, &'static [u8]),
}

/// Controls when this node starts an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Campaigns {
    /// Campaign automatically when the leader is lost.
    #[default]
    Automatic,
    /// Start an election only when the application calls [`Log::campaign`](crate::Log::campaign).
    /// The node still starts an election by itself if it is the only voter, or if the leader
    /// transfers the leadership to it.
    OnRequest,
}

/// Configuration of one node of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// This node's permanent id in the group, at least 1. A node that loses its store must rejoin
    /// with a new id. Under its old id it could vote twice in one term, because it has forgotten
    /// its votes.
    pub node_id: u64,
    /// The ids of the initial members of a new group, including this node. The list must be
    /// identical on all initial members, and empty on a node that joins an existing group. If the
    /// store already has a log, the members come from that log instead of from this list.
    pub founders: Vec<u64>,
    /// Optional bootstrap data, such as the initial members' addresses in id order. It must be
    /// identical on all initial members. Until the group has an id, initial members with different
    /// data reject each other, so that two new groups with mixed-up addresses cannot merge. The
    /// data can be changed while the log is empty.
    pub bootstrap_data: Vec<u8>,
    /// Log size above which applied entries are compacted; capped at 256 KiB in a single-node
    /// group. Unapplied entries are always kept.
    pub retain_bytes: u64,
    /// The column families in which the application keeps its state. Required for groups with more
    /// than one node.
    pub state: Option<StateFamilies>,
    /// Maximum size of a received snapshot. It is held in memory while it is installed as one
    /// batch.
    pub max_snapshot_bytes: u64,
    /// Duration of a tick, the unit of `heartbeat_ticks` and `election_ticks`. The log's thread
    /// does not wake for every tick, only when a heartbeat or a timeout is due. A single-node group
    /// has neither, so it uses no ticks.
    pub tick: Duration,
    /// The leader's heartbeat interval.
    pub heartbeat_ticks: usize,
    /// The election timeout. Followers campaign after one to two timeouts without a leader. A
    /// leader steps down after one timeout without a majority.
    pub election_ticks: usize,
    /// Seed for the random election timeouts, combined with the node id. With the same seed and the
    /// same messages at the same ticks, a node behaves identically.
    pub seed: u64,
    pub campaigns: Campaigns,
    /// Metadata for the applications on other nodes, such as the version. It is sent on every
    /// connection and read with [`Log::peer_metadata`](crate::Log::peer_metadata). Ignored if
    /// larger than [`MAX_METADATA_BYTES`].
    pub metadata: Vec<u8>,
    /// The `Authorization` header for calls to other nodes, whose servers may authenticate callers
    /// before [`service`](crate::grpc::service) runs.
    pub authorization: Option<HeaderValue>,
    /// The id that a new raft group gets if this node is its first leader.
    pub group_if_founded: GroupId,
}

impl Config {
    /// Returns the default configuration, with `node_id` as the only initial member.
    ///
    /// `retain_bytes` is 16 MiB; a log of that size is replayed in under a second.
    ///
    /// The timing defaults matter once the group has several nodes. Heartbeats are sent every
    /// 100 ms. The election timeout is one to two seconds, so that a slow disk sync does not cause
    /// an election. If the connection to the leader breaks, an election starts without waiting for
    /// that timeout (see the crate's README).
    pub fn new(node_id: u64) -> Self {
        Self {
            node_id,
            founders: vec![node_id],
            bootstrap_data: Vec::new(),
            retain_bytes: 16 << 20,
            state: None,
            max_snapshot_bytes: 1 << 30,
            tick: Duration::from_millis(1),
            heartbeat_ticks: 100,
            election_ticks: 1000,
            seed: uuid::Uuid::new_v4().as_u64_pair().0,
            campaigns: Campaigns::Automatic,
            metadata: Vec::new(),
            authorization: None,
            group_if_founded: GroupId::random(),
        }
    }

    /// Returns a hash of the initial members (`founders`) and `bootstrap_data`. Returns `None` if
    /// this node is the only initial member or joins an existing group.
    pub(crate) fn founding_tag(&self) -> Option<FoundingTag> {
        if self.founders.len() < 2 {
            return None;
        }

        let mut founders = self.founders.clone();
        founders.sort_unstable();
        let mut hash = Sha256::new();
        hash.update((founders.len() as u64).to_be_bytes());
        for founder in &founders {
            hash.update(founder.to_be_bytes());
        }
        hash.update(&self.bootstrap_data);
        Some(FoundingTag(hash.finalize().into()))
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        let Self { node_id, founders, .. } = self;
        if *node_id == 0 || founders.contains(&0) {
            return Err(StartError::NodeIdZero);
        }
        if founders.iter().collect::<BTreeSet<_>>().len() != founders.len() {
            return Err(StartError::DuplicateFounder { founders: founders.clone() });
        }
        if !founders.is_empty() && !founders.contains(node_id) {
            return Err(StartError::NotAFounder { node_id: *node_id, founders: founders.clone() });
        }
        if founders.len() > MAX_MEMBERS {
            return Err(StartError::TooManyFounders {
                founders: founders.clone(),
                limit: MAX_MEMBERS,
            });
        }

        if founders != &[*node_id] && self.state.is_none() {
            return Err(StartError::StateUnknown);
        }
        if let Some(state) = &self.state {
            let reserved = state.families.iter().find(|family| FAMILIES.contains(family));
            if let Some(family) = reserved {
                return Err(StartError::ReservedFamily { family });
            }
            if !state.families.contains(&state.applied.0) {
                return Err(StartError::AppliedOutsideState { family: state.applied.0 });
            }
        }
        Ok(())
    }
}
