//! Counts of resource operations by type and state.

use std::sync::atomic::{AtomicI64, Ordering};

use mezzo_proto::v1::OperationState;
use mezzo_proto::v1::offer::operation::Type;

use super::OPERATION_TYPES;
use crate::operations::is_terminal;

/// Number of operation states.
pub const OPERATION_STATES: usize = 10;

/// Numbers of operations by type and state. As in Mesos, each non-terminal state has a gauge and
/// each terminal state has a counter. All clones of [`Statistics`](super::Statistics) share these
/// numbers.
#[derive(Debug, Default)]
pub struct OperationCounts([[AtomicI64; OPERATION_STATES]; OPERATION_TYPES + 1]);

impl OperationCounts {
    /// Returns the numbers of operations of this type, indexed by the enum value of their state.
    pub fn by_state(&self, kind: Type) -> [i64; OPERATION_STATES] {
        let counts = self.0.get(row(kind));
        counts.map_or([0; OPERATION_STATES], read)
    }

    /// Counts a new operation.
    pub(crate) fn count_new(&self, kind: Type, state: OperationState) {
        self.add(kind, state, 1);
    }

    pub(crate) fn count_transition(&self, kind: Type, from: OperationState, to: OperationState) {
        self.add(kind, from, -1);
        self.add(kind, to, 1);
    }

    /// Decrements the gauge for an operation that the master removed. Counters of terminal states
    /// are never decremented.
    pub(crate) fn count_removed(&self, kind: Type, state: OperationState) {
        if !is_terminal(state) {
            self.add(kind, state, -1);
        }
    }

    fn add(&self, kind: Type, state: OperationState, change: i64) {
        let counts = self.0.get(row(kind));
        let count = usize::try_from(state as i32).ok().and_then(|i| counts?.get(i));
        if let Some(count) = count {
            count.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl PartialEq for OperationCounts {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(read).eq(other.0.iter().map(read))
    }
}

impl Eq for OperationCounts {}

/// RESIZE has a number far above Mesos' types, so it takes the row after them.
fn row(kind: Type) -> usize {
    if kind == Type::Resize { OPERATION_TYPES } else { kind as usize }
}

fn read(counts: &[AtomicI64; OPERATION_STATES]) -> [i64; OPERATION_STATES] {
    std::array::from_fn(|i| counts[i].load(Ordering::Relaxed))
}
