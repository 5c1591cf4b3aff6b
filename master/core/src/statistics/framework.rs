//! Per-framework counters.

use super::Count;

/// Number of call types: the largest enum value plus one.
pub const CALL_TYPES: usize = 18;
/// Number of event types: the largest enum value plus one.
pub const EVENT_TYPES: usize = 12;
/// Number of operation types: the largest enum value plus one.
pub const OPERATION_TYPES: usize = 15;
/// Number of task states.
const TASK_STATES: usize = 14;

/// Counters of one framework, since its first subscription to this master.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FrameworkCounts {
    calls: [Count; CALL_TYPES],
    events: [Count; EVENT_TYPES],
    operations: [Count; OPERATION_TYPES],
    endings: [Count; TASK_STATES],
    pub offers_sent: Count,
    pub offers_accepted: Count,
    pub offers_declined: Count,
    pub offers_rescinded: Count,
}

impl FrameworkCounts {
    /// Returns the numbers of calls, indexed by the enum value of the call type.
    pub fn calls(&self) -> &[Count; CALL_TYPES] {
        &self.calls
    }

    /// Returns the numbers of sent events, indexed by the enum value of the event type.
    pub fn events(&self) -> &[Count; EVENT_TYPES] {
        &self.events
    }

    /// Returns the numbers of valid operations in ACCEPT calls, indexed by the enum value of their
    /// type. Each task of a LAUNCH counts separately.
    pub fn operations(&self) -> &[Count; OPERATION_TYPES] {
        &self.operations
    }

    /// Returns the numbers of ended tasks, indexed by the enum value of their state.
    pub fn endings(&self) -> &[Count; TASK_STATES] {
        &self.endings
    }

    pub(crate) fn count_call(&self, number: i32) {
        count_in(&self.calls, number);
    }

    pub(crate) fn count_event(&self, number: i32) {
        count_in(&self.events, number);
    }

    pub(crate) fn count_operation(&self, number: i32) {
        count_in(&self.operations, number);
    }

    pub(crate) fn task_ended(&self, state: i32) {
        count_in(&self.endings, state);
    }
}

fn count_in(counts: &[Count], number: i32) {
    if let Some(count) = usize::try_from(number).ok().and_then(|i| counts.get(i)) {
        count.add(1);
    }
}
