//! Membership changes, made one at a time.
//!
//! A change is a log entry that takes effect on each node when that node processes it as committed.
//! The node syncs the new membership and the commit index before it sends any message under that
//! membership.

use prost_raft::Message as _;
use raft::ProgressState;
use raft::eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType};

use super::{Node, raft_failed};
use crate::config::MAX_MEMBERS;
use crate::effect::{Effect, Emit};
use crate::error::LogError;
use crate::event::{DropReason, LogEvent};
use crate::fault::step;
use crate::membership::{MembershipChange, is_member, sorted};

/// A learner counts as caught up if it is at most this many entries behind the leader. A busy log
/// appends this many entries in less than a second.
const CAUGHT_UP_ENTRIES: u64 = 1000;

impl Node {
    /// Proposes a change, or emits the reason for rejecting it. [`LogEvent::Members`] reports
    /// success.
    pub fn propose_change(&mut self, token: u64, change: MembershipChange, emit: Emit<'_>) {
        if let Some(reason) = self.change_refusal(change) {
            return emit(Effect::Event(LogEvent::Dropped { token, reason }));
        }
        if self.raw.propose_conf_change(Vec::new(), change.to_raft()).is_err() {
            let reason = DropReason::Full;
            return emit(Effect::Event(LogEvent::Dropped { token, reason }));
        }
        let index = self.raw.raft.raft_log.last_index();
        self.pending.push(index, self.raw.raft.term, token);
    }

    fn change_refusal(&self, change: MembershipChange) -> Option<DropReason> {
        if let Some(reason) = self.proposal_refusal() {
            return Some(reason);
        }
        // Reject the change while another change is pending, because raft would silently replace it
        // with an empty entry. On a new leader, `has_pending_conf` is also true until the entries
        // of earlier terms are applied, because those entries might contain a change.
        if self.raw.raft.has_pending_conf() {
            return Some(DropReason::ChangeUnderWay);
        }

        let members = self.raw.store().members();
        match change {
            MembershipChange::AddLearner(_) if self.config().state.is_none() => {
                Some(DropReason::StateUnknown)
            }
            MembershipChange::AddLearner(node_id) if is_member(members, node_id) => {
                Some(DropReason::AlreadyMember)
            }
            // Raft reserves the node id 0 for "no node".
            MembershipChange::AddLearner(0) => Some(DropReason::NotMember),
            MembershipChange::AddLearner(_) => (members.voters.len() + members.learners.len()
                >= MAX_MEMBERS)
                .then_some(DropReason::TooManyMembers),
            MembershipChange::Promote(node_id) if !members.learners.contains(&node_id) => {
                Some(DropReason::NotLearner)
            }
            MembershipChange::Promote(node_id) => {
                let last = self.raw.raft.raft_log.last_index();
                let has_caught_up = self.raw.raft.prs().get(node_id).is_some_and(|progress| {
                    progress.state == ProgressState::Replicate
                        && progress.matched + CAUGHT_UP_ENTRIES >= last
                });
                (!has_caught_up).then_some(DropReason::NotCaughtUp)
            }
            MembershipChange::Remove(node_id) if !is_member(members, node_id) => {
                Some(DropReason::NotMember)
            }
            MembershipChange::Remove(node_id) if members.voters == [node_id] => {
                Some(DropReason::LastVoter)
            }
            // Raft 0.7 panics if the leader is not a member of its group, so the leader cannot be
            // removed.
            MembershipChange::Remove(node_id) if node_id == self.config().node_id => {
                Some(DropReason::IsLeader)
            }
            MembershipChange::Remove(_) => None,
        }
    }

    /// Lets a learner that has answered a heartbeat count as caught up, if it has all entries. Raft
    /// 0.7 probes a node after a snapshot or a lost connection, and only a new entry ends the
    /// probe. An idle log would never promote it.
    pub(super) fn end_probe_of_complete_learner(&mut self, node_id: u64) {
        let last = self.raw.raft.raft_log.last_index();
        if self.is_leader()
            && self.raw.store().members().learners.contains(&node_id)
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(node_id)
            && progress.state == ProgressState::Probe
            && progress.matched == last
        {
            progress.become_replicate();
        }
    }

    /// Applies a committed membership change. Must not be called in the middle of processing a raft
    /// `Ready`.
    pub(super) fn change_members(
        &mut self,
        entry: &Entry,
        token: Option<u64>,
        emit: Emit<'_>,
    ) -> Result<(), LogError> {
        // Skip a change that is already part of the stored membership. This happens when the log is
        // replayed after a restart, or after a snapshot whose member list was newer than its last
        // entry.
        if entry.index <= self.raw.store().conf_index() {
            return Ok(());
        }

        let undecodable = |error: prost_raft::DecodeError| LogError::Raft {
            reason: format!("entry {} is not a valid membership change: {error}", entry.index),
        };
        let result = if entry.entry_type() == EntryType::EntryConfChange {
            let change = ConfChange::decode(entry.data.as_slice()).map_err(undecodable)?;
            self.raw.apply_conf_change(&change)
        } else {
            let change = ConfChangeV2::decode(entry.data.as_slice()).map_err(undecodable)?;
            self.raw.apply_conf_change(&change)
        };
        let members = sorted(result.map_err(raft_failed)?);

        step("members.changing");
        self.raw.mut_store().set_members(members, entry.index).map_err(LogError::Write)?;
        step("members.changed");

        // Step down if this change has removed the leader itself. A leader never proposes its own
        // removal, but it can commit a removal that a previous leader proposed.
        let is_removed = !is_member(self.raw.store().members(), self.config().node_id);
        if is_removed && self.is_leader() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }

        self.notify_members(token, emit);
        Ok(())
    }
}
