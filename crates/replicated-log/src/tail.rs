//! A cache of the newest log entries. Raft reads an entry again soon after appending it, to deliver
//! it to the application and to send it to followers.

use std::collections::VecDeque;

use raft::eraftpb::Entry;

/// Maximum size of the cache of recent log entries, in encoded bytes. This is twice the maximum
/// size of the proposals that the log's thread writes in one batch.
const TAIL_BYTES: u64 = 8 << 20;

/// The newest entries of the log, without gaps.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    entries: VecDeque<(Entry, u32)>,
    bytes: u64,
}

impl Tail {
    /// Appends the next entry, with its stored size.
    pub fn push(&mut self, entry: Entry, bytes: u32) {
        self.bytes += u64::from(bytes);
        self.entries.push_back((entry, bytes));
        while self.bytes > TAIL_BYTES {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some((_, bytes)) = self.entries.pop_front() {
            self.bytes -= u64::from(bytes);
        }
    }

    /// Returns the index of the first cached entry.
    fn first(&self) -> Option<u64> {
        Some(self.entries.front()?.0.index)
    }

    /// Removes the entries from `index` on, which a new leader overwrites.
    pub fn truncate(&mut self, index: u64) {
        while self.entries.back().is_some_and(|(entry, _)| entry.index >= index) {
            if let Some((_, bytes)) = self.entries.pop_back() {
                self.bytes -= u64::from(bytes);
            }
        }
    }

    /// Removes the entries up to and including `index`.
    pub fn drop_to(&mut self, index: u64) {
        while self.first().is_some_and(|first| first <= index) {
            self.drop_first();
        }
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the entries `low..high` up to `limit` bytes, but at least one. Returns `None` on a
    /// cache miss.
    pub fn entries(&self, low: u64, high: u64, limit: u64) -> Option<Vec<Entry>> {
        let skipped = low.checked_sub(self.first()?)? as usize;
        let mut total_bytes = 0_u64;
        let fits = |(_, bytes): &&(Entry, u32)| {
            let is_first = total_bytes == 0;
            total_bytes += u64::from(*bytes);
            is_first || total_bytes <= limit
        };
        let found = self.entries.range(skipped.min(self.entries.len())..);
        let found = found.take((high - low) as usize).take_while(fits);
        Some(found.map(|(entry, _)| entry.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(tail: &Tail, low: u64, high: u64, limit: u64) -> Option<Vec<u64>> {
        let entries = tail.entries(low, high, limit)?;
        Some(entries.iter().map(|entry| entry.index).collect())
    }

    fn push(tail: &mut Tail, index: u64, bytes: u32) {
        tail.push(Entry { index, ..Entry::default() }, bytes);
    }

    #[test]
    fn returns_only_cached_ranges() {
        let mut tail = Tail::default();
        assert_eq!(indexes(&tail, 3, 4, 100), None);

        for index in 3..8 {
            push(&mut tail, index, 10);
        }
        assert_eq!(indexes(&tail, 2, 4, 100), None);
        assert_eq!(indexes(&tail, 3, 8, u64::MAX), Some(vec![3, 4, 5, 6, 7]));
        assert_eq!(indexes(&tail, 4, 8, 25), Some(vec![4, 5]));
        assert_eq!(
            indexes(&tail, 4, 8, 0),
            Some(vec![4]),
            "the first entry should be returned regardless of its size"
        );

        tail.drop_to(4);
        tail.truncate(7);
        assert_eq!(indexes(&tail, 5, 7, u64::MAX), Some(vec![5, 6]));
        assert_eq!((indexes(&tail, 4, 7, 100), tail.bytes), (None, 20));

        // A large entry evicts older entries from the cache.
        push(&mut tail, 7, TAIL_BYTES as u32 - 15);
        assert_eq!(indexes(&tail, 6, 8, u64::MAX), Some(vec![6, 7]));
        push(&mut tail, 8, TAIL_BYTES as u32 + 1);
        assert_eq!((indexes(&tail, 8, 9, 1), tail.bytes), (None, 0));

        push(&mut tail, 9, 1);
        tail.clear();
        assert_eq!((tail.first(), tail.bytes), (None, 0));
    }
}
