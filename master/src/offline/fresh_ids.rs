//! Numbers that nobody was given, where nobody remembers which were.
//!
//! They are the clock's. Ids are given out by fewer than a thousand a second and terms by fewer than one, over the life of a
//! cluster; so whatever was given out since a backup was made, or by masters that are lost, is below. It stays so when the
//! same is done again later, from the same backup.

use mezzo_proto::storage::v1::Counters;
use mezzo_types::Now;

/// Numbers of masters that are skipped: few ever join, and theirs are typed by people.
const MASTERS_SKIPPED: u64 = 10;

/// Numbers that are skipped if the clock is of no help: it stands before a number that is known.
const SKIPPED: u64 = 1000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Unseen {
    unix_s: u64,
}

impl Unseen {
    pub(crate) fn at(now: Now) -> Self {
        let unix_s = u64::try_from(now.unix_ns).unwrap_or_default() / 1_000_000_000;
        Self { unix_s }
    }

    /// A term above all that were, of which `known` is one.
    pub(crate) fn term(self, known: u64) -> u64 {
        self.unix_s.max(known + SKIPPED)
    }

    /// Has the counters go on above all that was given out.
    pub(crate) fn skip(self, counters: &mut Counters) {
        for next in [&mut counters.next_agent, &mut counters.next_framework] {
            *next = (self.unix_s * 1000).max(*next + SKIPPED);
        }
        counters.next_master += MASTERS_SKIPPED;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_time_is_above_the_first() {
        let at = |unix_s: i64| Unseen::at(Now { mono_ns: 0, unix_ns: unix_s * 1_000_000_000 });
        let backup = Counters { next_agent: 7, next_framework: 9, ..Counters::default() };
        let restored = |unix_s| {
            let mut counters = backup.clone();
            at(unix_s).skip(&mut counters);
            (at(unix_s).term(3), counters.next_agent, counters.next_framework, counters.next_master)
        };
        let (first, second) = (restored(1_800_000_000), restored(1_800_000_060));
        assert!(first.0 >= 1_800_000_000 && first.1 >= 1_800_000_000_000);
        assert_eq!((second.0 - first.0, second.1 - first.1), (60, 60_000));
        assert_eq!((first.1, first.3), (first.2, 10));
        // A clock that went back does not take anything back.
        assert!(at(0).term(5_000) > 5_000);
    }
}
