//! A bounded history of completed tasks and executors.

use std::collections::VecDeque;

/// The newest items, limited by count and memory. The latest item is always kept.
#[derive(Debug)]
pub(super) struct History<T> {
    items_max: usize,
    bytes_max: usize,
    bytes: usize,
    has_evicted: bool,
    items: VecDeque<Record<T>>,
}

#[derive(Debug)]
struct Record<T> {
    item: T,
    bytes: usize,
    /// The user of the item's framework when the item completed, if known.
    framework_user: Option<String>,
}

impl<T> History<T> {
    pub(super) fn new(items_max: usize, bytes_max: usize) -> Self {
        History { items_max, bytes_max, bytes: 0, has_evicted: false, items: VecDeque::new() }
    }

    /// Adds an item of size `bytes`, and evicts the oldest items beyond the limits.
    pub(super) fn push(&mut self, item: T, bytes: usize, framework_user: Option<String>) {
        let bytes = bytes + framework_user.as_ref().map_or(0, String::len);
        self.bytes += bytes;
        self.items.push_back(Record { item, bytes, framework_user });
        while self.items.len() > self.items_max
            || (self.items.len() > 1 && self.bytes > self.bytes_max)
        {
            let Some(oldest) = self.items.pop_front() else { return };
            self.bytes -= oldest.bytes;
            self.has_evicted = true;
        }
    }

    /// Removes the items that `is_selected` accepts, unless their framework's user was `user`.
    pub(super) fn remove_of_other_users(&mut self, user: &str, is_selected: impl Fn(&T) -> bool) {
        self.items.retain(|record| {
            !is_selected(&record.item) || record.framework_user.as_deref() == Some(user)
        });
        self.bytes = self.items.iter().map(|record| record.bytes).sum();
    }

    /// Returns the oldest item if older items may have been evicted, also before a restart.
    pub(super) fn oldest_if_full(&self) -> Option<&T> {
        if self.has_evicted || self.items.len() == self.items_max {
            self.iter().next()
        } else {
            None
        }
    }

    /// Returns the items, the oldest first.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        self.items.iter().map(|record| &record.item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_items_are_forgotten_beyond_either_limit() {
        let mut history = History::new(3, 100);
        let mut push = |item, bytes| {
            history.push(item, bytes, None);
            history.iter().copied().collect::<Vec<u8>>()
        };

        for item in 1..=3 {
            push(item, 10);
        }
        assert_eq!(push(4, 10), [2, 3, 4]);
        assert_eq!(push(5, 85), [4, 5]);
        assert_eq!(push(6, 500), [6], "the newest entry should be kept");
        assert_eq!(push(7, 10), [7]);
        assert_eq!(history.oldest_if_full(), Some(&7));
    }
}
