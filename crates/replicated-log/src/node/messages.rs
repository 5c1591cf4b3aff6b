//! Validates messages from other nodes before raft processes them.

use prost_raft::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::Node;
use crate::effect::{Effect, Emit};
use crate::envelope;
use crate::error::MessageError;
use crate::records;
use crate::storage::LogStorage;

impl Node {
    /// Processes a message from another node. `sender` is that node's id according to the
    /// transport, if known. An error rejects only this message.
    pub fn step(
        &mut self,
        sender: Option<u64>,
        message: &[u8],
        emit: Emit<'_>,
    ) -> Result<(), MessageError> {
        envelope::check(sender, message)?;
        let message = Message::decode(message).map_err(MessageError::Undecodable)?;

        let node_id = self.config.node_id;
        if message.to != node_id {
            return Err(MessageError::Misdirected { to: message.to, node_id });
        }
        let from = message.from;
        if let Some(sender) = sender.filter(|sender| *sender != from) {
            return Err(MessageError::Misattributed { from, sender });
        }

        let unexpected = |reason| MessageError::Unexpected { kind: message.msg_type, from, reason };
        // Reject term 0, because raft would treat the message as a local request from this node and
        // skip its term checks. Local requests (proposals, reads and leadership transfers) must
        // never come from the network.
        if message.term == 0 {
            return Err(unexpected("its term is 0, but terms start at 1"));
        }
        if from == raft::INVALID_ID || from == node_id {
            return Err(unexpected("its sender id is 0 or the id of this node"));
        }

        match MessageType::from_i32(message.msg_type) {
            // A joining node does not know the group's members yet, so it asks for a snapshot
            // instead of accepting entries. If the append comes from a deposed leader (an earlier
            // term), pass it to raft instead, which replies with the current term.
            Some(MessageType::MsgAppend)
                if self.raw.store().members().voters.is_empty()
                    && message.term >= self.raw.raft.term =>
            {
                self.request_snapshot(&message, emit);
                return Ok(());
            }
            // A deposed leader may still try to transfer its leadership to a removed node.
            Some(MessageType::MsgTimeoutNow) if self.is_removed() => return Ok(()),
            Some(
                MessageType::MsgAppend
                | MessageType::MsgAppendResponse
                | MessageType::MsgRequestVote
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgRequestPreVote
                | MessageType::MsgRequestPreVoteResponse
                | MessageType::MsgHeartbeat
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgTimeoutNow,
            ) => {}
            _ => return Err(unexpected("this message type is not accepted from the network")),
        }
        validate(&message, &self.raw.raft)?;

        if deliberate_bug!(LogVotesTwice) && message.msg_type == MessageType::MsgRequestVote as i32
        {
            self.raw.raft.vote = raft::INVALID_ID;
        }

        self.save_ignored_pre_vote(&message);
        let answers_heartbeat = message.msg_type == MessageType::MsgHeartbeatResponse as i32
            && message.term == self.raw.raft.term;
        let result = self.raw.step(message);
        self.after_step(from);
        if answers_heartbeat {
            self.end_probe_of_complete_learner(from);
        }

        match result {
            Err(raft::Error::StepPeerNotFound) => Err(MessageError::NotMember { from }),
            // Ignore all other errors from raft: they need no action, so the message counts as
            // handled.
            _ => Ok(()),
        }
    }

    pub(super) fn after_step(&mut self, from: u64) {
        self.note_activity(from);
        self.election.note_term(self.raw.raft.term);
        // Work around a bug in raft 0.7 (raft-rs#555): a delayed rejection of an append can move
        // `next_idx`, the next entry to send, back to entries that the follower has already
        // acknowledged (`matched`).
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(from) {
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
            let matched = progress.matched;
            self.raw.mut_store().transfers.note_matched(from, matched);
        }
    }

    /// Rejects the leader's `append` and asks for a snapshot instead. A joining node cannot start
    /// from log entries alone, because the group's initial members are recorded only in a snapshot.
    fn request_snapshot(&mut self, append: &Message, emit: Emit<'_>) {
        let mut response = Message {
            to: append.from,
            from: self.config.node_id,
            term: append.term,
            index: append.index,
            reject: true,
            request_snapshot: records::FOUNDING.0,
            ..Message::default()
        };
        response.set_msg_type(MessageType::MsgAppendResponse);
        emit(Effect::Send { to: append.from, message: response.encode_to_vec() });
    }

    /// Tells raft that a message to node `to` was lost, so that raft resends the entries which that
    /// node has not acknowledged.
    pub fn unreachable(&mut self, to: u64) {
        self.raw.report_unreachable(to);
    }
}

/// Maximum amount by which a message's term may exceed this node's term. A node adopts any higher
/// term permanently, so without this limit one bad message could push the term close to `u64::MAX`,
/// where raft's next increment would overflow.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// Rejects a message that would make raft 0.7 panic or would corrupt its state. A real member sends
/// such a message only if that member or this node has lost its log.
fn validate(message: &Message, raft: &raft::Raft<LogStorage>) -> Result<(), MessageError> {
    let invalid = |reason| Err(MessageError::Invalid { from: message.from, reason });
    let last = raft.raft_log.last_index();
    if message.term > raft.term.saturating_add(TERMS_AHEAD_MAX) {
        return invalid("the message's term is implausibly far ahead of this node's term");
    }

    match MessageType::from_i32(message.msg_type) {
        Some(MessageType::MsgAppend) => {
            let mut previous = (message.index, message.log_term);
            for entry in &message.entries {
                if Some(entry.index) != previous.0.checked_add(1)
                    || !(previous.1..=message.term).contains(&entry.term)
                {
                    return invalid(
                        "the message's entries have non-consecutive indexes or invalid terms",
                    );
                }
                previous = (entry.index, entry.term);
            }

            if message.log_term == 0 && message.index > 0 {
                return invalid(
                    "the message gives the invalid term 0 for the entry before its entries",
                );
            }
            Ok(())
        }
        Some(MessageType::MsgHeartbeat) if message.term >= raft.term && message.commit > last => {
            invalid(
                "this node has lost entries that it acknowledged to the leader; remove this node \
                 from the group, and let it join again with an empty store and a new id",
            )
        }
        Some(MessageType::MsgAppendResponse)
            if !message.reject && message.term >= raft.term && message.index > last =>
        {
            invalid("the message acknowledges entries beyond the end of this node's log")
        }
        // `MsgTimeoutNow` makes raft start an election immediately. Reject the message while
        // entries are unsynced, because raft requires that the winner of an election has persisted
        // its whole log.
        Some(MessageType::MsgTimeoutNow) if raft.raft_log.persisted < last => {
            invalid("the message transfers the leadership before this node has persisted its log")
        }
        _ => Ok(()),
    }
}
