//! Delays the agent core's effects, such as messages and launches, until the checkpoint records that they depend on are
//! durable.

use std::collections::VecDeque;

use mezzo_types::Position;

/// Holds effects back, in order, until the writes that they depend on are durable.
#[derive(Debug)]
pub(crate) struct Outbox<E> {
    waiting: VecDeque<(Position, E)>,
    /// Position (sequence number) of the last checkpoint write that was handed to the store.
    written: Position,
    /// Batches of checkpoint writes that the store still has to sync, oldest first. Each entry is a pair of write
    /// positions: the last write before the batch, and the last write in the batch.
    syncing: VecDeque<(Position, Position)>,
}

impl<E> Default for Outbox<E> {
    fn default() -> Self {
        Outbox { waiting: VecDeque::new(), written: Position::NONE, syncing: VecDeque::new() }
    }
}

impl<E> Outbox<E> {
    pub(crate) fn push(&mut self, after: Position, effect: E) {
        self.waiting.push_back((after, effect));
    }

    /// Notes that the store has received a batch of checkpoints, which ends at `position`. If `sync` is true, this
    /// batch and all later batches count as durable only after [`Self::synced`] reports that this batch is on disk.
    pub(crate) fn written(&mut self, position: Position, sync: bool) {
        if sync {
            self.syncing.push_back((self.written, position));
        }
        self.written = position;
    }

    /// Records that all batches up to `position` are on disk.
    pub(crate) fn synced(&mut self, position: Position) {
        while self.syncing.front().is_some_and(|(_, last)| *last <= position) {
            self.syncing.pop_front();
        }
    }

    fn durable(&self) -> Position {
        self.syncing.front().map_or(self.written, |(before, _)| *before)
    }

    /// Removes and returns the next effect if the write that it depends on is durable.
    pub(crate) fn release(&mut self) -> Option<E> {
        let (after, _) = self.waiting.front()?;
        if *after > self.durable() {
            return None;
        }
        self.waiting.pop_front().map(|(_, effect)| effect)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes and returns the effects that `is_urgent` selects, without waiting for their checkpoint writes. Calls
    /// `is_urgent` for every waiting effect, oldest first.
    pub(crate) fn release_early(&mut self, mut is_urgent: impl FnMut(&E) -> bool) -> Vec<E> {
        let mut urgent = Vec::new();
        for (after, effect) in std::mem::take(&mut self.waiting) {
            if is_urgent(&effect) {
                urgent.push(effect);
            } else {
                self.waiting.push_back((after, effect));
            }
        }
        urgent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn released(outbox: &mut Outbox<&'static str>) -> Vec<&'static str> {
        std::iter::from_fn(|| outbox.release()).collect()
    }

    #[test]
    fn effects_wait_for_their_records_and_for_those_before_them() {
        let mut outbox = Outbox::default();
        outbox.push(Position(0), "free");
        outbox.push(Position(2), "second");
        outbox.push(Position(1), "behind");
        assert_eq!(released(&mut outbox), ["free"]);
        outbox.written(Position(1), false);
        assert_eq!(released(&mut outbox), [] as [&str; 0]);
        outbox.written(Position(2), false);
        assert_eq!(released(&mut outbox), ["second", "behind"]);
    }

    #[test]
    fn unsynced_batch_holds_back_later_effects() {
        let mut outbox = Outbox::default();
        outbox.written(Position(1), false);
        outbox.written(Position(3), true);
        outbox.written(Position(4), false);
        outbox.written(Position(5), true);
        for (after, name) in [(1, "one"), (2, "two"), (4, "four"), (5, "five")] {
            outbox.push(Position(after), name);
        }
        assert_eq!(released(&mut outbox), ["one"]);
        outbox.synced(Position(3));
        assert_eq!(released(&mut outbox), ["two", "four"]);
        outbox.synced(Position(5));
        assert_eq!(released(&mut outbox), ["five"]);
    }
}
