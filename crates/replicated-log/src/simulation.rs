//! The interface for simulations: one node without the log's thread, clock or network.
//!
//! [`Node`] is raft with its storage, and the simulation executes its [`Effect`]s. [`send_state`]
//! reads a snapshot, and a [`Spool`] receives it. [`on_step`] observes crash points, and
//! [`check_promises`] validates outgoing messages. Requires the `simulation` feature, which release
//! builds never enable.

use mezzo_store::Store;
use prost_raft::Message as _;
use raft::eraftpb::{ConfState, HardState, Message, MessageType, SnapshotMetadata};

use crate::error::StartError;
use crate::records::{BASE, CONF_STATE, HARD_STATE, RecordError, entry, load};

pub use crate::effect::{Effect, Emit, Recipient};
pub use crate::fault::on_step;
pub use crate::node::Node;
pub use crate::queue::Proposal;
pub use crate::source::send_state;
pub use crate::spool::Spool;

/// Describes a raft message for a simulation trace.
pub fn describe(message: &[u8]) -> String {
    let Ok(message) = Message::decode(message) else { return "undecodable message".to_owned() };
    let kind = message.get_msg_type();
    let entries = message.entries.len();
    let Message { term, index, commit, reject, .. } = message;
    let rejection = if reject { ", no" } else { "" };
    format!("{kind:?}{rejection}, term {term}, index {index}, {entries} entries, commit {commit}")
}

/// A failure of [`check_promises`].
#[derive(Debug, thiserror::Error)]
pub enum PromiseError {
    #[error(transparent)]
    Undecodable(#[from] prost_raft::DecodeError),
    #[error(transparent)]
    Unreadable(#[from] StartError),
    #[error("the sender's store lacks the term, vote or entries that it claims in {0:?}")]
    Broken(Box<Message>),
}

/// Checks that the sender has persisted the state that a raft message claims: its term, its vote
/// and the entries that it acknowledges.
///
/// # Errors
/// The store lacks the term, the vote or the entries, or cannot be read.
pub fn check_promises(store: &Store, message: &[u8]) -> Result<(), PromiseError> {
    let message = Message::decode(message)?;
    if !is_persisted(store, &message).map_err(StartError::from)? {
        return Err(PromiseError::Broken(Box::new(message)));
    }
    Ok(())
}

/// Returns whether the sender's `store` contains the term, vote and entries that `message` claims.
/// Reads only the records that this message needs, because simulations check millions of messages.
fn is_persisted(store: &Store, message: &Message) -> Result<bool, RecordError> {
    let kind = message.get_msg_type();
    if matches!(kind, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse) {
        // Nothing to check: a pre-vote message carries the term of a future election, which is
        // never persisted.
        return Ok(true);
    }

    let HardState { term, vote, .. } = load(store, HARD_STATE)?.unwrap_or_default();
    let has_term = message.term <= term;
    Ok(match kind {
        MessageType::MsgRequestVote => has_term && vote == message.from,
        MessageType::MsgRequestVoteResponse if !message.reject => {
            (term, vote) == (message.term, message.to)
        }
        MessageType::MsgAppendResponse
            if has_term && (message.reject || entry(store, message.index)?.is_some()) =>
        {
            true
        }
        MessageType::MsgAppendResponse => {
            let base = load::<SnapshotMetadata>(store, BASE)?.unwrap_or_default();
            let members = load::<ConfState>(store, CONF_STATE)?.unwrap_or_default();
            // The acknowledged entry is not in the store. That is correct in two cases: the entry
            // was compacted, or the node is still waiting for its first snapshot. Such a node has
            // an empty member list, and its response acknowledges no entries.
            has_term && message.index <= base.index || members.voters.is_empty()
        }
        _ => has_term,
    })
}
