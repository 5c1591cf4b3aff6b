//! Errors of the replicated log.

use std::path::PathBuf;

use mezzo_store::{ReadError, Shortage, WriteError};

use crate::config::GroupId;

/// Failure to start a log. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("node id 0 is not allowed; number the masters from 1")]
    NodeIdZero,

    #[error(
        "the log belongs to the group of nodes {voters:?}, not to node {node_id} alone; \
         start the log with its original node id"
    )]
    OtherGroup { voters: Vec<u64>, node_id: u64 },

    /// The store was created by another node.
    #[error(
        "the log belongs to node {found}, not to node {node_id}; start the log with its original node id"
    )]
    OtherNode { found: u64, node_id: u64 },

    #[error(
        "node {node_id} already has a log whose initial members (founders) were not {founders:?}; keep \
         the log, start the other nodes without initial members, and add them as learners"
    )]
    OtherFounders { node_id: u64, founders: Vec<u64> },

    #[error("the initial members {founders:?} name a node twice; list each node once")]
    FounderTwice { founders: Vec<u64> },

    #[error(
        "node {node_id} is not among the initial members {founders:?}; add it, or leave the list empty \
         to join an existing group"
    )]
    NoFounder { node_id: u64, founders: Vec<u64> },

    #[error("too many initial members {founders:?}: a group may have at most {limit} nodes")]
    TooManyFounders { founders: Vec<u64>, limit: usize },

    /// [`Config::state`](crate::Config::state) is missing.
    #[error("a log with several nodes requires Config::state, so that it can send snapshots")]
    StateUnknown,

    #[error("family {family} is reserved for the log and cannot be part of the state")]
    FamilyOfTheLog { family: &'static str },

    #[error(
        "the applied index is in family {family}, which is not part of the state; both must be replaced together"
    )]
    AppliedElsewhere { family: &'static str },

    /// The file of an interrupted snapshot transfer could not be removed.
    #[error(
        "could not remove {path}, left over from an interrupted transfer; remove it and start again"
    )]
    Spool {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },

    /// The state machine has not applied some entries that the log has already compacted.
    #[error(
        "the state was applied up to entry {applied}, but the log begins at entry {first}; restore both from one copy"
    )]
    StateBehindLog { applied: u64, first: u64 },

    /// The state machine has applied entries beyond the end of the log.
    #[error(
        "the state was applied up to entry {applied}, but the log ends at entry {last}; restore both from one copy"
    )]
    StateAheadOfLog { applied: u64, last: u64 },

    #[error("the log's records are damaged: {what}; restore the store from a copy")]
    Damaged { what: String },

    #[error("the log could not be read")]
    Read(#[source] ReadError),

    #[error("the log could not be created")]
    Write(#[source] WriteError),

    #[error("raft refused to start: {what}")]
    Raft { what: String },

    #[error("the log's thread could not be started")]
    Thread(#[source] std::io::Error),
}

/// A fatal error of a running log. No events follow it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    #[error("the log could not be written")]
    Write(#[source] WriteError),

    /// [`StateHold`](crate::StateHold) was dropped without being released.
    #[error("the consumer did not release its state, so a snapshot could not be installed")]
    StateHeld,

    /// A received snapshot could not be installed. The store is unchanged.
    #[error("could not install a snapshot from another node")]
    Restore(#[source] std::sync::Arc<StateError>),

    /// Raft returned an error, or the log could not be read for raft.
    #[error("raft failed: {what}")]
    Raft { what: String },
}

/// Reason why a message from another node was rejected. The log treats the message as lost.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("a message cannot be decoded")]
    Undecodable(#[source] prost_raft::DecodeError),

    #[error(
        "a message is for node {to}, not for node {node_id}; the addresses of the nodes are mixed up"
    )]
    Misdirected { to: u64, node_id: u64 },

    #[error(
        "a message of node {from} came from node {sender}; the addresses of the nodes are mixed up"
    )]
    Misattributed { from: u64, sender: u64 },

    /// Decoding would take far more memory than a valid message does.
    #[error("a message from node {sender:?} was not decoded: {what}")]
    Oversized { sender: Option<u64>, what: &'static str },

    /// The message type is not used between nodes, or the term or sender is missing.
    #[error("unexpected message of kind {kind} from node {from}")]
    Unexpected { kind: i32, from: u64 },

    /// A healthy member would never send this message, and processing it would crash the log.
    #[error("rejected a message from node {from}: {what}")]
    Unsound { from: u64, what: &'static str },

    /// A response from a node that is not, or no longer, a member.
    #[error("node {from} is not a member of the group")]
    NotMember { from: u64 },
}

/// Failure of a snapshot transfer. The sender retries.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("invalid snapshot frame: {what}")]
    Damaged { what: &'static str },

    #[error("the snapshot belongs to group {found}, not to group {expected}")]
    OtherGroup { found: GroupId, expected: GroupId },

    #[error("the snapshot's column families differ from this node's: {found:?}")]
    OtherFamilies { found: Vec<String> },

    #[error("the snapshot takes more than {limit} bytes; raise max_snapshot_bytes")]
    TooLarge { limit: u64 },

    #[error("another snapshot is already being received")]
    Busy,

    /// The receiver returned an error.
    #[error("the receiver refused the snapshot: {reason}")]
    Refused { reason: String },

    #[error("this node cannot receive snapshots because Config::state is not set")]
    NoFamilies,

    #[error("not enough disk space for the snapshot: {shortage}")]
    NoSpace { shortage: Shortage },

    #[error("could not use {path}")]
    Spool {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },

    /// The sender could not read its store.
    #[error("the state could not be read")]
    Read(#[source] ReadError),

    /// The sender's log and state are inconsistent.
    #[error("the records of the log do not match the state: {what}")]
    Unfit { what: String },

    /// The sender has a key that does not fit in a frame.
    #[error(
        "family {family} has a key of {bytes} bytes, longer than the {limit} that can be sent to another node"
    )]
    KeyTooLong { family: &'static str, bytes: usize, limit: usize },

    /// The sender's transport aborted the transfer.
    #[error("the connection closed during the snapshot transfer")]
    Ended,
}

/// Reason why a proposal was rejected. It will not be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("the log has stopped")]
    Stopped,

    /// The queue is full. Retry after receiving events.
    #[error("too many proposals are waiting for the log")]
    Full,

    /// Empty entries are reserved for raft.
    #[error("a proposal must not be empty")]
    Empty,

    #[error("a proposal of {bytes} bytes is too large; at most {limit} are allowed")]
    TooLarge { bytes: usize, limit: usize },
}
