//! Writes that wait in memory because the disk is full or slow.

use std::collections::VecDeque;

use crate::batch::Batch;
use crate::group_commit::Callback;

/// Maximum total size and number of the batches that wait in memory. These limits should rarely be
/// reached: while the disk is full, new work is rejected, so only work that was already accepted
/// adds batches. The limits are large enough for an agent that checkpoints large tasks several
/// times during one slow sync.
///
/// An empty queue accepts a batch of any size, because that batch's memory is already allocated.
const HELD_BYTES_MAX: usize = 128 << 20;
const HELD_MAX: usize = 65_536;

/// The notification that a writer requested.
pub(crate) enum WriteNotification {
    None,
    /// Call back once the batch is in the write-ahead log.
    Logged(Callback),
    /// Call back once the batch is durable.
    Synced(Callback),
}

impl WriteNotification {
    pub fn into_callback(self) -> Option<Callback> {
        match self {
            Self::None => None,
            Self::Logged(callback) | Self::Synced(callback) => Some(callback),
        }
    }
}

/// The queue of batches that wait in memory because the disk is full or slow, oldest first.
#[derive(Default)]
pub(crate) struct HeldBatches {
    batches: VecDeque<(Batch, WriteNotification)>,
    bytes: usize,
}

impl HeldBatches {
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub fn len(&self) -> usize {
        self.batches.len()
    }

    /// Queues a batch with the notification that its writer requested. If the queue is full, drops
    /// the batch and returns `notification` as the error.
    pub fn push(
        &mut self,
        batch: Batch,
        notification: WriteNotification,
    ) -> Result<(), WriteNotification> {
        let bytes = batch.bytes();
        let is_first = self.batches.is_empty();
        if self.batches.len() >= HELD_MAX || !is_first && self.bytes + bytes > HELD_BYTES_MAX {
            return Err(notification);
        }
        self.bytes += bytes;
        self.batches.push_back((batch, notification));
        Ok(())
    }

    pub fn pop(&mut self) -> Option<(Batch, WriteNotification)> {
        let (batch, notification) = self.batches.pop_front()?;
        self.bytes -= batch.bytes();
        Some((batch, notification))
    }

    /// Undoes `pop`: puts the batch back at the front of the queue.
    pub fn push_front(&mut self, batch: Batch, notification: WriteNotification) {
        self.bytes += batch.bytes();
        self.batches.push_front((batch, notification));
    }

    /// Discards all batches and returns their callbacks in order.
    pub fn drain(&mut self) -> Vec<Callback> {
        self.bytes = 0;
        self.batches
            .drain(..)
            .filter_map(|(_, notification)| notification.into_callback())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_bounded_and_ordered() {
        let mut held = HeldBatches::default();
        let large = || Batch::new().put("f", "k", vec![0; HELD_BYTES_MAX / 2]);
        assert!(held.push(Batch::new().put("f", "first", "x"), WriteNotification::None).is_ok());
        assert!(held.push(large(), WriteNotification::None).is_ok());
        assert!(held.push(large(), WriteNotification::None).is_err());

        let (first, notification) = held.pop().expect("two batches are queued");
        assert_eq!(first, Batch::new().put("f", "first", "x"));
        held.push_front(first, notification);
        assert_eq!(held.len(), 2);

        held.pop();
        assert!(held.push(large(), WriteNotification::None).is_err());
        held.pop();
        assert!(held.is_empty() && held.bytes == 0);

        let larger = Batch::new().put("f", "k", vec![0; HELD_BYTES_MAX + 1]);
        assert!(
            held.push(larger, WriteNotification::None).is_ok(),
            "an empty queue accepts a batch of any size"
        );
        assert!(held.push(Batch::new().put("f", "k", "x"), WriteNotification::None).is_err());
    }
}
