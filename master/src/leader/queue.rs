//! Queue of outgoing messages for one peer, bounded in count and bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::leader::link_backlog::Unsent;

/// Capacity of a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueLimits {
    pub(crate) messages: usize,
    /// Maximum total size of the messages in bytes. As an exception, an empty queue accepts one
    /// message that is larger.
    pub(crate) bytes: usize,
}

/// Number of message slots that an empty queue keeps allocated after a burst.
const RETAINED_CAPACITY: usize = 64;

/// The sending end, which the leader loop holds. After it is dropped, the receiver still gets the
/// queued messages.
#[derive(Debug)]
pub(crate) struct Sender<M> {
    shared: Arc<Shared<M>>,
    limits: QueueLimits,
}

/// The receiving end, which the connection holds. After it is dropped, all messages are discarded.
#[derive(Debug)]
pub(crate) struct Receiver<M> {
    shared: Arc<Shared<M>>,
}

#[derive(Debug)]
struct Shared<M> {
    state: Mutex<QueueState<M>>,
    changed: Notify,
}

#[derive(Debug)]
struct QueueState<M> {
    /// The messages with their sizes in bytes. A message struct takes kilobytes, so it is boxed to
    /// keep the slots of the `VecDeque` small. Otherwise the unused slots of tens of thousands of
    /// queues would waste memory.
    messages: VecDeque<(usize, Box<M>, Option<Unsent>)>,
    bytes: usize,
    /// True once the sender or the receiver has been dropped.
    closed: bool,
}

/// Number and total size of the queued messages. Also the error that `send` returns if the queue is
/// full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueueUsage {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
}

#[cfg(test)]
impl QueueLimits {
    /// Returns limits for tests in which only the number of messages matters.
    pub(crate) fn messages(messages: usize) -> Self {
        QueueLimits { messages, bytes: 64 << 20 }
    }
}

pub(crate) fn queue<M>(limits: QueueLimits) -> (Sender<M>, Receiver<M>) {
    let state = QueueState { messages: VecDeque::new(), bytes: 0, closed: false };
    let shared = Arc::new(Shared { state: Mutex::new(state), changed: Notify::new() });
    (Sender { shared: Arc::clone(&shared), limits }, Receiver { shared })
}

impl<M> Sender<M> {
    /// Queues a message of size `bytes`. If the peer has disconnected, discards the message and
    /// returns `Ok`: the leader loop learns of the disconnect through a separate input.
    pub(crate) fn send(&self, message: Box<M>, bytes: usize) -> Result<(), QueueUsage> {
        self.send_counted(message, bytes, None)
    }

    /// Queues a message like [`Self::send`], and keeps `unsent` until the message leaves the queue
    /// or the queue closes.
    pub(crate) fn send_counted(
        &self,
        message: Box<M>,
        bytes: usize,
        unsent: Option<Unsent>,
    ) -> Result<(), QueueUsage> {
        let mut state = self.shared.state.lock();
        if state.closed {
            return Ok(());
        }
        let too_large = state.bytes + bytes > self.limits.bytes && !state.messages.is_empty();
        if state.messages.len() >= self.limits.messages || too_large {
            return Err(QueueUsage { messages: state.messages.len(), bytes: state.bytes });
        }

        state.bytes += bytes;
        state.messages.push_back((bytes, message, unsent));
        drop(state);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Returns whether the queue is at least half full, by count or by bytes.
    pub(crate) fn is_half_full(&self) -> bool {
        self.has_reached(QueueLimits {
            messages: self.limits.messages / 2,
            bytes: self.limits.bytes / 2,
        })
    }

    /// Returns whether the queue has reached `limits`, by count or by bytes.
    pub(crate) fn has_reached(&self, limits: QueueLimits) -> bool {
        let state = self.shared.state.lock();
        state.messages.len() >= limits.messages || state.bytes >= limits.bytes
    }

    /// Returns the current backlog.
    pub(crate) fn waiting(&self) -> QueueUsage {
        let state = self.shared.state.lock();
        QueueUsage { messages: state.messages.len(), bytes: state.bytes }
    }

    /// Discards the queued messages, queues `last` instead, and closes the queue. The messages are
    /// discarded because a slow peer could otherwise keep them in memory indefinitely.
    pub(crate) fn end_with(self, last: Option<Box<M>>) {
        let mut state = self.shared.state.lock();
        if !state.closed {
            state.messages = last.map(|last| (0, last, None)).into_iter().collect();
            state.bytes = 0;
        }
    }
}

impl<M> Drop for Sender<M> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        // The peer may never read the remaining messages, so they must not keep their callers
        // paused.
        for (_, _, unsent) in &mut state.messages {
            *unsent = None;
        }
        drop(state);
        self.shared.changed.notify_one();
    }
}

impl<M> Receiver<M> {
    pub(crate) fn is_empty(&self) -> bool {
        self.shared.state.lock().messages.is_empty()
    }

    /// Returns the next message, or `None` once the queue is closed and empty. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<Box<M>> {
        loop {
            {
                let mut state = self.shared.state.lock();
                if let Some((bytes, message, _)) = state.messages.pop_front() {
                    state.bytes -= bytes;
                    if state.messages.is_empty() && state.messages.capacity() > RETAINED_CAPACITY {
                        state.messages.shrink_to(RETAINED_CAPACITY);
                    }
                    return Some(message);
                }
                if state.closed {
                    return None;
                }
            }
            self.shared.changed.notified().await;
        }
    }
}

impl<M> Drop for Receiver<M> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        state.messages = VecDeque::new();
        state.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use mezzo_master_core::LinkId;

    use super::*;
    use crate::leader::link_backlog::LinkBacklog;

    const BYTES: usize = 1 << 20;

    #[tokio::test]
    async fn messages_come_in_order_until_the_sender_is_gone() {
        let (sender, mut receiver) = queue(QueueLimits { messages: 8, bytes: BYTES });
        let reading = tokio::spawn(async move {
            let mut read = Vec::new();
            while let Some(message) = receiver.recv().await {
                read.push(*message);
            }
            read
        });

        for number in 0..5 {
            sender.send(Box::new(number), 1).expect("room");
            tokio::task::yield_now().await;
        }
        drop(sender);
        assert_eq!(reading.await.expect("ends"), [0, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn limits_message_count_and_bytes() {
        let (sender, mut receiver) = queue(QueueLimits { messages: 2, bytes: BYTES });
        sender.send(Box::new("a"), 1).expect("room");
        sender.send(Box::new("b"), 1).expect("room");
        assert_eq!(sender.send(Box::new("c"), 1), Err(QueueUsage { messages: 2, bytes: 2 }));
        let mut next = async || receiver.recv().await.map(|message| *message);
        assert_eq!((next().await, next().await), (Some("a"), Some("b")));

        sender
            .send(Box::new("larger than all"), BYTES + 1)
            .expect("an empty queue should accept a message of any size");
        let full = QueueUsage { messages: 1, bytes: BYTES + 1 };
        assert_eq!(sender.send(Box::new("d"), 1), Err(full));

        sender.end_with(Some(Box::new("too slow")));
        assert_eq!(receiver.recv().await.as_deref(), Some(&"too slow"));
        assert_eq!(receiver.recv().await, None);
    }

    #[test]
    fn closing_resumes_callers_and_keeps_unread_messages() {
        let (sender, receiver) = queue(QueueLimits::messages(1));
        let mut backlog = LinkBacklog::default();
        let unsent = backlog.add(&"caller", LinkId(1), 1 << 30);
        sender.send_counted(Box::new(()), 1, Some(unsent)).expect("room");
        backlog.resume_callers();
        assert!(backlog.is_paused(&"caller"));

        drop(sender);
        backlog.resume_callers();
        assert!(!backlog.is_paused(&"caller"));
        assert!(!receiver.is_empty());
    }

    #[test]
    fn discards_messages_for_disconnected_peer() {
        let (sender, receiver) = queue(QueueLimits { messages: 1, bytes: BYTES });
        sender.send(Box::new(1), 1).expect("room");
        drop(receiver);
        for _ in 0..10 {
            sender.send(Box::new(2), 1).expect("the message should be discarded without an error");
        }
        assert!(sender.shared.state.lock().messages.is_empty());
    }
}
