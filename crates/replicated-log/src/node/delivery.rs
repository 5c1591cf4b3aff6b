//! Delivers events to the application.

use raft::StateRole;
use raft::eraftpb::{Entry, EntryType};

use super::Node;
use crate::effect::{Effect, Emit};
use crate::error::LogError;
use crate::event::{DropReason, LogEvent};
use crate::records;

impl Node {
    pub(super) fn notify_leader(&mut self, emit: Emit<'_>) {
        let raft = &self.raw.raft;
        let is_leader = raft.state == StateRole::Leader;
        if is_leader && self.leading.is_none_or(|term| term == raft.term) {
            return;
        }
        let leader = (!is_leader && raft.leader_id != raft::INVALID_ID).then_some(raft.leader_id);
        let lost_leadership = self.leading.take().is_some();
        if lost_leadership || self.reported_leader != leader {
            self.reported_leader = leader;
            emit(Effect::Event(LogEvent::NotLeader { leader }));
        }
    }

    pub(super) fn deliver(&mut self, entries: Vec<Entry>, emit: Emit<'_>) -> Result<(), LogError> {
        for entry in entries {
            let mut token = self.pending.settle(entry.index, entry.term, |token| {
                let reason = DropReason::Overwritten;
                emit(Effect::Event(LogEvent::Dropped { token, reason }));
            });

            // Once a leader has committed an entry of its own term, all earlier entries are
            // committed too, so the application can be told that this node leads.
            if self.is_leader() && entry.term == self.raw.raft.term && self.leading.is_none() {
                self.leading = Some(entry.term);
                self.reported_leader = None;
                emit(Effect::Event(LogEvent::Leader { term: entry.term }));
            }

            self.delivered = entry.index;
            if entry.entry_type() != EntryType::EntryNormal {
                self.change_members(&entry, token.take(), emit)?;
            } else if !entry.data.is_empty() {
                emit(Effect::Event(LogEvent::Committed {
                    index: entry.index,
                    term: entry.term,
                    payload: entry.data,
                    token: token.take(),
                }));
            } else if let Some(group) = records::group_of(&entry)
                && self.group().is_none()
            {
                self.raw.mut_store().set_group(group).map_err(LogError::Write)?;
            }

            // A token that is still unused here belongs to a membership change that this node
            // proposed. Raft replaced that change with an empty entry because another change was
            // pending, so report the change as dropped.
            if let Some(token) = token {
                let reason = DropReason::ChangeUnderWay;
                emit(Effect::Event(LogEvent::Dropped { token, reason }));
            }
        }
        Ok(())
    }

    /// Proposes a log entry that contains the group's id, if this node is the leader and the group
    /// has no id yet. This happens only in a new group with several nodes.
    pub(super) fn propose_group_id(&mut self) {
        if self.group().is_some()
            || self.leading.is_none()
            || self.group_proposed_term == self.leading
        {
            return;
        }

        let group = self.config.group_if_founded;
        // Raft rejects proposals during a leadership transfer. Record the proposal in
        // `group_proposed_term` only if raft accepts it, so that a later call tries again after a
        // rejection.
        if self.raw.propose(group.0.to_vec(), Vec::new()).is_ok() {
            self.group_proposed_term = self.leading;
        }
    }

    pub(super) fn notify_members(&mut self, token: Option<u64>, emit: Emit<'_>) {
        let members = self.raw.store().members();
        let voters = members.voters.clone();
        let learners = members.learners.clone();
        emit(Effect::Event(LogEvent::Members { voters, learners, token }));
        self.notify_removed(emit);
    }

    pub(super) fn notify_removed(&mut self, emit: Emit<'_>) {
        let is_removed = self.is_removed();
        if is_removed && !self.has_reported_removal {
            emit(Effect::Event(LogEvent::Removed));
        }
        self.has_reported_removal = is_removed;
    }
}
