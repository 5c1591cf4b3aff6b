//! Generates the schedule of outages from a seed.

use mezzo_tests_load::Random;

use crate::partition::Partition;

/// A temporary failure of the masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// The leader is killed with SIGKILL and restarted.
    LeaderKilled,
    /// The leader and one follower are killed with SIGKILL.
    MajorityKilled,
    /// The leader is paused with SIGSTOP and later resumed with SIGCONT. It does not know that it
    /// was paused.
    LeaderStopped,
    FollowerStopped,
    Partition(Partition),
    /// The leader's disk allows one write per second. It stays leader, and every log entry waits
    /// for this disk.
    LeaderSlow,
    /// The leader's disk completes no writes.
    LeaderStuck,
    /// The leader's disk is full. It rejects new writes, and hands over after 2 s unless it has
    /// done so in the last minute.
    LeaderFull,
    FollowerFull,
}

/// The outages of one round, with their counts. Kills and pauses are the most frequent, as in
/// production.
const ROUND: [(Outage, usize); 17] = [
    (Outage::LeaderKilled, 20),
    (Outage::MajorityKilled, 1),
    (Outage::LeaderStopped, 7),
    (Outage::FollowerStopped, 3),
    (Outage::Partition(Partition::LeaderFromMasters), 1),
    (Outage::Partition(Partition::LeaderFromAll), 1),
    (Outage::Partition(Partition::LeaderInbound), 1),
    (Outage::Partition(Partition::LeaderOutbound), 1),
    (Outage::Partition(Partition::LeaderFromClients), 1),
    (Outage::Partition(Partition::FollowerFromAll), 1),
    (Outage::Partition(Partition::LeaderFromFollower), 1),
    (Outage::Partition(Partition::MastersApart), 1),
    (Outage::Partition(Partition::LeaderFlapping), 1),
    (Outage::LeaderSlow, 1),
    (Outage::LeaderStuck, 1),
    (Outage::LeaderFull, 1),
    (Outage::FollowerFull, 1),
];

impl Outage {
    /// Returns true if the cluster must serve all requests at normal speed during the outage. The
    /// cluster can do so if a healthy leader and one follower reach each other and the clients.
    pub fn is_tolerated(self) -> bool {
        !matches!(
            self,
            Outage::MajorityKilled
                | Outage::LeaderSlow
                | Outage::LeaderFull
                | Outage::Partition(
                    Partition::MastersApart
                        | Partition::LeaderFromClients
                        | Partition::LeaderFlapping
                )
        )
    }
}

/// An outage and its random parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub outage: Outage,
    /// Delay after the cluster has recovered from the previous outage.
    pub after_ms: u64,
    /// Minimum duration of the outage. An outage that the cluster should tolerate also continues
    /// until a client's write has succeeded during the outage.
    pub min_duration_ms: u64,
    /// Selects the follower that the outage affects. Its index is
    /// `(leader + follower_offset) % MASTERS`.
    pub follower_offset: usize,
}

/// An endless schedule of outages, generated one round at a time. The first round begins with one
/// outage of each kind, so that a short run covers all kinds.
#[derive(Debug)]
pub struct Schedule {
    random: Random,
    /// The outages that remain in the current round. The next outage is at the end.
    remaining: Vec<Outage>,
}

impl Schedule {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 0);
        let mut kinds = ROUND.map(|(outage, _)| outage);
        random.shuffle(&mut kinds);

        let repetitions =
            ROUND.iter().flat_map(|(outage, count)| std::iter::repeat_n(*outage, *count - 1));
        let mut remaining = Vec::from_iter(repetitions);
        random.shuffle(&mut remaining);

        remaining.extend(kinds);
        Schedule { random, remaining }
    }
}

impl Iterator for Schedule {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        if self.remaining.is_empty() {
            let round =
                ROUND.iter().flat_map(|(outage, count)| std::iter::repeat_n(*outage, *count));
            self.remaining = round.collect();
            self.random.shuffle(&mut self.remaining);
        }

        let outage = self.remaining.pop()?;
        // Choose the length at random, so that some outages end before the masters detect the
        // failure and some end later.
        let min_duration_ms = match outage {
            Outage::LeaderKilled => self.random.between(0, 200),
            Outage::LeaderFull => self.random.between(200, 5000),
            _ => self.random.between(200, 2500),
        };
        let after_ms = self.random.between(0, 250);
        let follower_offset = self.random.between(1, 3) as usize;
        Some(Step { outage, after_ms, min_duration_ms, follower_offset })
    }
}

/// Returns the number of outages in one round.
pub const fn outages_per_round() -> usize {
    let mut count = 0;
    let mut index = 0;
    while index < ROUND.len() {
        count += ROUND[index].1;
        index += 1;
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/short_run.rs` runs 17 outages.
    #[test]
    fn first_17_outages_cover_all_kinds() {
        let outages = Vec::from_iter(Schedule::new(3).take(17).map(|step| step.outage));
        for (outage, _) in ROUND {
            assert!(outages.contains(&outage), "{outage:?} is not among {outages:?}");
        }
    }

    #[test]
    fn schedule_is_deterministic_and_each_round_covers_all_outages() {
        let steps: Vec<Step> = Schedule::new(3).take(2 * outages_per_round()).collect();
        assert_eq!(steps, Schedule::new(3).take(2 * outages_per_round()).collect::<Vec<_>>());
        assert_ne!(steps, Schedule::new(4).take(2 * outages_per_round()).collect::<Vec<_>>());
        for round_steps in steps.chunks(outages_per_round()) {
            for (outage, count) in ROUND {
                assert_eq!(round_steps.iter().filter(|step| step.outage == outage).count(), count);
            }
        }
    }
}
