//! Chooses the next master that a client tries in its search for the leader, without I/O.
//!
//! A *round* tries each candidate master once. If a master replies with a redirect (a *hint*), the
//! target is tried next. A round that finds no leader is followed by a backoff that starts at a few
//! milliseconds. There is no backoff after the client loses its connection or learns of a new
//! leader. Clients still do not busy-loop during an election, because masters delay their response
//! until a leader is elected.

use std::collections::VecDeque;
use std::time::Duration;

use mezzo_types::{Backoff, Pauses};

use crate::address::Address;

/// Maximum number of redirects (hints) that are followed in one pass over the candidate masters.
/// The limit ends redirect loops.
const MAX_HINTS: usize = 4;

/// The next action of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SearchStep {
    /// Try this address and report the result.
    Try(Address),
    /// All known masters were tried. Wait for `after`, then fetch the masters' addresses again and
    /// pass them to [`Search::begin_round`].
    FetchCandidates { after: Duration },
}

/// The state of a client's search for the leader: which master to try next, and how long to wait
/// after all masters were tried. One pass over the candidate masters is called a round.
#[derive(Debug, Clone)]
pub struct Search {
    backoff: Backoff,
    /// True if the next round of connection attempts starts without a backoff delay.
    skips_backoff: bool,
    hint: Option<Address>,
    /// Masters that were not tried yet in the current pass over the candidates.
    untried: VecDeque<Address>,
    /// Masters that were already tried in the current pass over the candidates, in the order of the
    /// attempts.
    tried: Vec<Address>,
    hints_followed: usize,
    /// The last known leader. After the connection to it is lost, the search tries all other
    /// masters first.
    connected_leader: Option<Address>,
    lost_leader: Option<Address>,
}

impl Search {
    /// Creates a search. `pauses` configures the backoff between rounds, and `seed` seeds the
    /// backoff's random jitter.
    pub fn new(pauses: Pauses, seed: [u64; 2]) -> Self {
        Search {
            backoff: Backoff::new(pauses, seed),
            skips_backoff: true,
            hint: None,
            untried: VecDeque::new(),
            tried: Vec::new(),
            hints_followed: 0,
            connected_leader: None,
            lost_leader: None,
        }
    }

    /// Creates a search for a client that tries each of `candidates` once, and so needs no backoff.
    pub fn single_round(candidates: Vec<Address>) -> Self {
        let pauses = Pauses { first: Duration::ZERO, longest: Duration::ZERO };
        let mut search = Search::new(pauses, [0, 0]);
        search.begin_round(candidates);
        search
    }

    /// Returns the next action. After [`SearchStep::Try`], call [`established`](Self::established)
    /// if that master accepted the client, or [`refused`](Self::refused) if it is not the leader.
    /// If the master did not respond, just call `step` again.
    pub fn step(&mut self) -> SearchStep {
        match self.next_untried() {
            Some(address) => SearchStep::Try(address),
            None => SearchStep::FetchCandidates { after: self.next_pause() },
        }
    }

    /// Returns the time to wait before the next round.
    pub(crate) fn next_pause(&mut self) -> Duration {
        if std::mem::take(&mut self.skips_backoff) {
            Duration::ZERO
        } else {
            self.backoff.next_delay()
        }
    }

    /// Takes the next master of the current round.
    pub(crate) fn next_untried(&mut self) -> Option<Address> {
        let address = self.hint.take().or_else(|| self.untried.pop_front())?;
        self.untried.retain(|other| *other != address);
        self.record_attempt(&address);
        Some(address)
    }

    /// Makes `address` the most recently tried master. Parallel attempts end in any order.
    pub(crate) fn record_attempt(&mut self, address: &Address) {
        self.tried.retain(|other| other != address);
        self.tried.push(address.clone());
    }

    /// Starts a round: one pass over `candidates`, which must list the most likely leader first.
    ///
    /// After the leader is lost, the order is shuffled to spread clients over the masters. The old
    /// leader is tried last: it may have restarted, or may still lead although ZooKeeper names
    /// another master.
    pub fn begin_round(&mut self, candidates: Vec<Address>) {
        self.tried.clear();
        self.hints_followed = 0;
        self.skips_backoff = false;
        self.untried = candidates.into();
        if let Some(lost_leader) = self.lost_leader.take() {
            self.untried.retain(|address| *address != lost_leader);
            self.shuffle();
            self.untried.push_back(lost_leader);
        }
    }

    fn shuffle(&mut self) {
        for last in (1..self.untried.len()).rev() {
            let chosen = self.backoff.random_below(last as u64 + 1) as usize;
            self.untried.swap(last, chosen);
        }
    }

    /// Records that the most recently tried master has accepted the client, and is therefore the
    /// leader.
    pub fn established(&mut self) {
        self.connected_leader = self.tried.last().cloned();
        self.hint = None;
    }

    /// Records that the leader stepped down or disconnected. If the connection was healthy
    /// (`was_healthy`), the search starts over without a backoff delay. Otherwise it continues as
    /// if that leader had never responded.
    pub fn lost(&mut self, was_healthy: bool) {
        let lost_leader = self.connected_leader.take();
        if was_healthy {
            self.lost_leader = lost_leader;
            self.tried.clear();
            self.hints_followed = 0;
            self.untried.clear();
            self.skips_backoff = true;
            self.backoff.reset();
        }
    }

    /// Records that the most recently tried master is not the leader. `leader` is the address to
    /// which that master redirected the client, if any.
    pub fn refused(&mut self, leader: Option<Address>) {
        let Some(leader) = leader else { return };
        // A follower may still redirect to a dead leader, so ignore redirects to masters that were
        // already tried in this round.
        if self.hints_followed < MAX_HINTS && !self.tried.contains(&leader) {
            self.hints_followed += 1;
            self.hint = Some(leader);
        }
    }

    /// Records that the list of candidate masters has changed. The search drops the untried
    /// candidates and asks for the new list without a backoff delay.
    pub fn candidates_changed(&mut self) {
        self.untried.clear();
        self.hint = None;
        self.skips_backoff = true;
        self.backoff.reset();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PAUSES: Pauses =
        Pauses { first: Duration::from_millis(4), longest: Duration::from_millis(16) };

    fn address(text: &str) -> Address {
        Address::parse(text, 1).expect("an address")
    }

    fn addresses(text: &str) -> Vec<Address> {
        text.split_whitespace().map(address).collect()
    }

    fn search() -> Search {
        Search::new(PAUSES, [1, 2])
    }

    /// Tries every candidate once. Returns the addresses tried and the backoff delay that follows.
    fn round(search: &mut Search) -> (Vec<String>, Duration) {
        let mut tried = Vec::new();
        loop {
            match search.step() {
                SearchStep::Try(address) => tried.push(address.host().to_owned()),
                SearchStep::FetchCandidates { after } => return (tried, after),
            }
        }
    }

    #[test]
    fn tries_candidates_in_order_with_backoff_between_rounds() {
        let mut search = search();
        assert_eq!(search.step(), SearchStep::FetchCandidates { after: Duration::ZERO });
        for longest_ms in [4, 8, 16, 16] {
            search.begin_round(addresses("a b c"));
            let (tried, pause) = round(&mut search);
            assert_eq!(tried, ["a", "b", "c"]);
            let longest = Duration::from_millis(longest_ms);
            assert!(pause <= longest && pause >= longest / 2, "{pause:?} of {longest:?}");
        }
    }

    #[test]
    fn follows_redirect_immediately_and_once_per_round() {
        let mut search = search();
        search.begin_round(addresses("a b c"));
        assert_eq!(search.step(), SearchStep::Try(address("a")));
        search.refused(Some(address("c")));
        assert_eq!(search.step(), SearchStep::Try(address("c")));
        assert_eq!(search.step(), SearchStep::Try(address("b")));
        search.refused(Some(address("c")));
        assert!(
            matches!(search.step(), SearchStep::FetchCandidates { .. }),
            "c did not answer in this round"
        );

        search.begin_round(addresses("a b c"));
        assert_eq!(search.step(), SearchStep::Try(address("a")));
        search.refused(Some(address("d")));
        assert_eq!(
            search.step(),
            SearchStep::Try(address("d")),
            "a redirect to an unlisted address should be followed"
        );
    }

    #[test]
    fn limits_hints_per_round() {
        let mut search = search();
        search.begin_round(addresses("a"));
        for number in 0..=MAX_HINTS {
            assert!(matches!(search.step(), SearchStep::Try(_)), "{number}");
            search.refused(Some(address(&format!("h{number}"))));
        }
        assert!(matches!(search.step(), SearchStep::FetchCandidates { .. }));
    }

    #[test]
    fn retries_immediately_after_loss_with_old_leader_last() {
        let mut first_choices = std::collections::BTreeSet::new();
        for seed in 0..20 {
            let mut search = Search::new(PAUSES, [seed, 0]);
            search.begin_round(addresses("a b c"));
            assert_eq!(search.step(), SearchStep::Try(address("a")));
            search.established();

            search.lost(true);
            assert_eq!(search.step(), SearchStep::FetchCandidates { after: Duration::ZERO });
            search.begin_round(addresses("a b c"));
            let (tried, _) = round(&mut search);
            assert_eq!((tried.len(), tried[2].as_str()), (3, "a"));
            first_choices.insert(tried[0].clone());
        }

        assert_eq!(first_choices.len(), 2, "clients spread over the others");
    }

    #[test]
    fn the_only_master_is_tried_again_at_once() {
        let mut search = search();
        search.begin_round(addresses("a"));
        search.step();
        search.established();
        search.lost(true);
        assert_eq!(search.step(), SearchStep::FetchCandidates { after: Duration::ZERO });
        search.begin_round(addresses("a"));
        assert_eq!(search.step(), SearchStep::Try(address("a")));
        assert!(matches!(search.step(), SearchStep::FetchCandidates { after } if !after.is_zero()));
    }

    #[test]
    fn backs_off_from_master_that_drops_clients() {
        let mut search = search();
        search.begin_round(addresses("a b"));
        search.step();
        search.established();
        search.lost(false);
        assert_eq!(search.step(), SearchStep::Try(address("b")), "the round should continue");
        search.established();
        search.lost(false);
        assert!(matches!(search.step(), SearchStep::FetchCandidates { after } if !after.is_zero()));
    }

    #[test]
    fn follows_hint_from_former_leader() {
        let mut search = search();
        search.begin_round(addresses("a b c"));
        search.step();
        search.established();
        search.lost(true);
        search.refused(Some(address("c")));
        assert_eq!(search.step(), SearchStep::Try(address("c")));
    }

    #[test]
    fn candidate_change_starts_new_round_immediately() {
        let mut search = search();
        search.begin_round(addresses("a b c"));
        search.step();
        search.candidates_changed();
        assert_eq!(search.step(), SearchStep::FetchCandidates { after: Duration::ZERO });
    }

    proptest! {
        /// Checks that every round (one pass over the candidate masters) ends, and tries each
        /// address at most once.
        #[test]
        fn every_round_ends_and_tries_each_address_once(
            steps in prop::collection::vec((0u8..5, 0usize..6), 1..200),
        ) {
            let names = ["a", "b", "c", "d", "e", "f"].map(address);
            let mut search = search();
            let mut this_round = Vec::new();
            for (kind, index) in steps {
                match search.step() {
                    SearchStep::Try(address) => {
                        prop_assert!(!this_round.contains(&address), "{address} twice");
                        this_round.push(address);
                        match kind {
                            0 => search.refused(None),
                            1 => search.refused(Some(names[index].clone())),
                            2 => {
                                search.established();
                                search.lost(true);
                                this_round.clear();
                            }
                            3 => {
                                search.candidates_changed();
                                this_round.clear();
                            }
                            _ => {}
                        }
                    }
                    SearchStep::FetchCandidates { .. } => {
                        this_round.clear();
                        search.begin_round(names[..=index].to_vec());
                    }
                }
                prop_assert!(this_round.len() <= names.len());
            }
        }
    }
}
