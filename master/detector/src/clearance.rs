//! Decides when DNS and frameworks may act on a suspicion.
//!
//! A new suspect is *held* until it is clear that the brake does not apply. It then affects DNS,
//! and is *queued* until the rate limit allows its spares.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::time::Duration;

use mezzo_limits::{Rate, TokenBucket};
use mezzo_types::{AgentId, Now};

use crate::brake::Brake;
use crate::schedule::Schedule;

/// Number of agents per second for which spares may start. It bounds the harm of a false alarm that
/// the brake misses.
const SPARE_RATE: Rate = Rate { per_second: NonZeroU64::new(10).unwrap(), burst: 10 };
const TOKEN_INTERVAL: Duration = Duration::from_millis(1000 / SPARE_RATE.per_second.get());
/// Agents that go silent together are noticed a little apart. So a suspect is held until no agent
/// has become overdue for this time, but no longer than this time. A lone suspect has spent this
/// time in its probe.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Clearance {
    brake: Brake,
    /// Monotonic time at which [`SETTLE_TIME`] has passed since an agent last became overdue.
    settled_ns: u64,
    /// Held suspects, by the end of their own [`SETTLE_TIME`].
    held: Schedule,
    queued: Schedule,
    allowed: BTreeSet<AgentId>,
    tokens: TokenBucket,
    next_token_ns: u64,
}

impl Clearance {
    pub(crate) fn note_overdue(&mut self, now: Now) {
        self.settled_ns = now.plus(SETTLE_TIME);
    }

    pub(crate) fn insert(&mut self, now: Now, suspect: &AgentId) {
        self.held.set(suspect, now.plus(SETTLE_TIME));
    }

    pub(crate) fn remove(&mut self, suspect: &AgentId) {
        self.held.remove(suspect);
        self.queued.remove(suspect);
        self.allowed.remove(suspect);
    }

    pub(crate) fn is_held(&self, suspect: &AgentId) -> bool {
        self.held.contains(suspect)
    }

    pub(crate) fn allows_spares(&self, suspect: &AgentId) -> bool {
        self.allowed.contains(suspect)
    }

    /// Postpones a monotonic time until the brake is off. Returns `None` while it is engaged.
    pub(crate) fn after_brake(&self, due_ns: u64) -> Option<u64> {
        Some(due_ns.max(self.brake.release_ns()?))
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.next_release_ns().into_iter().chain(self.next_allowance_ns()).min()
    }

    /// Applies the brake and the rate limit. Returns the suspects whose clearance has changed.
    pub(crate) fn advance(
        &mut self,
        now: Now,
        overdue_count: usize,
        agent_count: usize,
    ) -> Vec<AgentId> {
        let mut changed = Vec::new();
        self.brake.update(now, overdue_count, agent_count);
        if self.brake.release_ns().is_none() {
            for suspect in std::mem::take(&mut self.allowed) {
                self.queued.set(&suspect, now.mono_ns);
                changed.push(suspect);
            }
        }

        while self.next_release_ns().is_some_and(|due| now.reached(due))
            && let Some((_, suspect)) = self.held.pop_earliest()
        {
            self.queued.set(&suspect, now.mono_ns);
            changed.push(suspect);
        }

        while self.next_allowance_ns().is_some_and(|due| now.reached(due)) {
            if !self.tokens.try_take(now.mono_ns, SPARE_RATE, 1) {
                self.next_token_ns = now.plus(TOKEN_INTERVAL);
            } else if let Some((_, suspect)) = self.queued.pop_earliest() {
                self.allowed.insert(suspect.clone());
                changed.push(suspect);
            }
        }
        changed
    }

    fn next_release_ns(&self) -> Option<u64> {
        self.after_brake(self.held.earliest_ns()?.min(self.settled_ns))
    }

    fn next_allowance_ns(&self) -> Option<u64> {
        self.after_brake(self.queued.earliest_ns()?.max(self.next_token_ns))
    }
}
