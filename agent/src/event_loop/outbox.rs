//! Delays the agent core's effects, such as messages and launches, until the checkpoint records
//! that they depend on are durable.

use std::collections::VecDeque;

use mezzo_types::Position;

/// Holds effects back, in order, until the writes that they depend on are durable.
#[derive(Debug)]
pub(crate) struct Outbox<E> {
    waiting: VecDeque<(Position, E)>,
    /// Number of effects at the front of `waiting` that [`Self::review`] has seen.
    reviewed: usize,
    /// Position (sequence number) of the last checkpoint write that was handed to the store.
    written: Position,
    /// Position of the last checkpoint write that the store has finished.
    durable: Position,
}

impl<E> Default for Outbox<E> {
    fn default() -> Self {
        Outbox {
            waiting: VecDeque::new(),
            reviewed: 0,
            written: Position::NONE,
            durable: Position::NONE,
        }
    }
}

impl<E> Outbox<E> {
    pub(crate) fn push(&mut self, after: Position, effect: E) {
        self.waiting.push_back((after, effect));
    }

    /// Notes that the store has received a batch of checkpoints, which ends at `position`. If
    /// `is_pending` is true, the batch counts as durable only after [`Self::mark_synced`]. Until
    /// then, a further batch must be pending too.
    pub(crate) fn mark_written(&mut self, position: Position, is_pending: bool) {
        self.written = position;
        if !is_pending {
            self.durable = position;
        }
    }

    /// Records that all batches up to `position` are durable.
    pub(crate) fn mark_synced(&mut self, position: Position) {
        self.durable = self.durable.max(position);
    }

    /// Returns whether the store has not finished the last batch.
    pub(crate) fn is_writing(&self) -> bool {
        self.durable < self.written
    }

    /// Removes and returns the next effect if the write that it depends on is durable.
    pub(crate) fn pop_ready(&mut self) -> Option<E> {
        let (after, _) = self.waiting.front()?;
        if *after > self.durable {
            return None;
        }
        self.reviewed = self.reviewed.saturating_sub(1);
        self.waiting.pop_front().map(|(_, effect)| effect)
    }

    /// Returns whether an effect waits that [`Self::review`] has not seen.
    pub(crate) fn needs_review(&self) -> bool {
        self.waiting.len() > self.reviewed
    }

    /// Makes the next [`Self::review`] see all waiting effects again.
    pub(crate) fn reset_review(&mut self) {
        self.reviewed = 0;
    }

    /// Returns whether any waiting effect has been through [`Self::review`].
    pub(crate) fn has_reviewed(&self) -> bool {
        self.reviewed > 0
    }

    /// Passes the waiting effects that no earlier call has seen to `keep`, oldest first. The effect
    /// that `keep` returns goes on waiting in the same place.
    pub(crate) fn review(&mut self, mut keep: impl FnMut(E) -> Option<E>) {
        let unreviewed = Vec::from_iter(self.waiting.drain(self.reviewed..));
        let kept =
            unreviewed.into_iter().filter_map(|(after, effect)| Some((after, keep(effect)?)));
        self.waiting.extend(kept);
        self.reviewed = self.waiting.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain_ready(outbox: &mut Outbox<&'static str>) -> Vec<&'static str> {
        std::iter::from_fn(|| outbox.pop_ready()).collect()
    }

    #[test]
    fn effects_wait_for_their_records_and_for_those_before_them() {
        let mut outbox = Outbox::default();
        outbox.push(Position(0), "free");
        outbox.push(Position(2), "second");
        outbox.push(Position(1), "behind");
        assert_eq!(drain_ready(&mut outbox), ["free"]);
        outbox.mark_written(Position(1), false);
        assert_eq!(drain_ready(&mut outbox), [] as [&str; 0]);
        outbox.mark_written(Position(2), false);
        assert_eq!(drain_ready(&mut outbox), ["second", "behind"]);
    }

    #[test]
    fn pending_batch_holds_back_its_effects() {
        let mut outbox = Outbox::default();
        outbox.mark_written(Position(1), false);
        outbox.mark_written(Position(3), true);
        for (after, name) in [(1, "one"), (2, "two"), (4, "four")] {
            outbox.push(Position(after), name);
        }
        assert_eq!((drain_ready(&mut outbox), outbox.is_writing()), (vec!["one"], true));
        outbox.mark_synced(Position(3));
        assert_eq!((drain_ready(&mut outbox), outbox.is_writing()), (vec!["two"], false));
    }

    #[test]
    fn reviews_each_effect_once() {
        let mut outbox = Outbox::default();
        let mut seen = Vec::new();
        for (after, name) in [(1, "first"), (2, "urgent"), (2, "second"), (3, "third")] {
            outbox.push(Position(after), name);
            outbox.review(|name| {
                seen.push(name);
                (name != "urgent").then_some(name)
            });
            if name == "second" {
                outbox.mark_synced(Position(1));
                assert_eq!(drain_ready(&mut outbox), ["first"]);
            }
        }
        assert_eq!(seen, ["first", "urgent", "second", "third"]);

        outbox.mark_synced(Position(3));
        assert_eq!(drain_ready(&mut outbox), ["second", "third"]);
        assert!(!outbox.has_reviewed());
    }
}
