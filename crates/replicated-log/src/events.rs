//! The channel from the log's thread to the application, bounded by event count and by bytes.
//!
//! Events are sent in batches, so the application wakes once per batch instead of once per event.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::event::LogEvent;

/// Maximum number of queued events, and of their payload bytes. At the limit the log's thread
/// blocks, so a slow application throttles its own proposals instead of filling memory.
const EVENTS_MAX: usize = 4096;
const EVENT_BYTES_MAX: usize = 64 << 20;

pub(crate) fn channel() -> (EventSender, Events) {
    let channel = Arc::new(Channel::default());
    (EventSender { channel: Arc::clone(&channel) }, Events { channel })
}

#[derive(Debug, Default)]
struct Channel {
    state: Mutex<State>,
    /// Wakes the log's thread when space becomes free.
    freed: Condvar,
    /// Wakes the thread that waits in `blocking_recv` when events arrive.
    filled: Condvar,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<LogEvent>,
    bytes: usize,
    /// True while the log's thread waits for free space in the channel.
    is_full: bool,
    /// Wakes the task that waits for events in `recv` or `recv_many`.
    waker: Option<Waker>,
    /// The sender was dropped.
    is_sender_dropped: bool,
    /// The receiver was dropped.
    is_receiver_dropped: bool,
}

impl State {
    /// Returns whether the queue is too full for an event of `bytes` bytes. An empty queue accepts
    /// any event, even an event that exceeds the byte limit.
    fn is_full_for(&self, bytes: usize) -> bool {
        !self.events.is_empty()
            && (self.events.len() >= EVENTS_MAX || self.bytes + bytes > EVENT_BYTES_MAX)
    }

    fn pop(&mut self) -> Option<LogEvent> {
        let event = self.events.pop_front()?;
        self.bytes -= bytes_of(&event);
        Some(event)
    }
}

impl Channel {
    /// Wakes the application after events were added or the channel was closed.
    fn notify(&self, mut state: MutexGuard<'_, State>) {
        let waker = state.waker.take();
        drop(state);
        self.filled.notify_one();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Wakes the log's thread if it is waiting for space in the channel. Call this after removing
    /// events.
    fn notify_freed(&self, mut state: MutexGuard<'_, State>) {
        let is_sender_waiting = std::mem::take(&mut state.is_full);
        drop(state);
        if is_sender_waiting {
            self.freed.notify_one();
        }
    }
}

/// Returns the payload size of an event. Its other fields are negligible.
pub(crate) fn bytes_of(event: &LogEvent) -> usize {
    match event {
        LogEvent::Committed { payload, .. } => payload.len(),
        _ => 0,
    }
}

/// The sending side of the channel. Dropping it ends the event stream.
#[derive(Debug)]
pub(crate) struct EventSender {
    channel: Arc<Channel>,
}

impl EventSender {
    /// Sends events, blocking while the channel is full. Discards them if the receiver was dropped;
    /// see [`EventSender::is_closed`].
    pub fn send(&self, events: impl IntoIterator<Item = LogEvent>) {
        let mut state = self.channel.state.lock();
        for event in events {
            let bytes = bytes_of(&event);
            while state.is_full_for(bytes) && !state.is_receiver_dropped {
                state.is_full = true;
                // Wake the application so that it frees space.
                self.channel.notify(state);
                state = self.channel.state.lock();
                self.channel
                    .freed
                    .wait_while(&mut state, |state| state.is_full && !state.is_receiver_dropped);
            }
            if state.is_receiver_dropped {
                return;
            }

            state.bytes += bytes;
            state.events.push_back(event);
        }

        self.channel.notify(state);
    }

    pub fn is_closed(&self) -> bool {
        self.channel.state.lock().is_receiver_dropped
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        let mut state = self.channel.state.lock();
        state.is_sender_dropped = true;
        self.channel.notify(state);
    }
}

/// Receives a log's events. The events end only after the log's thread has dropped its handle of
/// the store. Dropping this receiver stops the log.
#[derive(Debug)]
pub struct Events {
    channel: Arc<Channel>,
}

impl Events {
    /// Returns the next event, or `None` after the last. Cancel-safe.
    pub async fn recv(&mut self) -> Option<LogEvent> {
        poll_fn(|context| self.poll(context, State::pop)).await
    }

    /// Waits for events and appends up to `limit` to `events`. Returns the number added, or 0 after
    /// the last event. Cancel-safe.
    pub async fn recv_many(&mut self, events: &mut Vec<LogEvent>, limit: usize) -> usize {
        let mut take = |state: &mut State| {
            let before = events.len();
            events.extend(std::iter::from_fn(|| state.pop()).take(limit));
            (events.len() > before || limit == 0).then(|| events.len() - before)
        };
        poll_fn(|context| self.poll(context, &mut take)).await.unwrap_or(0)
    }

    /// Like [`Events::recv`], but blocks. Do not call this from async code.
    pub fn blocking_recv(&mut self) -> Option<LogEvent> {
        let is_idle = |state: &mut State| state.events.is_empty() && !state.is_sender_dropped;
        let mut state = self.channel.state.lock();
        self.channel.filled.wait_while(&mut state, is_idle);
        let event = state.pop();
        self.channel.notify_freed(state);
        event
    }

    /// Polls until `take` returns a value or the channel is closed.
    fn poll<T>(
        &self,
        context: &Context<'_>,
        take: impl FnOnce(&mut State) -> Option<T>,
    ) -> Poll<Option<T>> {
        let mut state = self.channel.state.lock();
        let taken = take(&mut state);
        if taken.is_none() && !state.is_sender_dropped {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.channel.notify_freed(state);
        Poll::Ready(taken)
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let mut state = self.channel.state.lock();
        state.is_receiver_dropped = true;
        let events = std::mem::take(&mut state.events);
        drop(state);
        // Dropping the events also drops any queued `StateHold`, which wakes the log's thread if it
        // is waiting for that hold.
        drop(events);
        self.channel.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn event(bytes: usize) -> LogEvent {
        LogEvent::Committed { index: 1, term: 1, payload: vec![1; bytes], token: None }
    }

    /// Sends `count` events of size `bytes`, and checks that at most `limit` are queued at a time.
    fn check_bound(count: usize, bytes: usize, limit: usize) {
        let (sender, mut events) = channel();
        let sent = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..count {
                    sender.send([event(bytes)]);
                    sent.fetch_add(1, Ordering::SeqCst);
                }
            });

            for received in 0..count {
                // The sender blocks at the limit and resumes when an event is received.
                assert!(sent.load(Ordering::SeqCst) <= received + limit, "{received}");
                assert!(matches!(events.blocking_recv(), Some(LogEvent::Committed { .. })));
            }
        });

        let state = events.channel.state.lock();
        assert_eq!((state.bytes, state.events.len()), (0, 0));
    }

    #[test]
    fn sender_blocks_while_channel_is_full() {
        check_bound(6, EVENT_BYTES_MAX / 2, 2);
        check_bound(EVENTS_MAX + 100, 1, EVENTS_MAX);
        // An oversized event is queued alone.
        check_bound(3, EVENT_BYTES_MAX + 1, 1);
    }

    #[test]
    fn dropping_receiver_unblocks_sender() {
        let (sender, events) = channel();
        sender.send([event(EVENT_BYTES_MAX)]);
        std::thread::scope(|scope| {
            let blocked = scope.spawn(|| sender.send([event(1)]));
            drop(events);
            blocked.join().expect("the sending thread should not panic");
        });
        assert!(sender.is_closed());
    }

    #[tokio::test]
    async fn async_receive_wakes_and_is_cancel_safe() {
        let (sender, mut events) = channel();
        let mut batch = Vec::new();
        {
            let mut waiting = std::pin::pin!(events.recv_many(&mut batch, 10));
            tokio::select! {
                biased;
                _ = &mut waiting => panic!("no event should be ready yet"),
                () = std::future::ready(()) => {}
            }
        }

        let sending = std::thread::spawn(move || {
            sender.send((0..7).map(event));
            sender
        });
        while batch.len() < 5 {
            let remaining = 5 - batch.len();
            assert!(events.recv_many(&mut batch, remaining).await > 0);
        }

        drop(sending.join().expect("the sending thread should not panic"));
        assert!(events.recv().await.is_some() && events.recv().await.is_some());
        assert!(events.recv().await.is_none());
        assert_eq!(events.recv_many(&mut batch, 10).await, 0);
        assert!(events.blocking_recv().is_none());
    }
}
