//! The timer of the search for unknown tasks after a restore of the masters.
//!
//! Agents can return late, and the master does not announce their tasks.

use std::time::Duration;

use mezzo_types::Now;

const INTERVAL: Duration = Duration::from_secs(15);

/// Duration of the search after the last hold. It exceeds the ten minutes that the master gives its
/// agents.
const DURATION: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
pub(crate) struct Watch {
    next_ns: Option<u64>,
    end_ns: u64,
}

impl Watch {
    /// Starts the search, or postpones its end.
    pub fn extend(&mut self, now: Now) {
        self.next_ns.get_or_insert(now.plus(INTERVAL));
        self.end_ns = now.plus(DURATION);
    }

    pub fn deadline(&self) -> Option<u64> {
        self.next_ns
    }

    /// Returns whether the scheduler must now ask the master for all tasks.
    pub fn fire(&mut self, now: Now) -> bool {
        let is_due = self.next_ns.take_if(|next_ns| now.reached(*next_ns)).is_some();
        if is_due && !now.reached(self.end_ns) {
            self.next_ns = Some(now.plus(INTERVAL));
        }
        is_due
    }
}
