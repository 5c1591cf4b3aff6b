//! Drives all agents on one connection from a single async task: opens their streams, forwards
//! messages and runs their timers. The work per message does not depend on the number of agents.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{FuturesUnordered, SelectAll};
use futures::{FutureExt, Stream, StreamExt};
use mezzo_agent_core::LinkId;
use mezzo_clock::Clock;
use mezzo_proto::internal::v1::{
    AgentToMaster, Heartbeat, MasterToAgent, agent_to_master, master_to_agent,
};
use mezzo_types::{Backoff, ContainerId, IdSource, Now, Pauses};
use tokio::sync::watch;
use tonic::Streaming;

use crate::fleet::FleetCounters;
use crate::machine::{DriverRequest, Machine};
use crate::outgoing::{CloseSignal, Sender, outgoing};
use crate::route::{Route, STABLE_LINK_DURATION};

/// Maximum number of streams being opened concurrently. Keeps the connection busy without flooding
/// a restarted master.
const DIALS_MAX: usize = 32;
/// Maximum number of messages handled before timers are checked again.
const MESSAGES_PER_ROUND: usize = 256;
/// Bounds of the reconnect backoff.
const PAUSES: Pauses = Pauses { first: Duration::from_millis(50), longest: Duration::from_secs(2) };

/// Index of an agent among the agents that share a connection.
type Index = u32;

/// Drives a group of simulated agents that share one gRPC connection to the master. Each agent has
/// its own stream.
pub(crate) struct ConnectionDriver {
    clock: Clock,
    counters: Arc<FleetCounters>,
    route: Route,
    agents: Vec<Agent>,
    incoming: SelectAll<IncomingStream>,
    dialling: FuturesUnordered<Dial>,
    /// Agents that are waiting to open their stream to the master.
    to_dial: VecDeque<Index>,
    timers: BTreeSet<(u64, Index, Alarm)>,
    /// False if the agents register like those of a version without heartbeats.
    answers_heartbeats: bool,
    /// Buffer for the actions that a simulated agent requests, such as sending a message. Reused to
    /// avoid allocations.
    requests: Vec<DriverRequest>,
}

/// One agent and its stream.
struct Agent {
    machine: Machine,
    link: Option<(LinkId, Sender)>,
    last_link_id: u64,
    backoff: Backoff,
    /// Monotonic time of this agent's pending `Alarm::Core` timer, if any. It may be earlier than
    /// the deadline that `Machine::timeout` returns, but never later.
    alarm: Option<u64>,
    /// Time of registration; `None` while unregistered.
    registered_at: Option<u64>,
    left: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    /// The deadline that the agent's state machine asked for (`Machine::timeout`) has passed.
    Core,
    Dial,
    /// A command's planned run time is over.
    EndCommand(ContainerId),
}

type Dial = Pin<Box<dyn Future<Output = DialOutcome> + Send>>;

struct DialOutcome {
    agent: Index,
    /// Generation number of the shared connection on which the stream was opened.
    generation: u64,
    link: LinkId,
    sender: Sender,
    close_signal: CloseSignal,
    stream: Result<Streaming<MasterToAgent>, tonic::Status>,
}

/// The stream of messages from the master to one agent.
struct IncomingStream {
    agent: Index,
    link: LinkId,
    close_signal: CloseSignal,
    /// `None` once the stream has ended.
    stream: Option<Streaming<MasterToAgent>>,
}

impl Stream for IncomingStream {
    /// An item without a message marks the end of the stream.
    type Item = (Index, LinkId, Option<MasterToAgent>);

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
        let message = match stream.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(message))) => Some(message),
            Poll::Ready(Some(Err(status))) => {
                tracing::debug!(reason = status.message(), "a stream to the master broke");
                None
            }
            Poll::Ready(None) => None,
            Poll::Pending if self.close_signal.poll(context).is_ready() => None,
            Poll::Pending => return Poll::Pending,
        };

        if message.is_none() {
            self.stream = None;
        }
        Poll::Ready(Some((self.agent, self.link, message)))
    }
}

impl ConnectionDriver {
    pub(crate) fn new(
        clock: Clock,
        counters: Arc<FleetCounters>,
        route: Route,
        machines: Vec<Machine>,
        mut jitter: IdSource,
        answers_heartbeats: bool,
    ) -> ConnectionDriver {
        let agents = machines.into_iter().map(|machine| Agent {
            machine,
            link: None,
            last_link_id: 0,
            backoff: Backoff::new(PAUSES, [jitter.next_u64(), jitter.next_u64()]),
            alarm: None,
            registered_at: None,
            left: false,
        });
        let agents = Vec::from_iter(agents);
        let to_dial = (0..).take(agents.len()).collect();

        ConnectionDriver {
            clock,
            counters,
            route,
            agents,
            incoming: SelectAll::new(),
            dialling: FuturesUnordered::new(),
            to_dial,
            timers: BTreeSet::new(),
            answers_heartbeats,
            requests: Vec::new(),
        }
    }

    /// Runs until `stop` is set or its sender is dropped.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut sleep = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        let mut armed_deadline = None;
        loop {
            self.dial();

            let due = self.timers.first().map(|(due, _, _)| *due);
            if let Some(deadline) = due
                && due != armed_deadline
            {
                sleep.as_mut().reset(self.clock.instant(deadline));
                armed_deadline = due;
            }

            // All arms are cancel-safe: streams, timers and the watch lose nothing.
            tokio::select! {
                Some((agent, link, message)) = self.incoming.next(),
                    if !self.incoming.is_empty() =>
                {
                    self.receive(agent, link, message);
                    for _ in 1..MESSAGES_PER_ROUND {
                        let Some(Some((agent, link, message))) = self.incoming.next().now_or_never()
                        else { break };
                        self.receive(agent, link, message);
                    }
                }
                () = self.route.wait_for_connection() => {}
                Some(outcome) = self.dialling.next(), if !self.dialling.is_empty() => {
                    self.on_dial_outcome(outcome);
                }
                () = sleep.as_mut(), if due.is_some() => {
                    armed_deadline = None;
                    self.fire_timers();
                }
                changed = stop.changed() => {
                    if changed.is_err() || *stop.borrow() {
                        return;
                    }
                }
            }
        }
    }

    /// Opens the streams of waiting agents, at most `DIALS_MAX` at a time.
    fn dial(&mut self) {
        let Some((generation, client)) = self.route.client() else { return };
        while self.dialling.len() < DIALS_MAX
            && let Some(agent) = self.to_dial.pop_front()
        {
            let state = self.agents.get_mut(agent as usize).filter(|state| !state.left);
            let Some(state) = state else { continue };

            state.last_link_id += 1;
            let link = LinkId(state.last_link_id);
            let (sender, messages, close_signal) = outgoing();
            let mut client = client.clone();
            self.dialling.push(Box::pin(async move {
                let stream = client.connect(messages).await.map(tonic::Response::into_inner);
                DialOutcome { agent, generation, link, sender, close_signal, stream }
            }));
        }
    }

    fn on_dial_outcome(&mut self, outcome: DialOutcome) {
        let DialOutcome { agent, generation, link, sender, close_signal, stream } = outcome;
        let now = self.clock.now();
        match stream {
            Ok(stream) => {
                self.route.on_stream_opened(generation);
                self.incoming.push(IncomingStream {
                    agent,
                    link,
                    close_signal,
                    stream: Some(stream),
                });

                let Some(state) = self.agents.get_mut(agent as usize) else { return };
                state.link = Some((link, sender));
                state.machine.link_up(now, link, &mut self.requests);
                self.apply_requests(now, agent);
            }
            Err(status) => {
                if self.route.on_stream_failed(generation, &status) {
                    self.to_dial.push_back(agent);
                } else {
                    self.dial_later(now, agent);
                }
            }
        }
    }

    fn dial_later(&mut self, now: Now, agent: Index) {
        let Some(state) = self.agents.get_mut(agent as usize) else { return };
        if state.left {
            return;
        }
        let delay = state.backoff.next_delay();
        self.timers.insert((now.plus(delay), agent, Alarm::Dial));
    }

    fn receive(&mut self, agent: Index, link: LinkId, message: Option<MasterToAgent>) {
        let now = self.clock.now();
        let Some(state) = self.agents.get_mut(agent as usize) else { return };
        match message {
            Some(MasterToAgent { message: Some(master_to_agent::Message::Heartbeat(_)) }) => {
                let message = Some(agent_to_master::Message::Heartbeat(Heartbeat::default()));
                self.requests.push(DriverRequest::Send(link, Box::new(AgentToMaster { message })));
            }
            Some(message) => state.machine.on_message(now, link, message, &mut self.requests),
            None => {
                state.link.take_if(|(current, _)| *current == link);
                let registered_for =
                    state.registered_at.map(|since| now.mono_ns.saturating_sub(since));
                state.machine.link_down(now, link, &mut self.requests);

                // If the agent was registered for at least `STABLE_LINK_DURATION`, reconnect
                // without backoff. The likely cause of the disconnection is a failover, and a new
                // leader is probably ready.
                if registered_for
                    .is_some_and(|nanos| u128::from(nanos) >= STABLE_LINK_DURATION.as_nanos())
                {
                    self.to_dial.push_back(agent);
                } else {
                    self.dial_later(now, agent);
                }
            }
        }
        self.apply_requests(now, agent);
    }

    /// Fires all timers that are due.
    fn fire_timers(&mut self) {
        let now = self.clock.now();
        while let Some((due, _, _)) = self.timers.first()
            && now.reached(*due)
        {
            let Some((_, agent, alarm)) = self.timers.pop_first() else { return };
            let Some(state) = self.agents.get_mut(agent as usize) else { continue };
            match alarm {
                Alarm::Dial => self.to_dial.push_back(agent),
                Alarm::EndCommand(container) => {
                    state.machine.end_command(now, &container, &mut self.requests);
                }
                Alarm::Core => {
                    state.alarm = None;
                    if state.machine.timeout().is_some_and(|due| now.reached(due)) {
                        state.machine.handle_timeout(now, &mut self.requests);
                    }
                }
            }
            self.apply_requests(now, agent);
        }
    }

    fn apply_requests(&mut self, now: Now, agent: Index) {
        let Some(state) = self.agents.get_mut(agent as usize) else { return };
        for request in self.requests.drain(..) {
            match request {
                DriverRequest::Send(link, mut message) => {
                    if let Some(agent_to_master::Message::Register(register)) = &mut message.message
                    {
                        register.answers_heartbeats = self.answers_heartbeats;
                    }

                    let Some((_, sender)) =
                        state.link.as_ref().filter(|(current, _)| *current == link)
                    else {
                        continue;
                    };
                    if sender.send(*message).is_err() {
                        state.link = None;
                    }
                }
                // Dropping the sender closes the agent's stream. `IncomingStream` then yields the
                // end of that stream, which makes the agent reconnect.
                DriverRequest::Close(link) => {
                    state.link.take_if(|(current, _)| *current == link);
                }
                DriverRequest::EndAt(due, container) => {
                    self.timers.insert((due, agent, Alarm::EndCommand(container)));
                }
                DriverRequest::Registered(registered) => {
                    if registered {
                        state.backoff.reset();
                    }
                    if registered != state.registered_at.is_some() {
                        state.registered_at = registered.then_some(now.mono_ns);
                        self.counters.record_registration(registered);
                    }
                }
                DriverRequest::Left(reason) => {
                    state.left = true;
                    state.link = None;
                    self.counters.record_left(reason.as_deref());
                }
            }
        }

        // Reschedule the agent's timer only if its deadline has moved earlier. If it has moved
        // later, the timer fires too early, which is harmless and cheaper than rescheduling after
        // every message.
        if let Some(due) = state.machine.timeout()
            && state.alarm.is_none_or(|alarm| due < alarm)
        {
            if let Some(alarm) = state.alarm.replace(due) {
                self.timers.remove(&(alarm, agent, Alarm::Core));
            }
            self.timers.insert((due, agent, Alarm::Core));
        }
    }
}
