//! The queue of messages from the event loop to the master.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use mezzo_proto::internal::v1::{AgentToMaster, Heartbeat, agent_to_master};
use mezzo_types::FrameworkId;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::event_loop::waiting_memory::{QueuedMessage, WaitingMemory};

/// Maximum number of queued messages to the master; overflow closes the link. The room above
/// [`OUTGOING_PAUSE`] is for the replies to messages that the agent has already read.
const OUTGOING_MAX: usize = 262_144;
/// Number of queued messages to the master at which the agent stops reading from the master. Each
/// rejected launch queues a status update, so without this pause a framework could overflow the
/// queue. The value exceeds the number of updates that tasks and operations send at once after a
/// reconnect.
const OUTGOING_PAUSE: usize = 65_536;
/// Maximum bytes of queued executor messages per framework. Further messages are dropped, as in
/// Mesos.
const FRAMEWORK_MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Maximum bytes of queued executor messages for all frameworks together.
///
/// The limit is soft: a framework or principal that uses less than an equal share still gets memory
/// (see `FrameworkBudget`).
const MESSAGE_BYTES_WAITING_MAX: usize = 64 << 20;
/// Bytes added to the size of each queued executor message when it is counted against the memory
/// limits. This way the limits also bound the number of small messages.
const MESSAGE_OVERHEAD_BYTES: usize = 4 << 10;

/// Creates the queue of one stream to the master. `closed` is dropped together with the handle.
pub(super) fn queue(closed: oneshot::Sender<()>) -> (LinkHandle, Outgoing, LinkQueue) {
    let (outgoing, messages) = mpsc::channel(OUTGOING_MAX);
    let taken = Arc::new(Notify::new());
    let link_queue = LinkQueue { outgoing: outgoing.downgrade(), taken: Arc::clone(&taken) };
    let memory = WaitingMemory::new(MESSAGE_BYTES_WAITING_MAX, FRAMEWORK_MESSAGE_BYTES_MAX);
    (LinkHandle { outgoing, memory, _closed: closed }, Outgoing { messages, taken }, link_queue)
}

/// The event loop's handle for sending messages on one stream to the master. Dropping it closes the
/// stream.
#[derive(Debug)]
pub(crate) struct LinkHandle {
    outgoing: mpsc::Sender<QueuedMessage<AgentToMaster>>,
    memory: WaitingMemory,
    _closed: oneshot::Sender<()>,
}

/// The queue of outgoing messages is full.
#[derive(Debug, thiserror::Error)]
#[error(
    "the master is not reading the agent's messages: the send queue is full ({OUTGOING_MAX} \
     messages)"
)]
pub(crate) struct LinkCongested;

impl LinkHandle {
    pub(crate) fn send<'a>(
        &self,
        mut message: AgentToMaster,
        principal_of: impl FnOnce(&FrameworkId) -> Option<&'a str>,
    ) -> Result<(), LinkCongested> {
        // The link answers `PrepareImage`, so the core cannot promise that.
        if let Some(agent_to_master::Message::Register(register)) = &mut message.message {
            register.prepares_images = true;
        }

        let message = match &message.message {
            Some(agent_to_master::Message::ExecutorMessage(executor_message)) => {
                let framework = FrameworkId::from(executor_message.framework_id.as_str());
                let principal = principal_of(&framework);
                let bytes = executor_message.data.len() + MESSAGE_OVERHEAD_BYTES;

                // Executor messages must not make the agent stop reading from the master, which
                // affects all frameworks.
                let has_capacity = queue_length(&self.outgoing) < OUTGOING_PAUSE / 2;
                match self.memory.hold(&framework, principal, bytes, message) {
                    Some(message) if has_capacity => message,
                    _ => {
                        tracing::debug!(
                            framework_id = %framework,
                            "dropping an executor's message to its framework: too much data is \
                             already queued for the master"
                        );
                        return Ok(());
                    }
                }
            }
            _ => QueuedMessage::uncounted(message),
        };

        match self.outgoing.try_send(message) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(LinkCongested),
            // The stream has closed, so drop the message. The event loop is about to receive
            // `LinkEvent::Down`.
            Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
        }
    }
}

fn queue_length<M>(outgoing: &mpsc::Sender<M>) -> usize {
    outgoing.max_capacity() - outgoing.capacity()
}

/// The connection's end of the queue.
#[derive(Debug)]
pub(super) struct Outgoing {
    messages: mpsc::Receiver<QueuedMessage<AgentToMaster>>,
    taken: Arc<Notify>,
}

impl futures::Stream for Outgoing {
    type Item = AgentToMaster;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let message = ready!(self.messages.poll_recv(context));
        self.taken.notify_one();
        Poll::Ready(message.map(QueuedMessage::take))
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        // Close the queue first, so that the woken task sees it closed.
        self.messages.close();
        self.taken.notify_one();
    }
}

/// The link's own access to the queue. It tells the link when it may read the master's next
/// message.
#[derive(Debug)]
pub(super) struct LinkQueue {
    outgoing: mpsc::WeakSender<QueuedMessage<AgentToMaster>>,
    /// Notified when the connection takes a message or closes the queue.
    taken: Arc<Notify>,
}

impl LinkQueue {
    /// Queues the answer to a heartbeat.
    pub(super) fn answer_heartbeat(&self) {
        self.send(agent_to_master::Message::Heartbeat(Heartbeat::default()));
    }

    /// Queues a message that does not come from the event loop.
    pub(super) fn send(&self, message: agent_to_master::Message) {
        let Some(queue) = self.outgoing.upgrade() else { return };
        let message = Some(message);
        // If the queue is full or closed, the link is about to end.
        queue.try_send(QueuedMessage::uncounted(AgentToMaster { message })).ok();
    }

    /// Waits until fewer than [`OUTGOING_PAUSE`] messages are queued, or until the queue is closed.
    /// Cancel-safe.
    pub(super) async fn wait_for_capacity(&self) {
        let is_busy =
            |queue: mpsc::Sender<_>| !queue.is_closed() && queue_length(&queue) >= OUTGOING_PAUSE;
        while self.outgoing.upgrade().is_some_and(is_busy) {
            self.taken.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{StreamExt, poll};

    use super::*;

    /// Simulates an attack: executors try to overflow the send queue with empty messages, which
    /// would close the agent's connection to the master.
    #[tokio::test]
    async fn empty_executor_messages_do_not_close_link() {
        let (handle, _outgoing, _) = queue(oneshot::channel().0);
        for number in 0..2 * OUTGOING_PAUSE {
            let message = mezzo_proto::internal::v1::ExecutorMessage {
                framework_id: (number / 1000).to_string(),
                ..Default::default()
            };
            let message = Some(agent_to_master::Message::ExecutorMessage(message));
            handle.send(AgentToMaster { message }, |_| None).unwrap();
        }
        assert!(queue_length(&handle.outgoing) <= OUTGOING_PAUSE / 2);
    }

    /// Simulates an attack: a framework causes status updates faster than the master reads them.
    #[tokio::test]
    async fn backlog_of_updates_pauses_reading_and_does_not_close_link() {
        let (handle, mut outgoing, link_queue) = queue(oneshot::channel().0);
        for _ in 0..=OUTGOING_PAUSE {
            handle.send(AgentToMaster::default(), |_| None).unwrap();
        }
        let mut capacity = pin!(link_queue.wait_for_capacity());
        for _ in 0..2 {
            assert!(poll!(&mut capacity).is_pending());
            assert!(outgoing.next().await.is_some());
        }
        assert!(poll!(capacity).is_ready());
    }

    /// The agent would never notice the end of the connection if reading stayed paused.
    #[tokio::test]
    async fn closed_connection_resumes_reading() {
        let (handle, outgoing, link_queue) = queue(oneshot::channel().0);
        for _ in 0..OUTGOING_PAUSE {
            handle.send(AgentToMaster::default(), |_| None).unwrap();
        }
        let mut capacity = pin!(link_queue.wait_for_capacity());
        assert!(poll!(&mut capacity).is_pending());
        drop(outgoing);
        assert!(poll!(capacity).is_ready());
    }

    /// Simulates an attack on the agent's memory: executors send large messages faster than the
    /// master reads them.
    #[tokio::test]
    async fn bounds_queued_executor_messages() {
        let (handle, outgoing, _) = queue(oneshot::channel().0);
        let message = |framework: &str| {
            let message = mezzo_proto::internal::v1::ExecutorMessage {
                framework_id: framework.to_owned(),
                executor_id: "e".to_owned(),
                data: vec![7; (4 << 20) - MESSAGE_OVERHEAD_BYTES].into(),
            };
            AgentToMaster { message: Some(agent_to_master::Message::ExecutorMessage(message)) }
        };

        for _ in 0..20 {
            handle.send(message("greedy"), |_| None).unwrap();
        }
        handle.send(message("other"), |_| None).unwrap();
        handle.send(AgentToMaster::default(), |_| None).unwrap();
        drop(handle);
        assert_eq!(outgoing.count().await, FRAMEWORK_MESSAGE_BYTES_MAX / (4 << 20) + 2);
    }
}
