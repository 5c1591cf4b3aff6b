//! One agent's queue of outgoing messages. It takes almost no memory when empty, whereas a tokio
//! channel would reserve dozens of slots per agent.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::Stream;
use mezzo_proto::internal::v1::AgentToMaster;
use parking_lot::Mutex;

/// Maximum number of queued messages, as in a real agent. The limit is high because after a
/// reconnect the agent may send a status update for each of its tasks at once.
const WAITING_MAX: usize = 16_384;

/// The sending half of the queue. Dropping it ends the stream in both directions.
#[derive(Debug)]
pub(crate) struct Sender {
    shared: Arc<Mutex<Shared>>,
}

/// The receiving half of the queue. Yields the agent's messages in order.
#[derive(Debug)]
pub(crate) struct Messages {
    shared: Arc<Mutex<Shared>>,
}

/// Tells the async task that drives the connection when the agent has dropped its [`Sender`].
#[derive(Debug)]
pub(crate) struct CloseSignal {
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    waiting: VecDeque<AgentToMaster>,
    closed: bool,
    message_waker: Option<Waker>,
    close_waker: Option<Waker>,
}

/// The queue is full because the master is not reading.
#[derive(Debug)]
pub(crate) struct QueueFull;

pub(crate) fn outgoing() -> (Sender, Messages, CloseSignal) {
    let shared = Arc::new(Mutex::new(Shared::default()));
    let for_messages = Arc::clone(&shared);
    let for_close_signal = Arc::clone(&shared);
    (Sender { shared }, Messages { shared: for_messages }, CloseSignal { shared: for_close_signal })
}

impl Sender {
    pub(crate) fn send(&self, message: AgentToMaster) -> Result<(), QueueFull> {
        let mut shared = self.shared.lock();
        if shared.waiting.len() >= WAITING_MAX {
            return Err(QueueFull);
        }

        shared.waiting.push_back(message);
        let waker = shared.message_waker.take();
        drop(shared);

        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let mut shared = self.shared.lock();
        shared.closed = true;
        let wakers = [shared.message_waker.take(), shared.close_waker.take()];
        drop(shared);

        for waker in wakers.into_iter().flatten() {
            waker.wake();
        }
    }
}

impl Stream for Messages {
    type Item = AgentToMaster;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<AgentToMaster>> {
        let mut shared = self.shared.lock();
        match shared.waiting.pop_front() {
            Some(message) => {
                if shared.waiting.is_empty() {
                    shared.waiting = VecDeque::new();
                }
                Poll::Ready(Some(message))
            }
            None if shared.closed => Poll::Ready(None),
            None => {
                register_waker(&mut shared.message_waker, context);
                Poll::Pending
            }
        }
    }
}

impl CloseSignal {
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut shared = self.shared.lock();
        if shared.closed {
            return Poll::Ready(());
        }
        register_waker(&mut shared.close_waker, context);
        Poll::Pending
    }
}

fn register_waker(waker: &mut Option<Waker>, context: &Context<'_>) {
    match waker {
        Some(stored) if stored.will_wake(context.waker()) => {}
        other => *other = Some(context.waker().clone()),
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use mezzo_proto::internal::v1::{Pong, Unregister, agent_to_master::Message};

    use super::*;

    fn message(message: Message) -> AgentToMaster {
        AgentToMaster { message: Some(message) }
    }

    #[tokio::test]
    async fn delivers_messages_in_order_then_ends() {
        let (sender, messages, close_signal) = outgoing();
        let reading = tokio::spawn(messages.collect::<Vec<_>>());
        let waiting = tokio::spawn(std::future::poll_fn(move |context| close_signal.poll(context)));
        sender.send(message(Message::Pong(Pong {}))).unwrap();
        tokio::task::yield_now().await;
        sender.send(message(Message::Unregister(Unregister {}))).unwrap();
        assert!(!waiting.is_finished());
        drop(sender);
        let expected = [Message::Pong(Pong {}), Message::Unregister(Unregister {})].map(message);
        assert_eq!(reading.await.unwrap(), expected);
        waiting.await.unwrap();
    }

    #[test]
    fn rejects_messages_when_full() {
        let (sender, _messages, _close_signal) = outgoing();
        for _ in 0..WAITING_MAX {
            sender.send(AgentToMaster::default()).unwrap();
        }
        sender.send(AgentToMaster::default()).unwrap_err();
    }
}
