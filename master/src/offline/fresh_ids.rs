//! Chooses ids and raft terms that cannot have been used before, after a restore or a lost
//! majority.
//!
//! The new term is the Unix time in seconds, and new agent and framework ids start at 1000 times
//! that value. On average, a cluster uses fewer than one term and fewer than a thousand ids per
//! second. Every number used since the backup or by the lost masters is therefore lower. This also
//! holds if the same backup is restored again later.

use mezzo_proto::storage::v1::Counters;
use mezzo_types::Now;

/// Number of master node ids to skip after a restore or recovery. The number is small because few
/// masters ever join, and because operators have to type these ids.
const MASTERS_SKIPPED: u64 = 10;

/// Minimum distance between a new id or term and the highest known id or term. New numbers normally
/// come from the clock; this distance applies if the clock gives a lower number.
const MIN_GAP: u64 = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct FreshIds {
    unix_s: u64,
}

impl FreshIds {
    pub(crate) fn at(now: Now) -> Self {
        let unix_s = u64::try_from(now.unix_ns).unwrap_or_default() / 1_000_000_000;
        Self { unix_s }
    }

    /// Returns a raft term that is higher than `known_term`, and than any term that the cluster may
    /// have used.
    pub(crate) fn term(self, known_term: u64) -> u64 {
        self.unix_s.max(known_term + MIN_GAP)
    }

    /// Advances the counters for agent, framework and master ids beyond every id that the cluster
    /// may have issued.
    pub(crate) fn skip(self, counters: &mut Counters) {
        for next in [&mut counters.next_agent, &mut counters.next_framework] {
            *next = (self.unix_s * 1000).max(*next + MIN_GAP);
        }
        counters.next_master += MASTERS_SKIPPED;
        self.skip_revisions(counters);
    }

    /// Voids the leases of frameworks, and skips all versions and epochs that the cluster may have
    /// issued. Frameworks write less than once per microsecond.
    pub(crate) fn skip_revisions(self, counters: &mut Counters) {
        counters.restored_revision =
            (self.unix_s * 1_000_000).max(counters.restored_revision + MIN_GAP);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_restore_uses_higher_numbers() {
        let at = |unix_s: i64| FreshIds::at(Now { mono_ns: 0, unix_ns: unix_s * 1_000_000_000 });
        let backup = Counters { next_agent: 7, next_framework: 9, ..Counters::default() };
        let restored = |unix_s| {
            let mut counters = backup.clone();
            at(unix_s).skip(&mut counters);
            (at(unix_s).term(3), counters.next_agent, counters.next_framework, counters.next_master)
        };

        let first = restored(1_800_000_000);
        let second = restored(1_800_000_060);
        assert!(first.0 >= 1_800_000_000 && first.1 >= 1_800_000_000_000);
        assert_eq!((second.0 - first.0, second.1 - first.1), (60, 60_000));
        assert_eq!((first.1, first.3), (first.2, 10));

        // The new term is higher than the known term even if the clock is far in the past.
        assert!(at(0).term(5_000) > 5_000);
    }
}
