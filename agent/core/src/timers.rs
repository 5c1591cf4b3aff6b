//! An index of deadlines, earliest first. All times are monotonic nanoseconds.

use std::collections::BTreeSet;

#[derive(Debug)]
pub(crate) struct Timers<T>(BTreeSet<(u64, T)>);

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Timers(BTreeSet::new())
    }
}

impl<T: Ord> Timers<T> {
    /// Sets, moves or cancels a timer. Calls `timer` only if the deadline changes.
    pub(crate) fn reschedule(
        &mut self,
        old_ns: Option<u64>,
        new_ns: Option<u64>,
        timer: impl Fn() -> T,
    ) {
        if old_ns == new_ns {
            return;
        }
        if let Some(due_ns) = old_ns {
            self.0.remove(&(due_ns, timer()));
        }
        if let Some(due_ns) = new_ns {
            self.0.insert((due_ns, timer()));
        }
    }

    pub(crate) fn next(&self) -> Option<u64> {
        self.0.first().map(|(due, _)| *due)
    }

    /// Removes the earliest timer if it is due by `until_ns`.
    pub(crate) fn pop(&mut self, until_ns: u64) -> Option<T> {
        if self.next()? > until_ns {
            return None;
        }
        self.0.pop_first().map(|(_, timer)| timer)
    }

    /// Returns a timer that `other` lacks, or has with a different deadline.
    pub(crate) fn first_missing_in<'a>(&'a self, other: &'a Self) -> Option<&'a T> {
        self.0.difference(&other.0).next().map(|(_, timer)| timer)
    }
}
