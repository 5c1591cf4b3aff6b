//! A single-node model of the master's log. Entries become durable in order, some time after they
//! are appended. When the master dies, a random prefix of the unconfirmed entries survives and the
//! rest is lost.

use std::collections::VecDeque;

use mezzo_master_core::{NEWEST_FORMAT, Registry};
use mezzo_proto::storage::v1::{Command, Counters, PutFormat};
use mezzo_types::Now;

use crate::fresh_ids::FreshIds;
use crate::rng::Rng;

/// The simulated log.
#[derive(Debug)]
pub(crate) struct Log {
    /// The result of applying all durable entries.
    pub(crate) registry: Registry,
    /// The most recently elected master process. Only this master may append.
    leader: Option<usize>,
    pub(crate) term: u64,
    pending: VecDeque<Vec<Command>>,
    /// Time at which the last entry becomes durable.
    last_durable_ns: u64,
    rng: Rng,
    /// Time until which the log's simulated disk is stalled. New entries do not become durable
    /// before then.
    pub(crate) stalled_until: u64,
    latency_max_ns: u64,
}

impl Log {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let counters = Counters { cluster_id: "c".to_owned(), ..Counters::default() };
        let latency_max_ns = rng.skewed(100_000, 100_000_000);
        let format = PutFormat { format: NEWEST_FORMAT };
        Log {
            registry: Registry { counters, format, ..Registry::default() },
            leader: None,
            term: 0,
            pending: VecDeque::new(),
            last_durable_ns: 0,
            rng,
            stalled_until: 0,
            latency_max_ns,
        }
    }

    /// Makes `master` the leader. A random prefix of the previous leader's pending entries survives
    /// the change. Returns the commands of those entries.
    pub(crate) fn set_leader(&mut self, master: usize) -> Vec<Command> {
        let kept = self.rng.below(self.pending.len() as u64 + 1);
        let committed =
            (0..kept).flat_map(|_| self.pending.pop_front().unwrap_or_default()).collect();
        self.pending.clear();
        self.leader = Some(master);
        self.term += 1;
        committed
    }

    /// Replaces the log with a backup, as `mezzo log restore` does.
    pub(crate) fn restore(&mut self, now: Now, backup: Registry) {
        self.pending.clear();
        self.registry = backup;

        let fresh_ids = FreshIds::at(now);
        fresh_ids.skip(&mut self.registry.counters);
        self.term = fresh_ids.term(self.term);
    }

    /// Appends an entry. Returns the time at which it is durable, or `None` if `master` is no
    /// longer leader.
    pub(crate) fn append(&mut self, now: u64, master: usize, entry: Vec<Command>) -> Option<u64> {
        if self.leader != Some(master) {
            return None;
        }
        self.pending.push_back(entry);
        let delay = self.rng.skewed(20_000, self.latency_max_ns);
        self.last_durable_ns = self.last_durable_ns.max(now.max(self.stalled_until) + delay);
        Some(self.last_durable_ns)
    }

    /// Removes and returns the oldest pending entry, if `master` is still leader.
    pub(crate) fn pop_durable(&mut self, master: usize) -> Option<Vec<Command>> {
        if self.leader != Some(master) {
            return None;
        }
        self.pending.pop_front()
    }

    pub(crate) fn apply(&mut self, command: &Command) {
        self.registry.apply(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leader_appends_and_prefix_survives_failover() {
        let mut log = Log::new(Rng::new(3, 3));
        assert_eq!(log.set_leader(0), []);
        let entry = |n: u32| vec![Command::default(); n as usize];
        // Entries become durable in order, possibly at the same time.
        assert!(log.append(0, 0, entry(1)) <= log.append(0, 0, entry(2)));
        assert_eq!(log.pop_durable(0).map(|entry| entry.len()), Some(1));
        assert!([0, 2].contains(&log.set_leader(1).len()));
        assert_eq!((log.append(0, 0, entry(1)), log.pop_durable(0)), (None, None));
        assert_eq!(log.term, 2);
    }
}
