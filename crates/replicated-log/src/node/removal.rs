//! Detects that this node was removed from the group.
//!
//! Raft stops replicating to a node as soon as the leader applies the node's removal, so the node
//! may never see the removal committed. Another node therefore reports the log index of its member
//! list if the list lacks this node.
//!
//! Node ids are not reused, so a node is a member for one range of log indexes. The index of this
//! node's own member list lies in that range. A lower reported index therefore means that the
//! sender's list is stale, and a higher index means that this node was removed. Reports are not
//! stored, because every handshake repeats them.

use raft::StateRole;

use super::Node;
use crate::membership::{Membership, is_member};

impl Node {
    pub(crate) fn membership(&self) -> Membership {
        let storage = self.raw.store();
        Membership { index: storage.conf_index(), members: storage.members().clone() }
    }

    /// Records that the group's committed membership at log index `index` does not include this
    /// node. If that proves this node's removal, the next [`Node::drive`] emits `Removed`.
    pub(crate) fn note_absence(&mut self, index: u64) {
        self.absent_at = self.absent_at.max(index);
        if self.is_removed() && self.raw.raft.state != StateRole::Follower {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Returns whether this node knows that it was removed. A joining node cannot know that,
    /// because it has no membership to compare with.
    pub(super) fn is_removed(&self) -> bool {
        let storage = self.raw.store();
        let members = storage.members();
        !members.voters.is_empty()
            && (!is_member(members, self.config.node_id) || self.absent_at > storage.conf_index())
    }
}

#[cfg(test)]
mod tests {
    use mezzo_store::{Batch, Layout, Store};
    use prost_raft::Message as _;
    use raft::eraftpb::{ConfState, Message, MessageType, SnapshotMetadata};
    use tempfile::TempDir;

    use super::*;
    use crate::effect::Effect;
    use crate::{Config, FAMILIES, GroupId, LogEvent, Role, StateFamilies};

    const STATE: &str = "state";

    /// Opens node 1.
    fn open(dir: &TempDir, founders: Vec<u64>) -> Node {
        let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([STATE]));
        let store = Store::open(dir.path(), &layout).expect("opens");
        let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
        let config = Config { founders, state: Some(state), ..Config::new(1) };
        Node::open(store, &config, 0).expect("starts")
    }

    fn drive(node: &mut Node) -> Vec<Effect> {
        let mut effects = Vec::new();
        node.drive(&mut |effect| effects.push(effect)).expect("the node should keep running");
        effects
    }

    #[test]
    fn candidate_stops_campaigning_after_reported_removal() {
        let dir = TempDir::new().expect("a directory");
        let mut node = open(&dir, vec![1, 2, 3]);
        node.campaign().expect("campaigns");
        drive(&mut node);
        assert_eq!(node.status().role, Role::Candidate);

        node.note_absence(5);
        let effects = drive(&mut node);
        assert!(matches!(effects[..], [Effect::Event(LogEvent::Removed)]), "{effects:?}");
        assert_eq!(node.raw.raft.state, StateRole::Follower);

        node.campaign().expect("the campaign should be ignored");
        let mut transfer =
            Message { from: 2, to: 1, term: node.raw.raft.term, ..Message::default() };
        transfer.set_msg_type(MessageType::MsgTimeoutNow);
        node.step(Some(2), &transfer.encode_to_vec(), &mut |_| {})
            .expect("the message should be ignored");
        let effects = drive(&mut node);
        assert!(effects.is_empty(), "{effects:?}");
    }

    #[test]
    fn added_node_ignores_reports_from_before_its_addition() {
        let dir = TempDir::new().expect("a directory");
        let mut node = open(&dir, Vec::new());
        node.note_absence(6);
        assert_eq!(node.status().role, Role::Joining);
        assert!(!node.is_removed());

        // Entry 7 has added this node.
        let members = ConfState { voters: vec![2], learners: vec![1], ..ConfState::default() };
        let base = SnapshotMetadata { index: 7, term: 1, conf_state: Some(members) };
        let storage = node.raw.mut_store();
        storage.install(base, 7, GroupId([7; 16]), None, Batch::new()).expect("writes");
        assert_eq!(node.status().role, Role::Learner);

        node.note_absence(8);
        node.note_absence(6);
        assert_eq!(node.status().role, Role::Removed);
    }
}
