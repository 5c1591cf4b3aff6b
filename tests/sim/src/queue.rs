//! The event queue.

use std::collections::BTreeMap;

/// Events ordered by virtual time. Events with the same time keep their insertion order.
#[derive(Debug)]
pub(crate) struct Queue<E> {
    events: BTreeMap<(u64, u64), E>,
    next_sequence: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Queue { events: BTreeMap::new(), next_sequence: 0 }
    }
}

impl<E> Queue<E> {
    /// Schedules `event` at the virtual time `at`, in nanoseconds.
    pub(crate) fn push(&mut self, at: u64, event: E) {
        self.events.insert((at, self.next_sequence), event);
        self.next_sequence += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }

    pub(crate) fn peek(&self) -> Option<&E> {
        self.events.first_key_value().map(|(_, event)| event)
    }

    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }
}
