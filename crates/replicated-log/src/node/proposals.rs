//! Proposals and leadership transfer.

use raft::eraftpb::{Entry, Message, MessageType};

use super::Node;
use crate::effect::{Effect, Emit};
use crate::event::{DropReason, LogEvent};
use crate::queue::Proposal;

/// Maximum total size and number of uncommitted proposals on a leader; further proposals are
/// dropped. Proposals cannot pile up for long, because a leader without a majority steps down
/// within two election timeouts.
pub(super) const UNCOMMITTED_BYTES: u64 = 128 << 20;
const UNCOMMITTED_PROPOSALS: usize = 1 << 18;

/// Number of consecutive election timeouts after which a former leader stops waiting for the
/// outcome of its proposals.
const ABANDON_AFTER_TIMEOUTS: u32 = 32;

impl Node {
    /// Like [`Node::propose_all`], for a single proposal.
    #[cfg(test)]
    pub fn propose(&mut self, proposal: Proposal, emit: Emit<'_>) {
        self.propose_all(vec![proposal], emit);
    }

    /// Appends proposals, or emits `Dropped` for them. [`Node::drive`] persists and delivers them.
    /// They are replicated in as few messages as their size allows.
    pub fn propose_all(&mut self, proposals: Vec<Proposal>, emit: Emit<'_>) {
        if proposals.is_empty() {
            return;
        }

        let mut tokens = Vec::with_capacity(proposals.len());
        let mut message = Message { from: self.config.node_id, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        for Proposal { token, payload } in proposals {
            tokens.push(token);
            message.entries.push(Entry { data: payload, ..Entry::default() });
        }

        // Check that this node is the leader before passing the proposals to raft. On a follower,
        // raft would forward them to the leader, and this node could not track their outcome.
        let mut refusal = self.proposal_refusal();
        if refusal.is_none() {
            let fits = self.pending.len() + tokens.len() <= UNCOMMITTED_PROPOSALS;
            if !fits || self.raw.raft.step(message).is_err() {
                refusal = Some(DropReason::Full);
            }
        }
        if let Some(reason) = refusal {
            for token in tokens {
                emit(Effect::Event(LogEvent::Dropped { token, reason }));
            }
            return;
        }

        let last = self.raw.raft.raft_log.last_index();
        let first = last + 1 - tokens.len() as u64;
        for (index, token) in (first..).zip(tokens) {
            self.pending.push(index, self.raw.raft.term, token);
        }
    }

    /// Reports the pending proposals as uncertain if this node may never learn their outcome. That
    /// is the case if the node was removed from the group, or if it has had no leader for
    /// [`ABANDON_AFTER_TIMEOUTS`] election timeouts. The second condition covers a node that was
    /// removed during a network partition, because such a node cannot learn of its removal until
    /// the partition ends.
    pub(super) fn abandon_proposals(&mut self, emit: Emit<'_>) {
        if self.leader().is_some() {
            self.election.note_leader();
        }
        if self.has_reported_removal
            || self.election.timeouts_without_leader() >= ABANDON_AFTER_TIMEOUTS
        {
            for token in self.pending.remove_up_to(u64::MAX) {
                emit(Effect::Event(LogEvent::Uncertain { token }));
            }
        }
    }

    /// Returns the reason why this node cannot accept proposals now, if any.
    pub(super) fn proposal_refusal(&self) -> Option<DropReason> {
        if !self.is_leader() {
            Some(DropReason::NotLeader)
        } else if self.raw.raft.lead_transferee.is_some() {
            Some(DropReason::HandingOver)
        } else {
            None
        }
    }

    /// Transfers leadership to the voter `node_id`. [`LogEvent::NotLeader`] reports success. The
    /// transfer is aborted after an election timeout; proposals are dropped in the meantime.
    pub fn transfer_leader(&mut self, node_id: u64) -> Result<(), DropReason> {
        if let Some(reason) = self.proposal_refusal() {
            return Err(reason);
        }
        let is_voter = self.raw.store().members().voters.contains(&node_id);
        if !is_voter || !self.is_active(node_id) {
            return Err(DropReason::CannotLead);
        }
        self.raw.transfer_leader(node_id);
        Ok(())
    }
}
