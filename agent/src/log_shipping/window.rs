//! The chunks that must be repeated if the connection breaks.
//!
//! Syslog has no acknowledgements. A chunk counts as *settled* if it has left the socket's send
//! queue, and the connection has then lasted for another [`REPEAT_TIME`].

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Time that a collector gets to store the data that it has received.
pub(super) const REPEAT_TIME: Duration = Duration::from_secs(3);

/// The unsettled chunks of one connection, oldest first. The socket's buffer and [`REPEAT_TIME`]
/// limit their number.
#[derive(Debug)]
pub(super) struct Window<T> {
    written_bytes: u64,
    /// Chunks in the send queue, each with the value of `written_bytes` at its end.
    queued: VecDeque<(u64, T)>,
    /// Chunks that the collector's machine has received, each with the time at which it settles.
    received: VecDeque<(Instant, T)>,
}

impl<T> Window<T> {
    pub(super) fn new() -> Window<T> {
        Window { written_bytes: 0, queued: VecDeque::new(), received: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.received.is_empty()
    }

    pub(super) fn push(&mut self, chunk: T, bytes: usize) {
        self.written_bytes += bytes as u64;
        self.queued.push_back((self.written_bytes, chunk));
    }

    /// Removes the settled chunks. `queued_bytes` may include overhead, such as that of TLS; chunks
    /// then settle later.
    pub(super) fn take_settled(&mut self, now: Instant, queued_bytes: u64) -> Vec<T> {
        let received_bytes = self.written_bytes.saturating_sub(queued_bytes);
        while let Some((_, chunk)) = self.queued.pop_front_if(|(end, _)| *end <= received_bytes) {
            self.received.push_back((now + REPEAT_TIME, chunk));
        }
        let settled = self.received.partition_point(|(time, _)| *time <= now);
        self.received.drain(..settled).map(|(_, chunk)| chunk).collect()
    }

    pub(super) fn into_unsettled(self) -> impl Iterator<Item = T> {
        let received = self.received.into_iter().map(|(_, chunk)| chunk);
        received.chain(self.queued.into_iter().map(|(_, chunk)| chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_settles_only_some_time_after_it_left_the_send_queue() {
        let start = Instant::now();
        let mut window = Window::new();
        for chunk in ['a', 'b', 'c'] {
            window.push(chunk, 10);
        }
        assert!(window.take_settled(start, 11).is_empty());
        assert_eq!(window.take_settled(start + REPEAT_TIME, 11), ['a']);
        assert!(window.take_settled(start + 100 * REPEAT_TIME, 10).is_empty());
        assert!(window.into_unsettled().eq(['b', 'c']));
    }
}
