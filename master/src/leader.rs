//! The leader loop: takes the next input, passes it to the core, and carries out the resulting
//! effects.
//!
//! The inputs that are processed together form a *round*. All `Persist` effects of one round go
//! into one entry of the replicated log. Messages that depend on these effects wait in the
//! [`Outbox`] until the entry is committed. The loop itself never waits for the disk or for a peer.

pub(crate) mod audit;
pub(crate) mod call_queue;
pub(crate) mod confirmations;
pub(crate) mod detection;
pub(crate) mod fair_queue;
pub(crate) mod framework_state;
pub(crate) mod handle;
pub(crate) mod inbox;
pub(crate) mod leadership;
pub(crate) mod link_backlog;
pub(crate) mod log_entries;
pub(crate) mod network;
pub(crate) mod outbox;
pub(crate) mod policy;
pub(crate) mod queue;
pub(crate) mod rate_limits;
pub(crate) mod settings;
pub(crate) mod spans;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use mezzo_access::CurrentAcls;
use mezzo_clock::{Clock, Timer};
use mezzo_master_core::{
    Answer, Effect, Input, LinkId, Master, Refusal, RequestId, Statistics, StreamId,
};
use mezzo_proto::internal::v1::{MasterToAgent, master_to_agent};
use mezzo_proto::storage::v1::Command;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_telemetry::Heartbeat;
use mezzo_types::Position;
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::leader::audit::Audit;
use crate::leader::confirmations::Confirmations;
use crate::leader::detection::Detection;
use crate::leader::framework_state::FrameworkState;
use crate::leader::handle::{EXECUTOR_MESSAGE_QUEUE, Message, Responder};
use crate::leader::inbox::Inbox;
use crate::leader::link_backlog::Unsent;
use crate::leader::log_entries::{Entries, TooLarge};
use crate::leader::outbox::{Destination, Outbox};
use crate::leader::spans::Spans;
use crate::metrics::Meters;
use crate::registry::replica::LogNotification;
use crate::registry::standby::Takeover;
use crate::view::View;

mod slow_frameworks;

/// Maximum number of inputs that the loop processes before it commits their changes together (one
/// round). The limit keeps a flood of inputs from starving the loop's other work.
const ROUND_INPUTS: usize = 512;
/// Maximum time that the loop spends on inputs before it commits their changes together (one
/// round). Without the limit, a mass re-registration of agents would delay every other request in
/// the same round.
const ROUND_TIME: Duration = Duration::from_millis(4);

/// Maximum number of uncommitted log entries. Further commands are batched into the next entry, so
/// a slow disk gets few large writes.
const IN_FLIGHT_MAX: usize = 64;

/// Maximum total size of uncommitted entries. The log and the store buffer them until they are on
/// disk, and fail if that takes too much memory.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Maximum number of entries in `Leader::unlogged`, which tracks commands that were too large for
/// the log. Beyond it, the oldest entry is forgotten.
const UNLOGGED_MAX: usize = 4096;

/// Time for which the removal of a task from the registry is delayed, so that it can share a log
/// entry with other commands and needs no disk sync of its own. Only the acknowledgement to the
/// agent waits for the removal, and the agent resends an unacknowledged update only after ten
/// seconds.
const REMOVALS_WAIT: Duration = Duration::from_millis(200);

/// Number of delayed task removals at which they are appended to the log at once, without waiting
/// for `REMOVALS_WAIT`. This many easily fit into one log entry.
const REMOVALS_MAX: usize = 4096;

/// An outgoing message of the core.
#[derive(Debug)]
enum Outgoing {
    Event(Box<Event>),
    CloseStream,
    Agent(Box<MasterToAgent>, Option<Unsent>),
    CloseLink,
    Answer(Result<Answer, Refusal>),
}

impl Outgoing {
    /// Returns whether this is the first message on a connection: SUBSCRIBED for a framework, or
    /// `Registered` for an agent.
    fn is_greeting(&self) -> bool {
        match self {
            Self::Event(event) => event.r#type == Some(event::Type::Subscribed as i32),
            Self::Agent(message, _) => {
                matches!(message.message, Some(master_to_agent::Message::Registered(_)))
            }
            _ => false,
        }
    }

    fn is_heartbeat(&self) -> bool {
        match self {
            Self::Event(event) => event.r#type == Some(event::Type::Heartbeat as i32),
            Self::Agent(message, _) => {
                matches!(message.message, Some(master_to_agent::Message::Ping(_)))
            }
            _ => false,
        }
    }
}

/// Interface from the leader loop to the replicated log.
pub(crate) trait Log {
    /// Appends an entry to the log. The loop receives a `LogNotification::Committed` when the entry
    /// is committed.
    fn append(&self, payload: Vec<u8>) -> anyhow::Result<()>;

    /// Asks a quorum to confirm that this master still leads. The loop receives the confirmation as
    /// a `LogNotification::Confirmed` with `token`. Returns false if this master is the only voter
    /// and needs no confirmation.
    fn confirm(&self, token: u64) -> anyhow::Result<bool>;

    /// Returns the refusal for requests if the disk is too full to accept new state.
    fn shortage(&self) -> Option<Refusal>;
}

/// An entry that was appended and is not committed yet.
#[derive(Debug)]
struct InFlight {
    /// The core numbers its commands with consecutive positions. This entry and the earlier entries
    /// contain all commands up to this position. Once the entry is committed, the messages that
    /// wait for this position or an earlier position are sent.
    last_position: Position,
    bytes: usize,
    since: Instant,
}

/// The leader loop and the state that it owns.
pub(crate) struct Leader<L> {
    core: Master,
    frameworks: FrameworkState,
    network_feeds: network::Feeds,
    detection: Detection,
    clock: Clock,
    log: L,
    view: View,
    statistics: watch::Sender<Statistics>,
    inbox: Inbox,
    /// Effects that were taken from the core in this round and are not carried out yet.
    effects: VecDeque<(Effect, Option<Unsent>)>,
    streams: HashMap<StreamId, queue::Sender<Event>>,
    /// Bytes of events that were queued since the total size of all event queues was last checked.
    unmeasured_bytes: usize,
    links: HashMap<LinkId, queue::Sender<MasterToAgent>>,
    requests: HashMap<RequestId, Box<dyn Responder>>,
    outbox: Outbox<Outgoing>,
    /// Framework streams and agent links whose first message (SUBSCRIBED or `Registered`) has been
    /// sent.
    first_message_sent: HashSet<Destination>,
    /// Uncommitted entries, oldest first.
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    /// Commands that are not appended to the log yet.
    unappended: Entries,
    persisted: Position,
    /// Positions of commands that were too large for the log. Messages that depend on them are not
    /// sent.
    unlogged: BTreeSet<Position>,
    /// Time at which the commands in `unappended` must be appended to the log; `None` if no command
    /// is waiting.
    append_due: Option<Instant>,
    /// True if the core was told that the disk is full.
    disk_full: bool,
    confirmations: Confirmations,
    audit: Audit,
    spans: Spans,
    acls: CurrentAcls,
    meters: Meters,
}

impl<L: Log> Leader<L> {
    /// Creates the leader loop, and copies the state that was recovered from the registry to
    /// `view`, which serves reads. Call this before serving the API, or reads would show no
    /// weights, quotas or maintenance schedule.
    ///
    /// # Errors
    /// See [`Leader::run`].
    pub(crate) fn begin(
        Takeover { core, frameworks, network_feeds, roster }: Takeover,
        clock: Clock,
        log: L,
        view: View,
        statistics: watch::Sender<Statistics>,
        inbox: Inbox,
        meters: Meters,
    ) -> anyhow::Result<Self> {
        let mut leader = Self {
            detection: Detection::new(clock.now(), roster),
            core,
            frameworks,
            network_feeds,
            clock,
            log,
            view,
            statistics,
            inbox,
            effects: VecDeque::new(),
            streams: HashMap::new(),
            unmeasured_bytes: 0,
            links: HashMap::new(),
            requests: HashMap::new(),
            outbox: Outbox::default(),
            first_message_sent: HashSet::new(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            unappended: Entries::default(),
            persisted: Position(0),
            unlogged: BTreeSet::new(),
            append_due: None,
            disk_full: false,
            confirmations: Confirmations::default(),
            audit: Audit::default(),
            spans: Spans::default(),
            acls: CurrentAcls::default(),
            meters,
        };
        leader.apply_effects()?;
        Ok(leader)
    }

    /// Sets the ACLs for frameworks and operators. Without ACLs everything is allowed.
    pub(crate) fn with_acls(mut self, acls: CurrentAcls) -> Self {
        self.core.handle(self.clock.now(), Input::Acls(acls.snapshot()));
        self.acls = acls;
        self
    }

    /// Runs until the last handle is dropped, `stop` is set, or the leadership is lost, which
    /// closes `notifications`.
    ///
    /// # Errors
    /// The log rejected an entry, or the core halted. The master must stop leading.
    pub(crate) async fn run(
        mut self,
        notifications: mpsc::Receiver<LogNotification>,
        heartbeat: Heartbeat,
        stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let outcome = self.event_loop(notifications, heartbeat, stop).await;
        // Drop the core in the background: that is slow for a large cluster, and connections should
        // close at once.
        let Self { core, frameworks, .. } = self;
        tokio::task::spawn_blocking(|| drop((frameworks, core)));
        outcome
    }

    async fn event_loop(
        &mut self,
        mut notifications: mpsc::Receiver<LogNotification>,
        mut heartbeat: Heartbeat,
        mut stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let mut detector_timer = Timer::default();
        let mut core_timer = Timer::default();
        let mut append_timer = Timer::default();

        loop {
            let detector_due = self.detection.due_ns().map(|due| self.clock.instant(due));
            let core_due = self.core.poll_timeout().map(|due| self.clock.instant(due));

            // The arms are polled in order of priority:
            // 1. The watchdog's heartbeat and the detector's timer, which are rarely due and so
            //    cannot starve the other arms.
            // 2. Notifications from the log, because a commit lets waiting messages be sent.
            // 3. Inputs.
            // 4. Timers, which may be late without harm.
            // All arms are cancel-safe.
            tokio::select! {
                biased;
                () = heartbeat.due() => {}
                () = detector_timer.until(detector_due) => self.queue_detector_timeout(),
                notification = notifications.recv() => {
                    let Some(notification) = notification else { return Ok(()) };
                    self.handle_notification(notification);
                    while let Ok(notification) = notifications.try_recv() {
                        self.handle_notification(notification);
                    }
                }
                // Backpressure: take no input while the log is behind.
                message = self.inbox.recv(), if self.unappended.has_room() => {
                    let Some(message) = message else { return Ok(()) };
                    let mut begun = Instant::now();
                    let end = begun + ROUND_TIME;
                    self.handle_message(message);
                    for _ in 1..ROUND_INPUTS {
                        let now = Instant::now();
                        self.inbox.charge(now - begun);
                        begun = now;
                        if now >= end {
                            break;
                        }
                        let Some(message) = self.inbox.try_recv() else { break };
                        self.handle_message(message);
                    }
                }
                () = core_timer.until(core_due) => {
                    let now = self.clock.now();
                    self.core.handle_timeout(now);
                }
                () = append_timer.until(self.append_due), if self.may_append() => self.append()?,
                changed = stop.changed() => {
                    if changed.is_err() || *stop.borrow() {
                        return Ok(());
                    }
                }
            }

            self.apply_effects()?;
            self.meters.dispatches.set(notifications.len() as f64);
            self.meters.queued.set(self.unappended.len() as f64);
        }
    }

    fn handle_message(&mut self, message: Message) {
        let input = match message {
            Message::Input(input) => {
                match &input {
                    Input::StreamClosed { stream } => {
                        self.streams.remove(stream);
                        self.spans.close_stream(*stream);
                        self.frameworks.stream_closed(*stream);
                        self.first_message_sent.remove(&Destination::Stream(*stream));
                    }
                    Input::LinkClosed { link } => {
                        self.links.remove(link);
                        self.spans.close_link(*link);
                        self.first_message_sent.remove(&Destination::Link(*link));
                    }
                    _ => {}
                }
                input
            }
            Message::Agent { input, memory } => {
                drop(memory);
                input
            }
            Message::Stream { stream, events, first, .. } => {
                self.streams.insert(stream, events);
                self.spans.open_stream(stream);
                if !self.pass_fence(&first) {
                    return;
                }
                first
            }
            Message::Link { link, messages, span } => {
                self.spans.open_link(link, span);
                self.links.insert(link, messages);
                return;
            }
            Message::Request { request, answer, input, .. } => {
                self.requests.insert(request, answer);
                input
            }
            Message::Observation(observation) => {
                self.handle_observation(observation);
                return;
            }
            Message::Confirm(answer) => {
                self.confirmations.add_reader(answer);
                return;
            }
            Message::State(call) => {
                self.call_state(call);
                return;
            }
            Message::Network(message) => {
                self.call_network(*message.call);
                return;
            }
            Message::AgentPrincipals { agents, answer } => {
                let identities = agents.iter().map(|id| self.core.agent_identity(id));
                let principals = identities.map(|agent| agent?.principal.map(str::to_owned));
                answer.send(principals.collect()).ok();
                return;
            }
            Message::Lookup { request, answer, .. } => {
                // The agent may have given up.
                answer.send(self.look_up(request)).ok();
                return;
            }
        };

        mezzo_fault_points::hit!("master.input.taken");
        if let Some(acls) = self.acls.take_changed() {
            self.core.handle(self.clock.now(), Input::Acls(acls));
            self.view.disconnect_listeners();
        }
        self.check_disk_space(&input);

        self.audit.input(&input);
        self.core.handle(self.clock.now(), input);
        self.collect_effects();
        mezzo_fault_points::hit!("master.input.handled");
    }

    /// Takes the effects of the last input from the core, and counts the messages to agents against
    /// the sender of that input. Messages to executors do not count, because they are dropped
    /// instead.
    fn collect_effects(&mut self) {
        while let Some(effect) = self.poll_core() {
            let unsent = match &effect {
                Effect::Agent { link, message, .. } if !is_for_executor(message) => {
                    self.inbox.count_unsent(*link, queued_bytes(message))
                }
                _ => None,
            };
            self.effects.push_back((effect, unsent));
        }
    }

    fn next_effect(&mut self) -> Option<(Effect, Option<Unsent>)> {
        if let Some(effect) = self.effects.pop_front() {
            return Some(effect);
        }
        // The network follows last, so that it does its work once for all inputs of the round.
        let effect = self.poll_core().or_else(|| {
            self.refresh_network();
            self.poll_core()
        });
        Some((effect?, None))
    }

    /// Tells the core whether the disk is full, before an input that may add persistent state.
    fn check_disk_space(&mut self, input: &Input) {
        if !input.depends_on_disk_space() {
            return;
        }
        let shortage = self.log.shortage();
        if shortage.is_some() || self.disk_full {
            self.disk_full = shortage.is_some();
            self.core.handle(self.clock.now(), Input::DiskSpace { shortage });
        }
    }

    fn handle_notification(&mut self, notification: LogNotification) {
        match notification {
            LogNotification::Committed => self.entry_committed(),
            LogNotification::Confirmed { token } => self.confirmations.confirmed(token),
        }
    }

    fn entry_committed(&mut self) {
        let Some(entry) = self.in_flight.pop_front() else { return };
        self.in_flight_bytes -= entry.bytes;
        self.meters.store.observe(entry.since.elapsed());
        mezzo_fault_points::hit!("master.outbox.released");
        self.confirmations.committed(entry.last_position);
        self.network_feeds.commit(entry.last_position);
        for (to, outgoing) in self.outbox.committed(entry.last_position) {
            self.deliver(to, outgoing);
        }
    }

    /// Carries out all pending effects of the core, including any further effects that they
    /// trigger.
    fn apply_effects(&mut self) -> anyhow::Result<()> {
        let mut urgent = false;
        while let Some((effect, unsent)) = self.next_effect() {
            self.spans.record_id(&effect);
            self.audit.effect(&effect, &self.spans);
            match effect {
                Effect::Persist(command) => {
                    self.persisted = self.persisted.next();
                    if !is_removal(&command) {
                        urgent = true;
                        self.confirmations.set_view_position(self.persisted);
                    }
                    if let Err(too_large) = self.unappended.push(self.persisted, *command) {
                        self.note_unlogged(&too_large);
                    }
                }
                Effect::Event { stream, event, after } => {
                    self.send(Destination::Stream(stream), after, Outgoing::Event(event));
                }
                Effect::CloseStream { stream, after } => {
                    self.send(Destination::Stream(stream), after, Outgoing::CloseStream);
                }
                Effect::Agent { link, message, after } => {
                    let to = Destination::for_agent_message(link, &message, after);
                    self.send(to, after, Outgoing::Agent(message, unsent));
                }
                Effect::CloseLink { link, after } => {
                    self.send(Destination::Link(link), after, Outgoing::CloseLink);
                }
                Effect::Reply { request, result, after } => {
                    self.send(Destination::Request(request), after, Outgoing::Answer(result));
                }
                Effect::View(change) => self.view.apply(*change),
                Effect::Audit(decision) => audit::log_decision(*decision, &self.spans),
                Effect::LogUnreachable { agent, hostname } => {
                    tracing::warn!(%agent, ?hostname, "marking an agent unreachable");
                }
                Effect::LogReplaced { agent, successor } => {
                    tracing::warn!(%agent, %successor, "removing the old agent of a rebooted host");
                }
                Effect::Halt(reason) => anyhow::bail!(reason),
            }
        }

        self.network_feeds.end_round(self.confirmations.view_position());
        self.audit.forget_closed();

        // Removals of tasks wait for other commands, so that they share a disk sync.
        if urgent || self.unappended.len() >= REMOVALS_MAX {
            self.append_due = Some(Instant::now());
        } else if !self.unappended.is_empty() && self.append_due.is_none() {
            self.append_due = Some(Instant::now() + REMOVALS_WAIT);
        }
        if self.append_due.is_some_and(|due| due <= Instant::now()) {
            self.append()?;
        }

        if let Some(token) = self.confirmations.next_round()
            && !self.log.confirm(token)?
        {
            self.confirmations.confirmed(token);
        }

        self.statistics.send_replace(self.core.statistics());
        Ok(())
    }

    /// Returns whether another entry may be appended to the log, given the limits on the number and
    /// size of uncommitted entries.
    fn may_append(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
    }

    /// Appends the waiting commands to the log, until the number or size of uncommitted entries
    /// reaches its limit.
    fn append(&mut self) -> anyhow::Result<()> {
        while self.may_append() {
            let Some((entry, last_position, bytes)) = self.unappended.next() else {
                self.append_due = None;
                break;
            };

            self.in_flight.push_back(InFlight { last_position, bytes, since: Instant::now() });
            self.in_flight_bytes += bytes;
            mezzo_fault_points::hit!("master.log.appending");
            self.log.append(entry.encode_to_vec())?;
            mezzo_fault_points::hit!("master.log.appended");
        }
        Ok(())
    }

    /// Records that the latest command is too large for the log. This indicates a missing size
    /// check in the core. The request that caused the command fails, but this master stays the
    /// leader.
    fn note_unlogged(&mut self, too_large: &TooLarge) {
        tracing::error!(
            position = self.persisted.0,
            "could not write a state change to the replicated log: {too_large}"
        );
        self.unlogged.insert(self.persisted);
        if self.unlogged.len() > UNLOGGED_MAX {
            self.unlogged.pop_first();
        }
    }

    /// Handles an outgoing message that depends on a command which was too large for the log. If
    /// the message answers a request, sends an error instead. If it is for a framework's stream or
    /// an agent's link, closes that connection, so that the peer reconnects and continues from the
    /// state in the log.
    fn refuse_unlogged(&mut self, to: Destination, outgoing: Outgoing) {
        const REASON: &str = "the request is too large to be written to the replicated log; \
                              split it into smaller requests";
        match (to, outgoing) {
            (Destination::Request(_), _) => {
                self.deliver(to, Outgoing::Answer(Err(Refusal::too_large(REASON))));
            }
            (Destination::Stream(stream), Outgoing::Event(_)) => {
                self.end_stream(stream, REASON.to_owned());
            }
            (Destination::Link(link) | Destination::Removals(link), Outgoing::Agent(..)) => {
                self.end_link(link);
            }
            (_, close) => self.deliver(to, close),
        }
    }

    fn send(&mut self, to: Destination, after: Position, outgoing: Outgoing) {
        if !self.unlogged.is_empty() && self.unlogged.contains(&after) {
            self.refuse_unlogged(to, outgoing);
            return;
        }

        // Send heartbeats and pings at once, ahead of messages that wait for a commit. The
        // exception is a connection whose first message (SUBSCRIBED or `Registered`) has not been
        // sent yet, because that message must come first.
        if outgoing.is_heartbeat() && self.first_message_sent.contains(&to) {
            self.deliver(to, outgoing);
            return;
        }

        if let Some(outgoing) = self.outbox.push(to, after, outgoing) {
            self.deliver(to, outgoing);
        }
    }

    fn is_open(&self, to: Destination) -> bool {
        match to {
            Destination::Stream(stream) => self.streams.contains_key(&stream),
            Destination::Link(link) | Destination::Removals(link) => self.links.contains_key(&link),
            Destination::Request(_) => false,
        }
    }

    fn deliver(&mut self, to: Destination, outgoing: Outgoing) {
        if outgoing.is_greeting() && self.is_open(to) {
            self.first_message_sent.insert(to);
        }

        match (to, outgoing) {
            (Destination::Stream(stream), Outgoing::Event(event)) => {
                mezzo_fault_points::hit!("master.event.sending");
                self.deliver_event(stream, event);
            }
            (Destination::Stream(stream), _) => {
                // Dropping the sender closes the stream once the framework has read the queued
                // events.
                self.streams.remove(&stream);
            }
            (
                Destination::Link(link) | Destination::Removals(link),
                Outgoing::Agent(message, unsent),
            ) => {
                mezzo_fault_points::hit!("master.agent.sending");
                let Some(messages) = self.links.get(&link) else { return };
                // Drop messages for executors when the queue is long. Otherwise a framework could
                // overflow the queue, which would close the link and lose the queued launches.
                if is_for_executor(&message) && messages.has_reached(EXECUTOR_MESSAGE_QUEUE) {
                    let _span = self.spans.enter_link(link);
                    tracing::debug!(
                        "dropped a message for an executor: the agent's message queue is too long"
                    );
                    return;
                }

                let bytes = queued_bytes(&message);
                if let Err(full) = messages.send_counted(message, bytes, unsent) {
                    let _span = self.spans.enter_link(link);
                    tracing::warn!(
                        waiting = full.messages,
                        bytes = full.bytes,
                        "the agent's message queue is full, because the agent reads too slowly or \
                         is gone; closing its connection"
                    );
                    self.end_link(link);
                }
            }
            (Destination::Link(link) | Destination::Removals(link), _) => {
                self.links.remove(&link);
            }
            (Destination::Request(request), Outgoing::Answer(result)) => {
                mezzo_fault_points::hit!("master.answer.sending");
                if let Some(answer) = self.requests.remove(&request) {
                    answer.respond(result);
                }
            }
            (Destination::Request(request), _) => {
                self.requests.remove(&request);
            }
        }
    }

    /// Closes an agent's link immediately and discards its queued messages.
    fn end_link(&mut self, link: LinkId) {
        if let Some(messages) = self.links.remove(&link) {
            messages.end_with(None);
        }
        // Notify the core now, because the connection may be slow to close.
        self.core.handle(self.clock.now(), Input::LinkClosed { link });
    }

    /// Closes a framework's stream immediately and replaces its queued events with an ERROR event.
    fn end_stream(&mut self, stream: StreamId, message: String) {
        let error = Event {
            r#type: Some(event::Type::Error as i32),
            error: Some(event::Error { message }),
            ..Event::default()
        };
        if let Some(events) = self.streams.remove(&stream) {
            events.end_with(Some(Box::new(error)));
        }
        // Notify the core now, because the connection may be slow to close.
        self.core.handle(self.clock.now(), Input::StreamClosed { stream });
    }
}

fn is_for_executor(message: &MasterToAgent) -> bool {
    matches!(message.message, Some(master_to_agent::Message::ExecutorMessage(_)))
}

/// Returns the size that a message counts as in an agent's queue.
fn queued_bytes(message: &MasterToAgent) -> usize {
    message.encoded_len() + size_of::<MasterToAgent>()
}

/// Returns whether the command removes tasks whose terminal updates were acknowledged.
fn is_removal(command: &Command) -> bool {
    matches!(command.command, Some(CommandKind::ForgetTasks(_)))
}

#[cfg(test)]
mod tests;
