//! The brake: if most agents are silent, the fault is probably near the master, and acting on it
//! would do harm.

use std::time::Duration;

use mezzo_types::Now;

/// Minimum number of overdue agents that engages the brake, so that a small cluster recovers from
/// two failures.
const OVERDUE_MIN: usize = 3;
/// Maximum time for which the brake holds after enough agents have returned.
const HOLD_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Brake {
    engaged_since_ns: Option<u64>,
    hold_until_ns: u64,
}

impl Brake {
    pub(crate) fn update(&mut self, now: Now, overdue_count: usize, agent_count: usize) {
        if overdue_count >= OVERDUE_MIN && overdue_count > agent_count / 2 {
            self.engaged_since_ns.get_or_insert(now.mono_ns);
        } else if let Some(since_ns) = self.engaged_since_ns.take() {
            // TCP and agents back off exponentially, so the last agents can need as long again to
            // return.
            let hold = now.since(since_ns).min(HOLD_MAX);
            self.hold_until_ns = self.hold_until_ns.max(now.plus(hold));
        }
    }

    /// Returns the monotonic time from which the brake is off, or `None` while most agents are
    /// overdue.
    pub(crate) fn release_ns(&self) -> Option<u64> {
        self.engaged_since_ns.is_none().then_some(self.hold_until_ns)
    }
}
