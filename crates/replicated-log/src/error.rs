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
        "node {node_id} cannot use the replicated log on disk, which was created with a different \
         node id or different initial members; start this node with its original node id and \
         initial members (the voting nodes recorded on disk are {voters:?})"
    )]
    OtherGroup { voters: Vec<u64>, node_id: u64 },

    /// The store was created by another node.
    #[error(
        "the replicated log on disk belongs to node {found}, not to node {node_id}; start this node \
         with its original node id"
    )]
    OtherNode { found: u64, node_id: u64 },

    #[error(
        "node {node_id} already has a replicated log that was not created with the initial \
         members {founders:?}; to grow the group, start the other nodes without initial members \
         and add them as learners (non-voting members)"
    )]
    OtherFounders { node_id: u64, founders: Vec<u64> },

    #[error("the list of initial members {founders:?} contains a node twice; list each node once")]
    DuplicateFounder { founders: Vec<u64> },

    #[error(
        "node {node_id} is not among the initial members {founders:?}; add the node to the list, \
         or leave the list empty to join an existing group"
    )]
    NotAFounder { node_id: u64, founders: Vec<u64> },

    #[error("too many initial members {founders:?}: a group may have at most {limit} nodes")]
    TooManyFounders { founders: Vec<u64>, limit: usize },

    /// [`Config::state`](crate::Config::state) is missing.
    #[error(
        "internal error: a replicated log with several nodes requires Config::state, the list of \
         RocksDB column families to copy to other nodes"
    )]
    StateUnknown,

    #[error(
        "internal error: the RocksDB column family {family} is reserved for the log, but the \
         program lists it as replicated data (Config::state)"
    )]
    ReservedFamily { family: &'static str },

    #[error(
        "internal error: the RocksDB column family {family} is not part of the state that snapshots \
         copy; the program must add it to Config::state, because it holds the number of the last \
         applied log entry"
    )]
    AppliedOutsideState { family: &'static str },

    /// The file of an interrupted snapshot transfer could not be removed.
    #[error(
        "could not remove {path}, left over from an interrupted snapshot transfer; remove the \
         file by hand and start again"
    )]
    Spool {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },

    /// The state machine has not applied some entries that the log has already compacted.
    #[error(
        "the store contains the changes up to log entry {applied}, but the replicated log begins at \
         entry {first}, so the entries in between are missing; restore the whole store from a \
         backup"
    )]
    StateBehindLog { applied: u64, first: u64 },

    /// The state machine has applied entries beyond the end of the log.
    #[error(
        "the store contains the changes up to log entry {applied}, but the replicated log ends at \
         entry {last}, so the log has lost entries; restore the whole store from a backup"
    )]
    StateAheadOfLog { applied: u64, last: u64 },

    #[error("the replicated log's records are damaged: {reason}; restore the store from a backup")]
    Damaged { reason: String },

    #[error("could not read the replicated log from disk")]
    Read(#[source] ReadError),

    #[error("could not create the replicated log on disk")]
    Write(#[source] WriteError),

    #[error("could not start the raft node: {reason}")]
    Raft { reason: String },

    #[error("could not start the replicated log's thread")]
    Thread(#[source] std::io::Error),
}

/// A fatal error of a running log. No events follow it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    #[error("could not write the replicated log to disk")]
    Write(#[source] WriteError),

    /// [`StateHold`](crate::StateHold) was dropped without being released.
    #[error(
        "internal error: could not install a snapshot, because the program never confirmed that its \
         stored state may be replaced (StateHold was dropped, not released)"
    )]
    StateHeld,

    /// A received snapshot could not be installed. The store is unchanged.
    #[error("could not install a snapshot from another node")]
    Restore(#[source] std::sync::Arc<StateError>),

    /// Raft returned an error, or the log could not be read for raft.
    #[error("the raft node failed: {reason}")]
    Raft { reason: String },
}

/// Reason why a message from another node was rejected. The log treats the message as lost.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("could not decode a raft message from another node")]
    Undecodable(#[source] prost_raft::DecodeError),

    #[error(
        "received a raft message for node {to}, but this is node {node_id}; check that each node \
         has the correct addresses of the other nodes"
    )]
    Misdirected { to: u64, node_id: u64 },

    #[error(
        "node {sender} sent a raft message that claims to be from node {from}; check that each node \
         has the correct addresses of the other nodes"
    )]
    Misattributed { from: u64, sender: u64 },

    /// The message was not decoded, because it contains a snapshot or too many entries. Decoding it
    /// could take far more memory than any valid message.
    #[error("rejected a raft message from node {sender:?} without decoding it: {reason}")]
    Oversized { sender: Option<u64>, reason: &'static str },

    /// The message type is not used between nodes, or the term or sender is missing.
    #[error("rejected a raft message of type {kind} from node {from}: {reason}")]
    Unexpected { kind: i32, from: u64, reason: &'static str },

    /// A healthy member would never send this message, and processing it would crash the log.
    #[error("rejected a raft message from node {from}: {reason}")]
    Invalid { from: u64, reason: &'static str },

    /// The message is a raft response from a node that is not, or is no longer, a member of the
    /// group.
    #[error("rejected a raft message from node {from}, which is not a member of the group")]
    NotMember { from: u64 },
}

/// Failure of a snapshot transfer. The sender retries.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("received invalid snapshot data: {reason}")]
    Damaged { reason: &'static str },

    #[error(
        "the snapshot belongs to raft group {found}, but this node belongs to group {expected}"
    )]
    OtherGroup { found: GroupId, expected: GroupId },

    #[error(
        "the snapshot's RocksDB column families {found:?} differ from those in this node's store"
    )]
    OtherFamilies { found: Vec<String> },

    #[error(
        "the snapshot is larger than the receiving node's limit of {limit} bytes \
         (Config::max_snapshot_bytes)"
    )]
    TooLarge { limit: u64 },

    #[error("this node is already receiving another snapshot")]
    Busy,

    /// The receiver returned an error.
    #[error("the receiving node refused the snapshot: {reason}")]
    Refused { reason: String },

    #[error(
        "internal error: this node cannot receive snapshots, because the program did not specify \
         which data to replicate (Config::state)"
    )]
    NoFamilies,

    #[error("not enough disk space for the snapshot: {shortage}")]
    NoSpace { shortage: Shortage },

    #[error("could not write or read the temporary snapshot file {path}")]
    Spool {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },

    /// The sender could not read its store.
    #[error("could not read the state from the store to send a snapshot")]
    Read(#[source] ReadError),

    /// The sender's log and state are inconsistent.
    #[error(
        "could not build a snapshot, because the log and the stored state are inconsistent: \
         {reason}"
    )]
    Inconsistent { reason: String },

    /// The sender has a key that does not fit in a frame.
    #[error(
        "could not send a snapshot: a key in the RocksDB column family {family} has {bytes} bytes, \
         longer than the limit of {limit} bytes"
    )]
    KeyTooLong { family: &'static str, bytes: usize, limit: usize },

    /// The sender's transport aborted the transfer.
    #[error("the connection closed during the snapshot transfer")]
    Ended,
}

/// Reason why a proposal was rejected. It will not be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("the replicated log has stopped")]
    Stopped,

    /// The log's input queue is full. Keep receiving events and then retry, because the log stops
    /// emptying this queue while too many events are unread.
    #[error("too many changes are waiting to be written to the replicated log; try again later")]
    Full,

    /// The payload is empty. Raft uses empty entries internally, so they cannot be proposed.
    #[error("an empty change cannot be written to the replicated log")]
    Empty,

    #[error(
        "a change of {bytes} bytes is too large for the replicated log; at most {limit} bytes are \
         allowed"
    )]
    TooLarge { bytes: usize, limit: usize },
}
