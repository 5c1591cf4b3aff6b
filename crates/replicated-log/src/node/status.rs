//! The node's status report.

use raft::StateRole;

use super::Node;
use crate::status::{Peer, Role, Status};

impl Node {
    pub fn status(&self) -> Status {
        let storage = self.raw.store();
        let raft = &self.raw.raft;
        let members = storage.members();
        let node_id = self.config.node_id;
        let role = match raft.state {
            StateRole::Leader => Role::Leader,
            _ if members.voters.is_empty() => Role::Joining,
            _ if self.is_removed() => Role::Removed,
            _ if members.learners.contains(&node_id) => Role::Learner,
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
        };

        Status {
            role,
            term: raft.term,
            leader: (raft.leader_id != raft::INVALID_ID).then_some(raft.leader_id),
            leading: self.leading,
            group: storage.group(),
            voters: members.voters.clone(),
            learners: members.learners.clone(),
            peers: self.peers(),
            first_index: storage.first(),
            last_index: storage.last(),
            commit_index: raft.raft_log.committed,
            retained_bytes: storage.bytes(),
        }
    }

    /// Returns the term in which raft considers this node the leader, even if the `Leader` event
    /// has not been sent yet.
    #[cfg(feature = "simulation")]
    pub fn leader_term(&self) -> Option<u64> {
        self.is_leader().then_some(self.raw.raft.term)
    }

    fn peers(&self) -> Vec<Peer> {
        if !self.is_leader() {
            return Vec::new();
        }

        let members = self.raw.store().members();
        let peer = |(node_id, progress): (&u64, &raft::Progress)| Peer {
            node_id: *node_id,
            is_voter: members.voters.contains(node_id),
            matched: progress.matched,
            is_active: self.is_active(*node_id),
        };
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.config.node_id);
        let mut peers: Vec<Peer> = others.map(peer).collect();
        peers.sort_unstable_by_key(|peer| peer.node_id);
        peers
    }
}
