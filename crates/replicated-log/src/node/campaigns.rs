//! Elections and leader tracking.

use raft::eraftpb::{Message, MessageType};

use super::{Node, raft_failed};
use crate::config::Campaigns;
use crate::error::LogError;

/// If the leader is lost and another node has already asked for this node's vote, this node delays
/// its own campaign, so that the other node can win first. The delay is the election timeout
/// divided by this number.
const CAMPAIGN_DELAY_DIVISOR: usize = 50;

impl Node {
    /// Starts an election, unless this node is the leader or not a voter. If this node is the only
    /// voter, it wins immediately, but it acts as the leader only after its new term is synced to
    /// disk.
    ///
    /// Call [`Node::drive`] first to deliver all committed entries, because raft loads the
    /// undelivered entries into memory when it starts an election.
    pub fn campaign(&mut self) -> Result<(), LogError> {
        self.finish_writes_if_deposed()?;
        if self.raw.raft.promotable() && !self.is_removed() {
            self.raw.campaign().map_err(raft_failed)?;
        }
        self.election.note_term(self.raw.raft.term);
        Ok(())
    }

    /// Forgets a leader whose process is gone, and campaigns after `ticks` ticks (at least one)
    /// unless a leader appears. The caller passes a different `ticks` on each node, to avoid split
    /// votes.
    ///
    /// With pre-vote and check-quorum, a node ignores vote requests for an election timeout after
    /// hearing from a leader. This period is called the lease, and it would delay the new election.
    /// Raft 0.7 enforces the lease only while `leader_id` is set, so this function clears
    /// `leader_id`.
    ///
    /// Ending the lease early is safe. The lease only stops an isolated node from disrupting a
    /// healthy leader; reads use a quorum, not the lease. Raft's safety depends on voting once per
    /// term and only for up-to-date logs, and this function leaves term, vote and log unchanged. No
    /// other node can win the old leader's term, because a majority has already voted. If the
    /// leader is still alive, its next message makes this node follow it again, and a failed
    /// pre-vote changes no term.
    ///
    /// If another node noticed the failure first and this node ignored its pre-vote request, this
    /// node processes that request now and delays its own campaign. The next [`Node::drive`] sends
    /// the response.
    pub fn forget_leader(&mut self, ticks: usize) {
        if self.is_leader() {
            return;
        }

        self.raw.raft.leader_id = raft::INVALID_ID;
        let ignored = self.ignored_pre_vote.take();
        let delay =
            ignored.as_ref().map_or(0, |_| self.config.election_ticks / CAMPAIGN_DELAY_DIVISOR);
        self.election.schedule_early_campaign(ticks + delay);

        if let Some(request) = ignored {
            let from = request.from;
            // Pass the saved pre-vote request to raft again, now that this node has no leader. If
            // raft rejects the request with an error, the request counts as a lost message.
            let _ = self.raw.step(request);
            self.after_step(from);
        }
    }

    /// Saves `message` if it is a pre-vote request that raft will ignore because this node has a
    /// leader. If the leader is lost, [`Node::forget_leader`] processes the saved request. The next
    /// append or heartbeat from the leader discards the saved request.
    pub(super) fn save_ignored_pre_vote(&mut self, message: &Message) {
        match MessageType::from_i32(message.msg_type) {
            Some(MessageType::MsgRequestPreVote) if self.leader().is_some() => {
                self.ignored_pre_vote = Some(message.clone());
            }
            Some(MessageType::MsgAppend | MessageType::MsgHeartbeat) => {
                self.ignored_pre_vote = None;
            }
            _ => {}
        }
    }

    /// Returns the number of voters that campaign before this node if the leader is lost. Followers
    /// campaign in the order of their ids.
    pub fn campaign_rank(&self) -> u32 {
        let own_id = self.config.node_id;
        let leader = self.leader();
        let voters = &self.raw.store().members().voters;
        voters.iter().filter(|id| **id < own_id && Some(**id) != leader).count() as u32
    }

    /// Returns the id of the current leader, if this node knows it.
    pub fn leader(&self) -> Option<u64> {
        let leader = self.raw.raft.leader_id;
        (leader != raft::INVALID_ID).then_some(leader)
    }

    /// Returns whether an election is scheduled to start before the election timeout; see
    /// [`Node::forget_leader`].
    pub fn has_early_campaign(&self) -> bool {
        self.election.has_early_campaign()
    }

    /// Returns a seeded random number of ticks from 1 to `limit`.
    pub fn random_ticks(&mut self, limit: usize) -> usize {
        self.election.draw_below(limit) + 1
    }

    /// Advances the clock by one tick.
    pub fn tick(&mut self) -> Result<(), LogError> {
        self.raw.tick();
        self.tick_activity();
        self.raw.mut_store().transfers.tick();
        self.election.note_term(self.raw.raft.term);
        if self.is_leader() || !self.raw.raft.promotable() {
            return Ok(());
        }

        let has_leader = self.raw.raft.leader_id != raft::INVALID_ID;
        if self.election.tick(self.raw.raft.election_elapsed, has_leader) {
            self.raw.raft.election_elapsed = 0;
            self.election.restart();
            match self.config.campaigns {
                Campaigns::Automatic => self.campaign()?,
                // Forget the leader, so that the application is notified and this node can vote for
                // another candidate.
                Campaigns::OnRequest => self.raw.raft.leader_id = raft::INVALID_ID,
            }
        }
        Ok(())
    }

    /// Returns the number of ticks until the next timeout, if any.
    pub fn due_ticks(&self) -> Option<usize> {
        let raft = &self.raw.raft;
        if self.is_leader() {
            if self.is_alone() {
                return None;
            }
            return Some(raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed()).max(1));
        }

        if raft.promotable() {
            return Some(self.election.ticks_until_campaign(raft.election_elapsed));
        }

        // A learner never campaigns, but it still needs ticks until the leader's lease expires. The
        // lease lasts one election timeout from the leader's last message, and raft ignores vote
        // requests during that time. The learner must be able to vote afterwards, because it may
        // have been promoted to a voter without knowing it.
        let lease = raft.election_timeout().saturating_sub(raft.election_elapsed);
        (self.leader().is_some() && lease > 0).then_some(lease)
    }
}
