//! A bounded history of completed tasks and executors.

use std::collections::VecDeque;

/// The newest items, limited by count and memory. The latest item is always kept.
#[derive(Debug)]
pub(super) struct History<T> {
    items_max: usize,
    bytes_max: usize,
    bytes: usize,
    items: VecDeque<(usize, T)>,
}

impl<T> History<T> {
    pub(super) fn new(items_max: usize, bytes_max: usize) -> Self {
        History { items_max, bytes_max, bytes: 0, items: VecDeque::new() }
    }

    /// Adds an item of size `bytes`, and evicts the oldest items beyond the limits.
    pub(super) fn push(&mut self, item: T, bytes: usize) {
        self.bytes += bytes;
        self.items.push_back((bytes, item));
        while self.items.len() > self.items_max
            || (self.items.len() > 1 && self.bytes > self.bytes_max)
        {
            let Some((bytes, _)) = self.items.pop_front() else { return };
            self.bytes -= bytes;
        }
    }

    /// Returns the items, the oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.items.iter().map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_items_are_forgotten_beyond_either_limit() {
        let mut history = History::new(3, 100);
        let mut push = |item, bytes| {
            history.push(item, bytes);
            history.iter().copied().collect::<Vec<u8>>()
        };
        for item in 1..=3 {
            push(item, 10);
        }
        assert_eq!(push(4, 10), [2, 3, 4]);
        assert_eq!(push(5, 85), [4, 5]);
        assert_eq!(push(6, 500), [6], "the newest entry should be kept");
        assert_eq!(push(7, 10), [7]);
    }
}
