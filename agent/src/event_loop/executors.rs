//! Connects executors to the event loop: a handle for the API, and the event loop's side of the
//! event streams.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mezzo_agent_core::{
    ExecutorAnswer, ExecutorEvent, ExecutorRefusal, ExecutorStreamId, Input, REPLAYED_UPDATES_MAX,
    RequestId,
};
use mezzo_permits::Permits;
use mezzo_proto::v1::executor::{Call, call};
use mezzo_proto::{MAX_DECODED_BYTES, memory_of};
use mezzo_types::{ContainerId, FrameworkId};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::event_loop::waiting_memory::{QueuedMessage, WaitingMemory};

/// Maximum number of queued events per executor; large enough for any single burst of events. An
/// executor whose queue overflows is disconnected, and catches up when it resubscribes.
const STREAM_EVENTS_MAX: usize = 1024;
/// Maximum bytes of events that are queued for the executors of one framework. An executor receives
/// all its queued tasks at once when it subscribes, and the limit leaves room for that burst.
const FRAMEWORK_EVENT_BYTES_MAX: usize = 128 << 20;
/// Maximum bytes of queued events for all frameworks together.
///
/// The limit is soft: a framework or principal that uses less than an equal share still gets memory
/// (see `FrameworkBudget`).
const EVENT_BYTES_MAX: usize = 256 << 20;
/// Maximum number of executor calls queued for the event loop. Further callers wait until the queue
/// has room.
pub(crate) const CALLS_MAX: usize = 1024;
/// Number of slots that one framework has in the queue of executor calls. A call takes one slot,
/// and each update in a SUBSCRIBE takes another. When a framework has no free slots, its calls wait
/// outside the queue, so the calls of other frameworks can overtake them.
const FRAMEWORK_SLOTS: usize = 64;
/// Maximum memory of the queued calls of all frameworks together. A single framework may use half
/// of this limit, which is enough for the largest allowed call. A further call gets 503.
///
/// The limit is soft: a framework or principal that uses less than an equal share still gets memory
/// (see `FrameworkBudget`).
const CALL_BYTES_MAX: usize = 2 * MAX_DECODED_BYTES;
/// Estimated memory of the checkpoint records and events that one executor call can cause. Each
/// unacknowledged status update that a SUBSCRIBE call resends counts as one more call.
const EFFECT_BYTES: usize = 128 << 10;
/// Memory limit for the executor calls that the event loop has received but not answered, including
/// the records and events that they cause. While the disk is full or slow, those records and events
/// stay in memory, even if the executors disconnect. At the limit, further calls wait.
const UNANSWERED_BYTES_MAX: usize = 64 << 20;

type ExecutorCallResult = Result<ExecutorAnswer, ExecutorRefusal>;

/// A message from an executor's connection to the event loop.
#[derive(Debug)]
pub(crate) enum ExecutorMessage {
    Call {
        call: QueuedMessage<Box<Call>>,
        /// Estimated memory in bytes that the call needs, including the checkpoint records and
        /// events that it can cause.
        bytes: usize,
        /// The container id in the executor's authentication token; see [`Input::ExecutorCall`].
        container: Option<ContainerId>,
        upid: Option<String>,
        answer: oneshot::Sender<ExecutorCallResult>,
        /// The new event stream, for SUBSCRIBE only.
        stream: Option<(ExecutorStreamId, mpsc::Sender<QueuedMessage<ExecutorEvent>>)>,
        /// The call's share of its framework's [`FRAMEWORK_SLOTS`].
        _slots: OwnedSemaphorePermit,
    },
    /// The executor's connection for this event stream closed.
    Gone(ExecutorStreamId),
}

/// The reason why a call did not reach the event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DispatchError {
    #[error("the agent is shutting down")]
    ShuttingDown,
    #[error(
        "the agent is busy: the queued calls of the framework's executors use too much of the \
         agent's memory; try again"
    )]
    Busy,
}

/// Sends executor calls to the event loop. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ExecutorHandle {
    inbox: mpsc::Sender<ExecutorMessage>,
    next_stream: Arc<AtomicU64>,
    memory: WaitingMemory,
    /// The free queue slots of each framework that has made calls recently.
    slots: Arc<Permits<FrameworkId>>,
    upid: Option<String>,
}

impl ExecutorHandle {
    /// Creates a handle, and the receiver from which the event loop reads its messages.
    pub(crate) fn new() -> (Self, mpsc::Receiver<ExecutorMessage>) {
        let (inbox, messages) = mpsc::channel(CALLS_MAX);
        let memory = WaitingMemory::new(CALL_BYTES_MAX, MAX_DECODED_BYTES);
        let next_stream = Arc::new(AtomicU64::new(1));
        let slots = Arc::new(Permits::new(FRAMEWORK_SLOTS));
        (ExecutorHandle { inbox, next_stream, memory, slots, upid: None }, messages)
    }

    /// Returns a handle for the calls of the v0 executor with this UPID.
    pub(crate) fn for_upid(&self, upid: String) -> Self {
        ExecutorHandle { upid: Some(upid), ..self.clone() }
    }

    /// Carries out a call other than SUBSCRIBE.
    pub(crate) async fn call(
        &self,
        call: Call,
        container: Option<ContainerId>,
    ) -> Result<ExecutorCallResult, DispatchError> {
        self.queue(call, container, None).await?.await.map_err(|_| DispatchError::ShuttingDown)
    }

    /// Sends a SUBSCRIBE call to the event loop. If the call is accepted, returns the executor's
    /// event stream.
    pub(crate) async fn subscribe(
        &self,
        call: Call,
        container: Option<ContainerId>,
    ) -> Result<Result<Subscription, ExecutorRefusal>, DispatchError> {
        debug_assert!(call.r#type() == call::Type::Subscribe);
        let stream = ExecutorStreamId(self.next_stream.fetch_add(1, Ordering::Relaxed));
        let (sender, events) = mpsc::channel(STREAM_EVENTS_MAX);
        let answer = self.queue(call, container, Some((stream, sender))).await?;
        // Create the subscription before waiting, so that its `Drop` reports the stream's end even
        // if this future is cancelled.
        let subscription = Subscription { stream, events, inbox: self.inbox.clone() };
        let answer = answer.await.map_err(|_| DispatchError::ShuttingDown)?;
        Ok(answer.map(|_| subscription))
    }

    /// Queues a call for the event loop. Returns the receiver of its answer.
    async fn queue(
        &self,
        call: Call,
        container: Option<ContainerId>,
        stream: Option<(ExecutorStreamId, mpsc::Sender<QueuedMessage<ExecutorEvent>>)>,
    ) -> Result<oneshot::Receiver<ExecutorCallResult>, DispatchError> {
        let framework = FrameworkId::from(&call.framework_id);
        let call_bytes = memory_of(&call);
        let updates =
            call.subscribe.as_ref().map_or(0, |subscribe| subscribe.unacknowledged_updates.len());
        let bytes = call_bytes + (1 + updates.min(REPLAYED_UPDATES_MAX)) * EFFECT_BYTES;

        let call = self.memory.hold(&framework, None, call_bytes, Box::new(call));
        let call = call.ok_or(DispatchError::Busy)?;
        let slots = self.slots.acquire(framework, 1 + updates).await;

        let (answer, receiver) = oneshot::channel();
        let message = ExecutorMessage::Call {
            call,
            bytes,
            container,
            upid: self.upid.clone(),
            answer,
            stream,
            _slots: slots,
        };
        self.inbox.send(message).await.map_err(|_| DispatchError::ShuttingDown)?;
        Ok(receiver)
    }
}

/// An executor's open stream; dropping it ends the subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    stream: ExecutorStreamId,
    events: mpsc::Receiver<QueuedMessage<ExecutorEvent>>,
    inbox: mpsc::Sender<ExecutorMessage>,
}

impl Subscription {
    /// Returns the next event, or `None` when the stream has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<ExecutorEvent> {
        self.events.recv().await.map(QueuedMessage::take)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let inbox = self.inbox.clone();
        let gone = ExecutorMessage::Gone(self.stream);
        // A destructor cannot await, so a task sends the message. The send fails harmlessly if the
        // event loop has stopped.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { inbox.send(gone).await.ok() });
        }
    }
}

/// The event loop's state for connected executors: the sending end of each executor's event stream,
/// and the reply channel of each call that is not answered yet.
#[derive(Debug)]
pub(crate) struct Executors {
    streams: HashMap<ExecutorStreamId, (FrameworkId, mpsc::Sender<QueuedMessage<ExecutorEvent>>)>,
    memory: WaitingMemory,
    /// The reply channel and the estimated memory of each unanswered call.
    requests: HashMap<RequestId, (oneshot::Sender<ExecutorCallResult>, usize)>,
    unanswered_bytes: usize,
    last_request: u64,
}

impl Executors {
    pub(crate) fn new() -> Self {
        Executors {
            streams: HashMap::new(),
            memory: WaitingMemory::new(EVENT_BYTES_MAX, FRAMEWORK_EVENT_BYTES_MAX),
            requests: HashMap::new(),
            unanswered_bytes: 0,
            last_request: 0,
        }
    }

    /// Returns whether the event loop may take another executor message. Returns false while the
    /// unanswered calls hold `UNANSWERED_BYTES_MAX` or more.
    pub(crate) fn has_capacity(&self) -> bool {
        self.unanswered_bytes < UNANSWERED_BYTES_MAX
    }

    /// Converts a message to an input for the core, and tracks its stream and reply channel.
    pub(crate) fn accept_message(&mut self, message: ExecutorMessage) -> Input {
        match message {
            ExecutorMessage::Gone(stream) => {
                self.streams.remove(&stream);
                Input::ExecutorGone { stream }
            }
            ExecutorMessage::Call { call, bytes, container, upid, answer, stream, .. } => {
                let call = call.take();
                self.unanswered_bytes += bytes;
                self.last_request += 1;
                let request = RequestId(self.last_request);
                self.requests.insert(request, (answer, bytes));

                let stream = match stream {
                    Some((stream, events)) => {
                        self.streams.insert(stream, ((&call.framework_id).into(), events));
                        Some(stream)
                    }
                    None => None,
                };
                Input::ExecutorCall { request, stream, container, upid, call }
            }
        }
    }

    pub(crate) fn answer(&mut self, request: RequestId, answer: ExecutorCallResult) {
        // The caller may have disconnected meanwhile.
        if let Some((reply, bytes)) = self.requests.remove(&request) {
            self.unanswered_bytes -= bytes;
            let _ = reply.send(answer);
        }
    }

    /// Queues an event for an executor. If the queue is full, disconnects the executor and returns
    /// false.
    pub(crate) fn send<'a>(
        &mut self,
        stream: ExecutorStreamId,
        event: ExecutorEvent,
        principal_of: impl FnOnce(&FrameworkId) -> Option<&'a str>,
    ) -> bool {
        let Some((framework, events)) = self.streams.get(&stream) else { return true };
        let sent = match self.memory.hold(framework, principal_of(framework), event.bytes(), event)
        {
            // Ignore a closed stream here: the event loop learns about it through
            // `ExecutorMessage::Gone`.
            Some(event) => {
                !matches!(events.try_send(event), Err(mpsc::error::TrySendError::Full(_)))
            }
            None => false,
        };
        if !sent {
            tracing::warn!(
                framework_id = %framework,
                stream = stream.0,
                "disconnecting an executor that does not read its events"
            );
            self.streams.remove(&stream);
        }
        sent
    }

    /// Closes a stream. The executor still receives the events that were queued earlier.
    pub(crate) fn close(&mut self, stream: ExecutorStreamId) {
        self.streams.remove(&stream);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::executor::{Event, event};

    use super::*;

    fn event() -> ExecutorEvent {
        ExecutorEvent::Other(Event::default())
    }

    async fn open_stream()
    -> (Executors, Subscription, ExecutorStreamId, mpsc::Receiver<ExecutorMessage>) {
        let (handle, mut messages) = ExecutorHandle::new();
        let call = Call { r#type: Some(call::Type::Subscribe as i32), ..Call::default() };
        let subscribing = tokio::spawn(async move { handle.subscribe(call, None).await });
        let mut executors = Executors::new();
        let input = executors.accept_message(messages.recv().await.unwrap());
        let Input::ExecutorCall { request, stream: Some(stream), .. } = input else {
            panic!("a call comes first: {input:?}")
        };
        executors.answer(request, Ok(ExecutorAnswer::Subscribed));
        let subscription = subscribing.await.unwrap().unwrap().unwrap();
        (executors, subscription, stream, messages)
    }

    /// Simulates an attack on the agent's memory: a framework sends large messages to an executor
    /// that does not read them.
    #[tokio::test]
    async fn bounds_memory_of_unread_events() {
        let (mut executors, mut subscription, stream, _messages) = open_stream().await;
        let message = event::Message { data: vec![7; 4 << 20].into() };
        let event =
            || ExecutorEvent::Other(Event { message: Some(message.clone()), ..Event::default() });

        let sent = (0..100).take_while(|_| executors.send(stream, event(), |_| None)).count();
        assert_eq!(sent, 31);

        let mut received = 0;
        while subscription.next().await.is_some() {
            received += 1;
        }
        assert_eq!(received, sent);

        let framework = FrameworkId::new("");
        assert!(
            executors.memory.hold(&framework, None, 100 << 20, ()).is_some(),
            "the memory is free"
        );
    }

    /// Simulates an attack on the agent's memory: an executor sends large calls and disconnects,
    /// while a full disk delays all answers.
    #[tokio::test]
    async fn bounds_memory_of_abandoned_calls() {
        let (handle, mut messages) = ExecutorHandle::new();
        let message = Some(call::Message { data: vec![7; 33 << 20].into() });
        let call = Call { message, ..Call::default() };
        for _ in 0..7 {
            assert!(handle.queue(call.clone(), None, None).await.is_ok());
        }
        assert_eq!(handle.queue(call, None, None).await.err(), Some(DispatchError::Busy));

        let mut executors = Executors::new();
        for _ in 0..2 {
            assert!(executors.has_capacity());
            executors.accept_message(messages.recv().await.unwrap());
        }
        assert!(!executors.has_capacity());

        executors.answer(RequestId(1), Ok(ExecutorAnswer::Accepted));
        assert!(executors.has_capacity());
    }

    /// Simulates an attack: an executor floods a restarted agent with calls, so that other
    /// executors miss the deadline to resubscribe.
    #[tokio::test]
    async fn calls_of_one_framework_do_not_fill_the_queue() {
        use futures::FutureExt;

        let (handle, mut messages) = ExecutorHandle::new();
        let is_queued = |framework: &str, updates: usize| {
            let subscribe = call::Subscribe {
                unacknowledged_updates: vec![call::Update::default(); updates],
                ..call::Subscribe::default()
            };
            let framework_id = mezzo_proto::v1::FrameworkId { value: framework.to_owned() };
            let call = Call { framework_id, subscribe: Some(subscribe), ..Call::default() };
            tokio::task::unconstrained(handle.queue(call, None, None)).now_or_never().is_some()
        };

        assert!(is_queued("large", 1000));
        assert!(!is_queued("large", 0));
        assert_eq!((0..CALLS_MAX).take_while(|_| is_queued("small", 0)).count(), FRAMEWORK_SLOTS);
        assert!(is_queued("other", 0));

        Executors::new().accept_message(messages.try_recv().unwrap());
        assert!(is_queued("large", 0), "the event loop has taken the earlier call");
    }

    #[tokio::test]
    async fn disconnects_executor_that_does_not_read() {
        let (mut executors, mut subscription, stream, mut messages) = open_stream().await;
        for _ in 0..STREAM_EVENTS_MAX {
            assert!(executors.send(stream, event(), |_| None));
        }
        assert!(!executors.send(stream, event(), |_| None), "the queue is full");

        // The events queued before the disconnect still arrive; then the stream ends.
        let mut received = 0;
        while subscription.next().await.is_some() {
            received += 1;
        }
        assert_eq!(received, STREAM_EVENTS_MAX);

        drop(subscription);
        assert!(matches!(
            executors.accept_message(messages.recv().await.unwrap()),
            Input::ExecutorGone { stream: gone } if gone == stream
        ));
    }
}
