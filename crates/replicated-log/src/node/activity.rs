//! Tells the leader which followers respond.
//!
//! Raft's flag `recent_active` is not enough. Each check of the quorum clears it, so even a healthy
//! follower would look silent until its next response.

use super::Node;

impl Node {
    /// Returns whether a follower has responded within the last election timeout.
    pub(super) fn is_active(&self, node_id: u64) -> bool {
        self.is_active_since_check(node_id) || self.active_ticks.contains_key(&node_id)
    }

    /// Call this after raft has processed a message.
    pub(super) fn note_activity(&mut self, from: u64) {
        if self.is_leader() && self.is_active_since_check(from) {
            self.active_ticks.insert(from, self.config.election_ticks);
        }
    }

    pub(super) fn tick_activity(&mut self) {
        self.active_ticks.retain(|_, ticks| {
            *ticks -= 1;
            *ticks > 0
        });
    }

    fn is_active_since_check(&self, node_id: u64) -> bool {
        self.raw.raft.prs().get(node_id).is_some_and(|progress| progress.recent_active)
    }
}
