//! The order in which containers get the addresses of the subnet, without I/O.
//!
//! Other machines trust an address until they learn that its container has ended. So the address
//! that has rested longest comes first, also after a restart. An address in [`Quarantine`] is taken
//! only if no other address has rested.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::quarantine::Quarantine;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct FreeList {
    /// All numbers that were ever released, in the order of their latest release.
    released: Vec<u32>,
    /// The next numbers, whose flows are forgotten. That visits all flows, so it happens once per
    /// pass.
    #[serde(skip)]
    ready: VecDeque<u32>,
    #[serde(default, skip_serializing_if = "Quarantine::is_empty")]
    quarantine: Quarantine,
}

impl FreeList {
    pub(super) fn quarantine(&self) -> &Quarantine {
        &self.quarantine
    }

    /// Returns `None` if the list needs a [`refill`](Self::refill).
    pub(super) fn take(&mut self, now: Instant) -> Option<u32> {
        let number = self.ready.pop_front()?;
        self.quarantine.take(number, now);
        Some(number)
    }

    pub(super) fn release(&mut self, number: u32) {
        self.released.retain(|earlier| *earlier != number);
        self.released.push(number);
        self.quarantine.release(number);
    }

    /// Replaces the absent peers, and returns whether that is a change. `leased` are the numbers of
    /// the running containers.
    pub(super) fn set_absent_peers(
        &mut self,
        peers: &BTreeSet<Ipv4Net>,
        leased: &BTreeSet<u32>,
    ) -> bool {
        if self.quarantine.absent_peers().as_ref() == Some(peers) {
            return false;
        }
        self.quarantine.set_absent_peers(peers, leased);
        self.ready.clear();
        true
    }

    /// Starts over in another subnet, whose history this agent does not know.
    pub(super) fn reset(&mut self) {
        if let Some(peers) = std::mem::take(self).quarantine.absent_peers() {
            self.quarantine.set_absent_peers(&peers, &BTreeSet::new());
        }
    }

    /// Queues the `unused` numbers with the smallest risk: those that were never released, in a
    /// cycle from `start`, and then the other numbers.
    pub(super) fn refill(&mut self, mut unused: BTreeSet<u32>, start: u32) {
        let smallest = unused.iter().map(|number| self.quarantine.risk(*number)).min();
        unused.retain(|number| Some(self.quarantine.risk(*number)) == smallest);

        let mut rested = Vec::new();
        for number in &self.released {
            rested.extend(unused.take(number));
        }
        self.ready = unused.split_off(&start).into_iter().chain(unused).chain(rested).collect();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::quarantine::Fence;
    use super::*;

    const SIZE: u32 = 200;

    /// An agent with the numbers below [`SIZE`].
    struct Agent {
        list: FreeList,
        leased: BTreeSet<u32>,
        now: Instant,
        /// The time between two starts.
        pace: Duration,
    }

    impl Agent {
        fn without_history() -> Self {
            Self {
                list: FreeList::default(),
                leased: BTreeSet::new(),
                now: Instant::now(),
                pace: Duration::from_secs(1),
            }
        }

        fn new() -> Self {
            let mut agent = Self::without_history();
            agent.set_absent(&[]);
            agent
        }

        fn start(&mut self) -> u32 {
            self.now += self.pace;
            let number = self.list.take(self.now).or_else(|| {
                self.list.refill((0..SIZE).filter(|it| !self.leased.contains(it)).collect(), 0);
                self.list.take(self.now)
            });
            assert!(self.leased.insert(number.unwrap()));
            number.unwrap()
        }

        fn stop(&mut self, number: u32) {
            self.leased.remove(&number);
            self.list.release(number);
        }

        /// Runs short containers one after the other, and returns their numbers.
        fn churn(&mut self, count: u32) -> BTreeSet<u32> {
            let mut numbers = BTreeSet::new();
            for _ in 0..count {
                let number = self.start();
                self.stop(number);
                numbers.insert(number);
            }
            numbers
        }

        fn set_absent(&mut self, peers: &[u8]) {
            self.list.set_absent_peers(&subnets(peers), &self.leased);
        }

        fn restart(&mut self) {
            self.list = serde_json::from_value(serde_json::json!(self.list)).unwrap();
        }

        #[track_caller]
        fn assert_fence(&self, borrowers: &[u32], peers: &[u8]) {
            let borrowers = borrowers.iter().copied().collect();
            assert_eq!(self.list.quarantine.fence(), Fence { borrowers, subnets: subnets(peers) });
        }
    }

    fn subnets(peers: &[u8]) -> BTreeSet<Ipv4Net> {
        peers.iter().map(|&peer| Ipv4Net::new_assert([10, peer, 0, 0].into(), 22)).collect()
    }

    #[test]
    fn address_that_rested_longest_comes_first() {
        let mut list = FreeList::default();
        for number in [2, 5, 4, 3, 2] {
            list.release(number);
        }

        let mut pass = |unused: &[u32]| {
            list.refill(unused.iter().copied().collect(), 7);
            Vec::from_iter(std::iter::from_fn(|| list.take(Instant::now())))
        };
        assert_eq!(pass(&[2, 3, 5, 6, 7]), [7, 6]);
        assert_eq!(pass(&[2, 3, 5]), [5, 3, 2]);
    }

    #[test]
    fn quarantine_has_only_the_addresses_from_the_start_of_the_absence() {
        let mut agent = Agent::new();
        let running = agent.start();
        agent.churn(100);
        agent.set_absent(&[1]);
        agent.stop(running);
        agent.restart();

        let reused = agent.churn(3 * SIZE);
        let avoided = Vec::from_iter((0..SIZE).filter(|number| !reused.contains(number)));
        assert_eq!(avoided, Vec::from_iter([running].into_iter().chain(70..=100)));

        agent.set_absent(&[]);
        assert_eq!(agent.churn(SIZE).len(), SIZE as usize);
    }

    #[test]
    fn returned_peer_leaves_nothing_in_the_quarantine_of_a_dead_peer() {
        let mut agent = Agent::new();
        let listed = agent.start();
        agent.set_absent(&[1]);
        agent.stop(listed);
        for _ in 0..10 {
            agent.churn(50);
            agent.set_absent(&[1, 2]);
            agent.set_absent(&[1]);
        }

        assert_eq!(agent.churn(2 * SIZE), (1..SIZE).collect());
    }

    #[test]
    fn full_subnet_borrows_from_the_oldest_absence_behind_a_fence() {
        let mut agent = Agent::new();
        let [of_both, of_first] = [agent.start(), agent.start()];
        agent.set_absent(&[1]);
        agent.stop(of_first);
        for _ in 2..SIZE {
            agent.start();
        }
        agent.set_absent(&[1, 2]);
        agent.stop(of_both);
        agent.assert_fence(&[], &[]);

        assert_eq!(agent.start(), of_first);
        agent.assert_fence(&[of_first], &[1]);
        assert_eq!(agent.start(), of_both);
        agent.restart();
        agent.assert_fence(&[of_both, of_first], &[1, 2]);

        agent.set_absent(&[2]);
        agent.assert_fence(&[of_both], &[2]);
        agent.stop(of_both);
        agent.assert_fence(&[], &[]);
    }

    #[test]
    fn fast_starts_before_the_news_of_an_absence_win_no_access() {
        let mut agent = Agent::new();
        let innocent = agent.start();
        let listed = agent.start();
        agent.stop(listed);

        agent.pace = Duration::from_millis(10);
        agent.churn(SIZE - 2);
        assert_eq!(agent.start(), listed);
        agent.set_absent(&[1]);

        assert!(agent.list.quarantine.is_listed(innocent));
        agent.assert_fence(&[listed], &[1]);
    }

    #[test]
    fn subnet_with_unknown_history_is_fenced_from_the_earlier_absences() {
        let mut reinstalled = Agent::without_history();
        reinstalled.set_absent(&[1]);
        let mut moved = Agent::new();
        moved.set_absent(&[1]);
        moved.list.reset();

        for mut agent in [reinstalled, moved] {
            let number = agent.start();
            agent.set_absent(&[1, 2]);
            agent.assert_fence(&[number], &[1]);
        }
    }
}
