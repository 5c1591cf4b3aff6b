//! The input queues of the leader loop.
//!
//! Agents have a separate channel. Otherwise ten thousand agents that register at once would delay
//! the calls of frameworks, including the acknowledgements that these agents wait for. Frameworks
//! and operators take turns, see [`CallQueue`].

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use mezzo_limits::Budget;
use mezzo_master_core::{Input, LinkId, Refusal, StreamId};
use mezzo_types::Principal;
use tokio::sync::mpsc;

use crate::leader::ROUND_TIME;
use crate::leader::call_queue::{CallQueue, Kind, LAUNCH_WEIGHT, Turn};
use crate::leader::framework_state::StateCall;
use crate::leader::handle::Message;
use crate::leader::link_backlog::{LinkBacklog, Unsent};
use crate::leader::network::{NetworkCall, NetworkMessage};

/// Maximum memory of one caller's waiting calls. A limit on connections would not bound this
/// memory, because a call stays queued after its client disconnects. The content of a large call is
/// not counted here, because the global request memory budget already limits it. A further call
/// gets 503, and a further SUBSCRIBE loses its stream.
const CALLER_BYTES_MAX: usize = 256 << 20;
/// Estimated memory of a waiting call without its content.
const CALL_BYTES: usize = 1024;

/// The identity under which messages are queued in the [`CallQueue`]. Each caller has its own
/// queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Caller {
    /// All connections that authenticated with this principal.
    Principal(Principal),
    /// A framework that did not authenticate, identified by its event stream.
    Framework(StreamId),
    /// Calls that are not attributed to a principal or a framework, such as operators' commands.
    Unattributed,
    /// A principal's calls on its stored state. They have their own queue, so that a lease does not
    /// expire while its renewal waits behind launches.
    State(Option<Principal>),
    /// The DNS lookups of all agents.
    Dns,
    /// The reports of all agents for the cluster network.
    NetworkReports,
    /// The calls of users on the cluster network, which must not delay those reports.
    NetworkUsers,
}

/// Receiving side of the event loop's channels.
#[derive(Debug)]
pub(crate) struct Inbox {
    calls: mpsc::Receiver<Message>,
    agents: mpsc::Receiver<Message>,
    /// The other end of `agents`. It is weak, so that the channel closes with the last handle.
    agents_sender: mpsc::WeakSender<Message>,
    agents_next: bool,
    /// Remaining time for which the messages of agents go first after a launch. One ACCEPT can
    /// cause many updates, which would pile up if agents and callers only alternated.
    agents_credit: Duration,
    /// Waiting messages of frameworks and operators.
    fair_queue: CallQueue<Caller, Message>,
    /// Memory of each caller's calls in `fair_queue`; see [`CALLER_BYTES_MAX`].
    waiting_bytes: Budget<Caller>,
    /// Number of messages in `fair_queue`, for the metrics.
    fair_queue_len: Arc<AtomicUsize>,
    /// The caller that opened each framework stream.
    streams: HashMap<StreamId, Caller>,
    /// Origin of the message that was taken last; `None` if that was an agent.
    last_turn: Option<Turn<Caller>>,
    backlog: LinkBacklog<Caller>,
}

impl Inbox {
    pub(crate) fn new(
        calls: mpsc::Receiver<Message>,
        agents: mpsc::Receiver<Message>,
        agents_sender: mpsc::WeakSender<Message>,
        fair_queue_len: Arc<AtomicUsize>,
    ) -> Self {
        Self {
            calls,
            agents,
            agents_sender,
            agents_next: false,
            agents_credit: Duration::ZERO,
            fair_queue: CallQueue::default(),
            waiting_bytes: Budget::default(),
            fair_queue_len,
            streams: HashMap::new(),
            last_turn: None,
            backlog: LinkBacklog::default(),
        }
    }

    /// Returns the next message, alternating between agents and other senders, or `None` once all
    /// handles are dropped. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = self.try_recv() {
                return Some(message);
            }

            // An arm may return `None` without checking the other channel, because both channels
            // close at the same time: when the last `Handle` is dropped.
            tokio::select! {
                message = self.calls.recv() => self.enqueue(message?),
                message = self.agents.recv() => {
                    self.last_turn = None;
                    return message;
                }
                () = self.backlog.relieved() => {}
            }
        }
    }

    /// Returns the next message without waiting.
    pub(crate) fn try_recv(&mut self) -> Option<Message> {
        while let Ok(message) = self.calls.try_recv() {
            self.enqueue(message);
        }

        self.agents_next = !self.agents_next || !self.agents_credit.is_zero();
        if self.agents_next {
            self.next_agent_message().or_else(|| self.next_call())
        } else {
            self.next_call().or_else(|| self.next_agent_message())
        }
    }

    /// Awaits `message` in a new task, and then queues it behind the waiting messages of agents.
    pub(crate) fn queue_behind_agents(
        &self,
        message: impl Future<Output = Message> + Send + 'static,
    ) {
        let sender = self.agents_sender.clone();
        tokio::spawn(async move {
            let message = message.await;
            // The loop may have ended meanwhile.
            sender.upgrade()?.send(message).await.ok()
        });
    }

    /// Records the processing time of the last message, which decides whose turn is next.
    pub(crate) fn charge(&mut self, elapsed: Duration) {
        let Some(turn) = self.last_turn.take() else {
            self.agents_credit = self.agents_credit.saturating_sub(elapsed);
            return;
        };

        if turn.kind == Kind::Launch {
            // All calls wait meanwhile, including the renewals of leases.
            self.agents_credit = (elapsed * LAUNCH_WEIGHT).min(ROUND_TIME);
        }
        self.fair_queue.charge(turn, elapsed);
    }

    /// Charges an outgoing message for an agent to the caller whose call was last taken from the
    /// inbox; see [`LinkBacklog`].
    pub(crate) fn count_unsent(&mut self, link: LinkId, bytes: usize) -> Option<Unsent> {
        // Never pause `Unattributed`: unrelated clients share that queue.
        let turn = self.last_turn.as_ref().filter(|turn| turn.caller != Caller::Unattributed)?;
        Some(self.backlog.add(&turn.caller, link, bytes))
    }

    /// Returns the principal that opened a framework stream, or `None` if the framework did not
    /// authenticate.
    pub(crate) fn principal_of(&self, stream: StreamId) -> Option<&str> {
        match self.streams.get(&stream)? {
            Caller::Principal(principal) => Some(principal),
            _ => None,
        }
    }

    fn next_agent_message(&mut self) -> Option<Message> {
        let message = self.agents.try_recv().ok()?;
        self.last_turn = None;
        Some(message)
    }

    fn next_call(&mut self) -> Option<Message> {
        self.backlog.resume_callers();
        let (turn, message) = self.fair_queue.pop(|caller| self.backlog.is_paused(caller))?;
        self.fair_queue_len.fetch_sub(1, Ordering::Relaxed);
        self.waiting_bytes.release(&turn.caller, bytes_of(&message));
        self.last_turn = Some(turn);
        Some(message)
    }

    /// Queues a message, or refuses it if its caller has too many waiting calls.
    fn enqueue(&mut self, message: Message) {
        let caller = self.caller_of(&message);
        let bytes = bytes_of(&message);
        if bytes > 0 && self.waiting_bytes.usage(&caller) >= CALLER_BYTES_MAX {
            refuse(message);
            return;
        }
        self.waiting_bytes.take(&caller, bytes);

        match &message {
            Message::Stream { stream, .. } => {
                self.streams.insert(*stream, caller.clone());
            }
            Message::Input(Input::StreamClosed { stream }) => {
                self.streams.remove(stream);
            }
            _ => {}
        }

        self.fair_queue_len.fetch_add(1, Ordering::Relaxed);
        self.fair_queue.push(caller, Kind::of(&message), message);
    }

    fn caller_of(&self, message: &Message) -> Caller {
        let input = match message {
            Message::Input(input) | Message::Request { input, .. } => input,
            Message::Stream { first, .. } => first,
            Message::State(call) => {
                return Caller::State(call.principal.as_deref().map(Principal::new));
            }
            Message::Lookup { .. } => return Caller::Dns,
            Message::Network(message) => {
                return match *message.call {
                    NetworkCall::Watch(..) | NetworkCall::Report(..) => Caller::NetworkReports,
                    NetworkCall::Get(..) | NetworkCall::Update(..) => Caller::NetworkUsers,
                };
            }
            Message::Agent { .. }
            | Message::Link { .. }
            | Message::Observation(_)
            | Message::AgentPrincipals { .. }
            | Message::Confirm(_) => {
                return Caller::Unattributed;
            }
        };

        let stream_caller = |stream: &StreamId| {
            self.streams.get(stream).cloned().unwrap_or(Caller::Framework(*stream))
        };
        let principal_caller = |principal: &Option<String>| {
            principal.as_deref().map(|principal| Caller::Principal(Principal::new(principal)))
        };
        match input {
            Input::Subscribe { stream, principal, .. } => {
                principal_caller(principal).unwrap_or(Caller::Framework(*stream))
            }
            Input::Call { stream: Some(stream), .. } | Input::StreamClosed { stream } => {
                stream_caller(stream)
            }
            Input::KillTask { principal, .. }
            | Input::ResizeTask { principal, .. }
            | Input::Teardown { principal, .. }
            | Input::Operate { principal, .. } => {
                principal_caller(principal).unwrap_or(Caller::Unattributed)
            }
            _ => Caller::Unattributed,
        }
    }
}

/// Returns the number of bytes that a message counts towards its caller's limit,
/// `CALLER_BYTES_MAX`. Returns 0 for the kinds of message that must never be refused.
fn bytes_of(message: &Message) -> usize {
    match message {
        Message::Request { charge, .. }
        | Message::Stream { charge, .. }
        | Message::State(StateCall { charge, .. })
        | Message::Network(NetworkMessage { charge, .. })
        | Message::Lookup { charge, .. } => {
            CALL_BYTES + charge.as_ref().map_or(0, |charge| charge.uncounted())
        }
        Message::Input(_)
        | Message::Agent { .. }
        | Message::Link { .. }
        | Message::Observation(_)
        | Message::AgentPrincipals { .. }
        | Message::Confirm(_) => 0,
    }
}

/// Rejects a message whose caller has too many waiting calls. A request gets HTTP 503. A SUBSCRIBE
/// is just dropped, which closes its event stream, so the framework retries.
fn refuse(message: Message) {
    if let Message::Request { answer, .. } = message {
        let reason = "too many calls of this principal are waiting; try again";
        answer.respond(Err(Refusal::unavailable(reason)));
    }
}

#[cfg(test)]
mod tests {
    use mezzo_http_server::{Budget, FREE_BYTES};
    use mezzo_master_core::{Answer, RequestId};
    use mezzo_proto::v1;
    use mezzo_types::FrameworkId;
    use tokio::sync::oneshot;

    use super::*;
    use crate::leader::handle::{Handle, LINK_QUEUE};
    use crate::leader::queue::queue;

    #[test]
    fn refuses_only_principal_with_too_many_waiting_calls() {
        let (_handle, mut inbox) = Handle::new();
        let charge = Arc::new(Budget::new(0).charge(FREE_BYTES).expect("a small request"));
        let mut is_refused = |principal: &str| {
            let request = RequestId(1);
            let principal = Some(principal.to_owned());
            let framework = FrameworkId::from(&v1::FrameworkId { value: "f".to_owned() });
            let input = Input::Teardown { request, principal, framework };
            let (answer, mut answered) = oneshot::channel::<Result<Answer, Refusal>>();
            inbox.enqueue(Message::Request {
                request,
                answer: Box::new(answer),
                input,
                charge: Some(Arc::clone(&charge)),
            });
            answered.try_recv().is_ok()
        };

        let mut queued = 0;
        for _ in 0..5000 {
            if !is_refused("greedy") {
                queued += 1;
            }
        }
        assert_eq!(queued, CALLER_BYTES_MAX.div_ceil(CALL_BYTES + FREE_BYTES));
        assert!(!is_refused("modest"));

        while inbox.try_recv().is_some() {}
        assert_eq!(inbox.waiting_bytes.holders(), 0);
    }

    #[test]
    fn launch_yields_to_agents_for_a_limited_time() {
        let (_handle, mut inbox) = Handle::new();
        let agents = inbox.agents_sender.upgrade().expect("the handle exists");
        for number in 0..12 {
            agents.try_send(Message::Input(Input::LinkClosed { link: LinkId(number) })).unwrap();

            let request = RequestId(number);
            let mut call = Box::<v1::scheduler::Call>::default();
            call.set_type(v1::scheduler::call::Type::Accept);
            let input = Input::Call { request, stream: None, call, task_infos: Vec::new() };
            let answer = Box::new(oneshot::channel::<Result<Answer, Refusal>>().0);
            inbox.enqueue(Message::Request { request, answer, input, charge: None });
        }

        let mut order = String::new();
        while let Some(message) = inbox.try_recv() {
            order.push(if Kind::of(&message) == Kind::Launch { 'L' } else { 'a' });
            inbox.charge(Duration::from_micros(100));
        }
        assert_eq!(order, "aLaaaaLaaaaLaaaLLLLLLLLL");
    }

    /// Simulates an attack: a principal causes messages to an agent faster than the agent reads
    /// them.
    #[tokio::test]
    async fn pauses_only_principal_whose_messages_to_an_agent_pile_up() {
        let (_handle, mut inbox) = Handle::new();
        let call = |principal: &str| {
            let request = RequestId(1);
            let principal = Some(principal.to_owned());
            Message::Input(Input::Teardown { request, principal, framework: "f".into() })
        };
        for _ in 0..100 {
            inbox.enqueue(call("greedy"));
        }

        let (messages, mut agent) = queue(LINK_QUEUE);
        // Each call queues as many bytes for the agent as an ACCEPT with launches of the maximum
        // size.
        let bytes = 48 << 20;
        while inbox.try_recv().is_some() {
            let unsent = inbox.count_unsent(LinkId(1), bytes);
            messages.send_counted(Box::new(()), bytes, unsent).expect("the queue has room");
        }
        assert_eq!(messages.waiting().messages, 2);

        inbox.enqueue(call("modest"));
        assert!(inbox.try_recv().is_some());
        assert!(inbox.try_recv().is_none());

        let mut resumed = std::pin::pin!(inbox.recv());
        assert!(futures::poll!(&mut resumed).is_pending());
        agent.recv().await;
        assert!(matches!(futures::poll!(resumed), std::task::Poll::Ready(Some(_))));
    }
}
