//! [`Generation`]: keeps a replaced scheduler from taking its framework back.
//!
//! A scheduler that has lost its connection misses the error "Framework failed over", and
//! reconnects with outdated state. It repeats its generation when it does so, which distinguishes
//! it from a new scheduler.

/// Number of low bits of a generation that count the schedulers within one term.
const COUNTER_BITS: u32 = 32;

/// Orders the schedulers of one framework. A later scheduler has a higher generation.
///
/// Generations are not persisted. The high bits are the leader's term, so a new leader issues
/// higher generations than all earlier leaders, and learns the earlier generations from the
/// schedulers that reconnect.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(pub(super) u64);

impl Generation {
    /// Returns the generation of a scheduler that takes the framework over in `term`.
    pub(super) fn next(self, term: u64) -> Self {
        Self(self.0.saturating_add(1).max(term << COUNTER_BITS))
    }
}
