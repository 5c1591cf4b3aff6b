//! Deterministic election timeouts.
//!
//! The raft crate draws its timeouts from the thread's random number generator, so runs would not
//! be reproducible. Its timeout is therefore disabled ([`NEVER`]). Instead, the node campaigns when
//! raft's `election_elapsed` reaches a timeout drawn from a seed. Raft resets that counter when it
//! hears from a leader or grants a vote.

use crate::random::Random;

/// A number of ticks that is too large to ever elapse. It is used as raft's own election timeout,
/// to disable that timeout.
pub(crate) const NEVER: usize = 1 << 40;

/// The timer that decides when this node starts a raft election (campaigns). It fires after a
/// random election timeout, or earlier if an early campaign was scheduled.
#[derive(Debug)]
pub(crate) struct Election {
    random: Random,
    base_ticks: usize,
    timeout_ticks: usize,
    /// The raft term in which `timeout_ticks` was chosen. Each new term gets a new random timeout.
    term: u64,
    /// Ticks until this node starts an election without waiting for the full election timeout, if
    /// such an early election is scheduled. The election starts only if the node still has no
    /// leader by then.
    early_campaign_ticks: Option<usize>,
    timeouts_without_leader: u32,
}

impl Election {
    pub fn new(seed: u64, node_id: u64, base_ticks: usize) -> Self {
        let mut election = Self {
            random: Random::new(seed ^ node_id.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            base_ticks,
            timeout_ticks: 0,
            term: 0,
            early_campaign_ticks: None,
            timeouts_without_leader: 0,
        };
        election.draw_timeout();
        election
    }

    /// Draws the next election timeout at random from `base_ticks..2 * base_ticks`.
    fn draw_timeout(&mut self) {
        self.timeout_ticks = self.base_ticks + self.draw_below(self.base_ticks);
    }

    pub fn draw_below(&mut self, limit: usize) -> usize {
        self.random.below(limit as u64) as usize
    }

    pub fn has_early_campaign(&self) -> bool {
        self.early_campaign_ticks.is_some()
    }

    /// Draws a new timeout if the term has changed, so that two nodes are unlikely to tie again.
    pub fn note_term(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.draw_timeout();
        }
    }

    /// Returns how often the timer has expired since [`Election::note_leader`] was last called.
    pub fn timeouts_without_leader(&self) -> u32 {
        self.timeouts_without_leader
    }

    /// Records that the group has a leader, which may be this node. A leader does not tick this
    /// timer, so its early campaign would otherwise begin when it hands over.
    pub fn note_leader(&mut self) {
        self.timeouts_without_leader = 0;
        self.early_campaign_ticks = None;
    }

    /// Records that the election timeout has expired, and chooses a new random timeout.
    pub fn restart(&mut self) {
        self.timeouts_without_leader = self.timeouts_without_leader.saturating_add(1);
        self.draw_timeout();
    }

    pub fn schedule_early_campaign(&mut self, ticks: usize) {
        self.early_campaign_ticks = Some(ticks);
    }

    /// Advances the timer by one tick on a node that is not the leader and has not heard from a
    /// leader for `elapsed_ticks`. Returns whether the node should campaign.
    pub fn tick(&mut self, elapsed_ticks: usize, has_leader: bool) -> bool {
        if has_leader {
            self.early_campaign_ticks = None;
        }

        match self.early_campaign_ticks {
            Some(0 | 1) => {
                self.early_campaign_ticks = None;
                true
            }
            Some(ticks) => {
                self.early_campaign_ticks = Some(ticks - 1);
                elapsed_ticks >= self.timeout_ticks
            }
            None => elapsed_ticks >= self.timeout_ticks,
        }
    }

    /// Returns the number of ticks until the next campaign, if no message arrives.
    pub fn ticks_until_campaign(&self, elapsed_ticks: usize) -> usize {
        let remaining = self.timeout_ticks.saturating_sub(elapsed_ticks);
        self.early_campaign_ticks.unwrap_or(remaining).min(remaining).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeouts(seed: u64, node_id: u64) -> Vec<usize> {
        let mut election = Election::new(seed, node_id, 10);
        (1..200)
            .map(|term| {
                election.note_term(term);
                election.timeout_ticks
            })
            .collect()
    }

    #[test]
    fn timeouts_depend_on_seed_and_node_id() {
        assert_eq!(timeouts(1, 1), timeouts(1, 1));
        assert_ne!(timeouts(1, 1), timeouts(1, 2));
        assert_ne!(timeouts(1, 1), timeouts(2, 1));
        let drawn = timeouts(1, 1);
        assert!(drawn.iter().all(|ticks| (10..20).contains(ticks)), "{drawn:?}");
        assert!((10..20).all(|ticks| drawn.contains(&ticks)), "{drawn:?}");
    }

    #[test]
    fn winner_does_not_campaign_against_its_successor() {
        let mut election = Election::new(1, 1, 10);
        election.schedule_early_campaign(1);

        election.note_leader();

        assert!(!election.tick(0, false));
    }

    #[test]
    fn leader_cancels_early_campaign() {
        let mut election = Election::new(1, 1, 10);
        election.schedule_early_campaign(2);
        assert_eq!(election.ticks_until_campaign(0), 2);
        assert!(!election.tick(0, false));
        assert!(election.tick(1, false));
        assert!(!election.tick(2, false));
        election.schedule_early_campaign(1);
        assert!(!election.tick(0, true));
        assert!(!election.tick(1, false));
        assert!(election.tick(20, false), "silence is still noticed");
    }
}
