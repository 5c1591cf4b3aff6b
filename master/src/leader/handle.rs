//! The handle through which connections talk to the leader loop. It hides the channels and is cheap
//! to clone.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mezzo_http_server::Charge;
use mezzo_master_allocator::Subject;
use mezzo_master_core::{Answer, Input, LinkId, OperatorCommand, Refusal, RequestId, StreamId};
use mezzo_proto::internal::v1::{AgentToMaster, LookupRequest, LookupResponse, MasterToAgent};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_types::{AgentId, FrameworkId, TaskId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tracing::Span;

use crate::api::stream_names::StreamNames;
use crate::leader::detection::Observation;
use crate::leader::framework_state::{StateAnswer, StateCall};
use crate::leader::inbox::Inbox;
use crate::leader::network::{NetworkCall, NetworkMessage};
use crate::leader::queue::{self, QueueLimits, queue};
use crate::leader::spans::link_span;

/// Limits of a framework's event queue. A framework that reads so slowly that its queue overflows
/// is disconnected with an error. The limits are high because a single RECONCILE can queue 100,000
/// updates. Status updates and messages of executors may fill only half of the queue. Beyond that
/// they are dropped, and the agents resend the updates.
pub(crate) const STREAM_QUEUE: QueueLimits = QueueLimits { messages: 131_072, bytes: 128 << 20 };
/// Limits of an agent's message queue. They leave room for the most that one caller can queue
/// before its calls wait (see `link_backlog.rs`), for messages to executors, and for the messages
/// of other callers. If the queue overflows, the connection is closed, and the agent reconnects.
pub(crate) const LINK_QUEUE: QueueLimits = QueueLimits { messages: 262_144, bytes: 256 << 20 };
/// Length of an agent's message queue at which messages to executors are dropped.
pub(crate) const EXECUTOR_MESSAGE_QUEUE: QueueLimits =
    QueueLimits { messages: 32_768, bytes: 32 << 20 };
/// Capacity of each input channel. When a channel is full, senders wait.
pub(crate) const INPUT_QUEUE: usize = 4096;
/// Maximum memory of the decoded agent messages that wait for the leader loop. At the limit, agents
/// wait.
const AGENT_INPUT_BYTES_MAX: u32 = 512 << 20;
/// Decoded size up to which an agent's message, such as a heartbeat or a status update, needs no
/// share of [`AGENT_INPUT_BYTES_MAX`]. The number of such messages limits their memory: at most
/// [`INPUT_QUEUE`] are queued, and one more waits on each link.
const UNCOUNTED_INPUT_BYTES: usize = 4096;

/// A message to the leader loop: an input for the core, a reply channel, or both. Where a variant
/// has a `charge` field, it keeps the input's memory reserved in the request budget while the
/// message is queued, even if the caller disconnects.
#[derive(Debug)]
pub(crate) enum Message {
    Input(Input),
    /// A message from an agent. `memory` counts its size towards [`AGENT_INPUT_BYTES_MAX`] until it
    /// is dropped.
    Agent {
        input: Input,
        memory: Option<OwnedSemaphorePermit>,
    },
    Stream {
        stream: StreamId,
        events: queue::Sender<Event>,
        first: Input,
        charge: Option<Arc<Charge>>,
    },
    Link {
        link: LinkId,
        messages: queue::Sender<MasterToAgent>,
        span: Span,
    },
    Request {
        request: RequestId,
        answer: Box<dyn Responder>,
        input: Input,
        charge: Option<Arc<Charge>>,
    },
    /// Asks for a linearizable read. The loop replies once all changes in the view are committed
    /// and a quorum has confirmed the leadership.
    Confirm(oneshot::Sender<()>),
    State(StateCall),
    Network(NetworkMessage),
    Observation(Observation),
    AgentPrincipals {
        agents: Vec<AgentId>,
        answer: oneshot::Sender<Vec<Option<String>>>,
    },
    /// Looks up a DNS name for an agent.
    Lookup {
        request: LookupRequest,
        answer: oneshot::Sender<LookupResponse>,
        charge: Option<Arc<Charge>>,
    },
}

/// The leader loop has ended, because the process is stopping or lost the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this master is no longer the leader; try again")]
pub struct LeaderGone;

/// The recipient of a request's result. It is dropped without a result if the leader loop ends.
pub(crate) trait Responder: Debug + Send + Sync {
    /// Delivers the result. Runs in the leader loop, so it must not block.
    fn respond(self: Box<Self>, result: Result<Answer, Refusal>);
}

impl Responder for oneshot::Sender<Result<Answer, Refusal>> {
    fn respond(self: Box<Self>, result: Result<Answer, Refusal>) {
        // The caller may have disconnected.
        self.send(result).ok();
    }
}

/// Reports the lengths of the input queues without keeping the loop alive.
#[derive(Debug, Clone)]
pub(crate) struct Queues {
    calls: mpsc::WeakSender<Message>,
    agents: mpsc::WeakSender<Message>,
    fair_queue_len: Arc<AtomicUsize>,
}

impl Queues {
    /// Returns the number of queued messages from frameworks and operators.
    pub(crate) fn calls(&self) -> usize {
        queue_len(&self.calls) + self.fair_queue_len.load(Ordering::Relaxed)
    }

    /// Returns the number of queued messages from agents.
    pub(crate) fn agents(&self) -> usize {
        queue_len(&self.agents)
    }
}

fn queue_len(queue: &mpsc::WeakSender<Message>) -> usize {
    queue.upgrade().map_or(0, |queue| queue.max_capacity() - queue.capacity())
}

/// Sends messages to the leader loop.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    calls: mpsc::Sender<Message>,
    agents: mpsc::Sender<Message>,
    /// One permit for each unused byte of [`AGENT_INPUT_BYTES_MAX`].
    agent_memory: Arc<Semaphore>,
    fair_queue_len: Arc<AtomicUsize>,
    next_id: Arc<AtomicU64>,
    names: StreamNames,
    /// See [`Handle::charged`].
    charge: Option<Arc<Charge>>,
}

impl Handle {
    /// Creates a handle, and the inbox from which the leader loop receives its messages.
    pub(crate) fn new() -> (Self, Inbox) {
        let (calls, call_receiver) = mpsc::channel(INPUT_QUEUE);
        let (agents, agent_receiver) = mpsc::channel(INPUT_QUEUE);
        let fair_queue_len = Arc::new(AtomicUsize::new(0));
        let inbox = Inbox::new(
            call_receiver,
            agent_receiver,
            agents.downgrade(),
            Arc::clone(&fair_queue_len),
        );

        let handle = Self {
            calls,
            agents,
            agent_memory: Arc::new(Semaphore::new(AGENT_INPUT_BYTES_MAX as usize)),
            fair_queue_len,
            next_id: Arc::new(AtomicU64::new(1)),
            names: StreamNames::default(),
            charge: None,
        };
        (handle, inbox)
    }

    /// Returns a handle with which to send one call. `charge` is that call's reservation in the
    /// request memory budget. The reservation lasts until the handle is dropped and the leader loop
    /// has handled the call.
    pub(crate) fn charged(&self, charge: Charge) -> Self {
        Self { charge: Some(Arc::new(charge)), ..self.clone() }
    }

    /// Returns an observer of the input queues, for metrics.
    pub(crate) fn queues(&self) -> Queues {
        Queues {
            calls: self.calls.downgrade(),
            agents: self.agents.downgrade(),
            fair_queue_len: Arc::clone(&self.fair_queue_len),
        }
    }

    fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Opens a framework's subscription. Its events arrive on the subscription's receiver until the
    /// stream closes.
    pub(crate) async fn subscribe(
        &self,
        call: Call,
        principal: Option<String>,
    ) -> Result<Subscription, LeaderGone> {
        let stream = StreamId(self.next_id());
        let (events, receiver) = queue(STREAM_QUEUE);
        let opened_by = principal.clone();
        let first = Input::Subscribe { stream, call: Box::new(call), principal };
        let message = Message::Stream { stream, events, first, charge: self.charge.clone() };
        self.calls.send(message).await.map_err(|_| LeaderGone)?;
        let name = self.names.add(stream, opened_by);
        let handle = Self { charge: None, ..self.clone() };
        Ok(Subscription { stream, name, events: receiver, handle })
    }

    /// Carries out a call on the subscription that a `Mesos-Stream-Id` names. The caller must be
    /// the principal that opened this subscription.
    pub(crate) async fn call_by_stream_name(
        &self,
        name: Option<&str>,
        principal: Option<&str>,
        call: Call,
        task_infos: Vec<Bytes>,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        // An unknown `Mesos-Stream-Id` is not an error here. It maps to an id that matches no
        // stream, and the core then rejects the call for its wrong stream id.
        let stream = match name.map(|name| self.names.find(name, principal)).transpose() {
            Ok(stream) => stream,
            Err(refusal) => return Ok(Err(refusal)),
        };
        self.call(stream, call, task_infos).await
    }

    /// Carries out a call of the framework that is subscribed on `stream`.
    pub(crate) async fn call(
        &self,
        stream: Option<StreamId>,
        call: Call,
        task_infos: Vec<Bytes>,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::Call { request, stream, call: Box::new(call), task_infos })
            .await
    }

    /// Queues a call without waiting for its result, so that a client can have several calls in
    /// progress.
    pub(crate) async fn begin_call(
        &self,
        stream: StreamId,
        call: Box<Call>,
        task_infos: Vec<Bytes>,
        charge: Arc<Charge>,
        answer: Box<dyn Responder>,
    ) -> Result<(), LeaderGone> {
        let request = RequestId(self.next_id());
        let input = Input::Call { request, stream: Some(stream), call, task_infos };
        let message = Message::Request { request, answer, input, charge: Some(charge) };
        self.calls.send(message).await.map_err(|_| LeaderGone)
    }

    /// Kills a task for an operator.
    pub(crate) async fn kill_task(
        &self,
        principal: Option<String>,
        framework: Option<FrameworkId>,
        task: TaskId,
        policy: Option<v1::KillPolicy>,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        let kill = |request| Input::KillTask { request, principal, framework, task, policy };
        self.request(kill).await
    }

    /// Resizes a task for an operator, and waits for the agent's answer.
    pub(crate) async fn resize_task(
        &self,
        principal: Option<String>,
        framework: Option<FrameworkId>,
        task: TaskId,
        size: v1::TaskSize,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::ResizeTask { request, principal, framework, task, size })
            .await
    }

    /// Removes a framework for an operator.
    pub(crate) async fn teardown(
        &self,
        principal: Option<String>,
        framework: FrameworkId,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::Teardown { request, principal, framework }).await
    }

    /// Marks an agent as permanently gone.
    pub(crate) async fn mark_agent_gone(
        &self,
        agent: AgentId,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::MarkAgentGone { request, agent }).await
    }

    /// Applies an operator's operation, such as RESERVE or CREATE, to an agent's resources.
    pub(crate) async fn operate(
        &self,
        agent: AgentId,
        operation: v1::offer::Operation,
        principal: Option<String>,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        let operation = Box::new(operation);
        self.request(|request| Input::Operate { request, agent, operation, principal }).await
    }

    /// Executes an operator command for roles, machines, agents or masters.
    pub(crate) async fn execute(
        &self,
        command: OperatorCommand,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::Command { request, command: Box::new(command) }).await
    }

    /// Explains the offer decisions for a framework, role or agent.
    pub(crate) async fn explain(
        &self,
        subject: Subject,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        self.request(|request| Input::Explain { request, subject }).await
    }

    /// Executes a call on the state of frameworks. Call [`confirm`](Self::confirm) before
    /// responding.
    pub(crate) async fn call_state(
        &self,
        principal: Option<String>,
        call: v1::state::Call,
    ) -> Result<StateAnswer, LeaderGone> {
        let charge = self.charge.clone();
        self.ask(|answer| Message::State(StateCall { principal, call, answer, charge })).await
    }

    /// Executes a call on the cluster network. `call` gets the channel for the answer.
    pub(crate) async fn call_network<T>(
        &self,
        call: impl FnOnce(oneshot::Sender<T>) -> NetworkCall,
    ) -> Result<T, LeaderGone> {
        let charge = self.charge.clone();
        self.ask(|answer| Message::Network(NetworkMessage { call: Box::new(call(answer)), charge }))
            .await
    }

    /// Returns the principal that has registered each of `agents`. A gone agent has none.
    pub(crate) async fn agent_principals(
        &self,
        agents: Vec<AgentId>,
    ) -> Result<Vec<Option<String>>, LeaderGone> {
        self.ask(|answer| Message::AgentPrincipals { agents, answer }).await
    }

    /// Looks up a DNS name.
    pub(crate) async fn look_up(
        &self,
        request: LookupRequest,
    ) -> Result<LookupResponse, LeaderGone> {
        self.ask(|answer| Message::Lookup { request, answer, charge: self.charge.clone() }).await
    }

    /// Makes a read linearizable: waits until all changes that the read may have seen are
    /// committed, and until a quorum has confirmed that this master still leads. Call this after
    /// reading the state and before responding.
    pub(crate) async fn confirm(&self) -> Result<(), LeaderGone> {
        self.ask(Message::Confirm).await
    }

    async fn ask<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, LeaderGone> {
        let (answer, answered) = oneshot::channel();
        self.calls.send(message(answer)).await.map_err(|_| LeaderGone)?;
        answered.await.map_err(|_| LeaderGone)
    }

    /// Waits until the leader loop has ended.
    pub(crate) async fn gone(&self) {
        self.calls.closed().await;
    }

    pub(super) async fn request(
        &self,
        input: impl FnOnce(RequestId) -> Input,
    ) -> Result<Result<Answer, Refusal>, LeaderGone> {
        let request = RequestId(self.next_id());
        let input = input(request);
        let charge = self.charge.clone();
        self.ask(|answer: oneshot::Sender<Result<Answer, Refusal>>| Message::Request {
            request,
            answer: Box::new(answer),
            input,
            charge,
        })
        .await
    }

    /// Opens a link for an agent. `principal` is the agent's authenticated principal, if any.
    /// Messages for the agent arrive on the link's receiver until it closes.
    pub(crate) async fn link(
        &self,
        peer: Option<IpAddr>,
        principal: Option<&str>,
    ) -> Result<Link, LeaderGone> {
        let link = LinkId(self.next_id());
        let (messages, receiver) = queue(LINK_QUEUE);
        let span = link_span(peer, principal);
        let message = Message::Link { link, messages, span: span.clone() };
        self.agents.send(message).await.map_err(|_| LeaderGone)?;
        let principal = principal.map(Arc::from);
        let sender = LinkSender { link, peer, principal, handle: self.clone() };
        Ok(Link { messages: receiver, sender, span })
    }

    /// Sends an input to the leader loop from a newly spawned task. Used in destructors, which
    /// cannot wait for space in the channel.
    fn send_later(inbox: &mpsc::Sender<Message>, input: Input) {
        let inbox = inbox.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            // The input reports a closed stream or link. Ignore a send error: it means that the
            // leader loop has ended, so the report is no longer needed.
            runtime.spawn(async move { inbox.send(Message::Input(input)).await.ok() });
        }
    }
}

/// A framework's open stream; dropping it ends the subscription.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) stream: StreamId,
    /// The `Mesos-Stream-Id`.
    pub(crate) name: String,
    pub(crate) events: queue::Receiver<Event>,
    handle: Handle,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.handle.names.remove(&self.name);
        Handle::send_later(&self.handle.calls, Input::StreamClosed { stream: self.stream });
    }
}

/// An agent's open connection.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) messages: queue::Receiver<MasterToAgent>,
    pub(crate) sender: LinkSender,
    pub(crate) span: Span,
}

/// Sends an agent's messages to the loop. Dropping it closes the link.
#[derive(Debug)]
pub(crate) struct LinkSender {
    link: LinkId,
    /// The connection's source address.
    peer: Option<IpAddr>,
    /// The agent's principal, if it authenticated.
    principal: Option<Arc<str>>,
    handle: Handle,
}

impl LinkSender {
    /// Waits until a message that takes `bytes` of memory may be decoded and queued. A small
    /// message needs no permit, so it never waits behind large registrations.
    pub(crate) async fn reserve(
        &self,
        bytes: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, LeaderGone> {
        if bytes <= UNCOUNTED_INPUT_BYTES {
            return Ok(None);
        }

        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(AGENT_INPUT_BYTES_MAX);
        let permit = Arc::clone(&self.handle.agent_memory).acquire_many_owned(bytes).await;
        permit.map(Some).map_err(|_| LeaderGone)
    }

    /// Queues a message. `memory` is the result of [`reserve`](Self::reserve).
    pub(crate) async fn send(
        &self,
        message: AgentToMaster,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Result<(), LeaderGone> {
        let principal = self.principal.clone();
        let input = Input::AgentMessage {
            link: self.link,
            peer: self.peer,
            principal,
            message: Box::new(message),
        };
        self.handle.agents.send(Message::Agent { input, memory }).await.map_err(|_| LeaderGone)
    }

    /// Reports that the agent has missed a heartbeat.
    pub(crate) async fn overdue(&self, silent_for: Duration) {
        self.observe(Observation::Overdue { link: self.link, silent_for }).await;
    }

    /// Reports that the overdue agent has sent a message.
    pub(crate) async fn answered(&self) {
        self.observe(Observation::Answered { link: self.link }).await;
    }

    async fn observe(&self, observation: Observation) {
        // If the loop has ended, its suspicions have ended too.
        self.handle.agents.send(Message::Observation(observation)).await.ok();
    }
}

impl Drop for LinkSender {
    fn drop(&mut self) {
        Handle::send_later(&self.handle.agents, Input::LinkClosed { link: self.link });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use mezzo_http_server::Budget;

    use super::*;

    #[tokio::test]
    async fn queued_calls_stay_charged_until_loop_takes_them() {
        let (handle, mut inbox) = Handle::new();
        let budget = Budget::new(1 << 20);
        let charged = || handle.charged(budget.charge(400_000).expect("room"));
        let _subscription = charged().subscribe(Call::default(), None).await.expect("queued");
        assert!(charged().call(None, Call::default(), Vec::new()).now_or_never().is_none());
        budget.charge(400_000).expect_err("both calls are waiting");
        while inbox.try_recv().is_some() {}
        budget.charge(1 << 20).expect("the open subscription holds no memory");
    }

    #[tokio::test]
    async fn only_large_message_waits_while_queued_messages_fill_memory() {
        let (handle, mut inbox) = Handle::new();
        let link = handle.link(None, None).await.expect("queued");
        let memory = link.sender.reserve(AGENT_INPUT_BYTES_MAX as usize).await.expect("room");
        link.sender.send(AgentToMaster::default(), memory).await.expect("queued");
        assert!(link.sender.reserve(UNCOUNTED_INPUT_BYTES).now_or_never().is_some());

        let mut next = Box::pin(link.sender.reserve(UNCOUNTED_INPUT_BYTES + 1));
        assert!(futures::poll!(&mut next).is_pending());
        while inbox.try_recv().is_some() {}
        assert!(next.await.expect("room").is_some());
    }
}
