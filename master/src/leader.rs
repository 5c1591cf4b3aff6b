//! The leader's loop: selects an input, hands it to the core, carries out the effects.
//!
//! All `Persist` effects of one round form one entry of the log; messages that depend on them wait
//! in the [`Outbox`]. The loop itself never waits for the disk or for a peer.

pub(crate) mod audit;
pub(crate) mod confirmations;
pub(crate) mod decisions;
pub(crate) mod handle;
pub(crate) mod inbox;
pub(crate) mod leadership;
pub(crate) mod log_entries;
pub(crate) mod outbox;
pub(crate) mod queue;
pub(crate) mod rate_limits;
pub(crate) mod turns;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use mezzo_access::Lists;
use mezzo_master_core::{
    Answer, Effect, Input, LinkId, Master, Refusal, RequestId, Statistics, StreamId,
};
use mezzo_proto::internal::v1::{MasterToAgent, agent_to_master, master_to_agent};
use mezzo_proto::storage::v1::Command;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_telemetry::Heartbeat;
use mezzo_types::Position;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::leader::audit::Audit;
use crate::leader::confirmations::Confirmations;
use crate::leader::handle::Message;
use crate::leader::inbox::Inbox;
use crate::leader::log_entries::{Entries, TooLarge};
use crate::leader::outbox::{Destination, Outbox};
use crate::metrics::Meters;
use crate::registry::replica::Notice;
use crate::view::View;

mod slow_frameworks;

/// Inputs taken in one round before the effects are carried out: what arrives together is committed
/// together, and no one starves.
const ROUND_INPUTS: usize = 512;
/// And how long they may take: when all agents come back at once each costs much, and whoever else asked for something in
/// the same round would wait for all of them.
const ROUND_TIME: Duration = Duration::from_millis(4);

/// Entries on their way through the log. Beyond that, commands gather for the next entry: a slow disk is
/// given few large entries, not many small ones.
const IN_FLIGHT_MAX: usize = 64;

/// Size of the entries on their way beyond which no further one follows. The log and the store hold them in memory until
/// the disk has them, and end if that becomes too much.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Commands that the log could not take and whose positions are remembered.
const UNLOGGED_MAX: usize = 4096;

/// How long removals from the ledger may wait for an entry that is due anyway, so that the end of a
/// task costs no sync of its own. Only the agent waits for them, to forget the task; it repeats an
/// update that is not acknowledged after ten seconds.
const REMOVALS_WAIT: Duration = Duration::from_millis(200);

/// Removals that may wait: well below what an entry may hold.
const REMOVALS_MAX: usize = 4096;

/// Something that left the core.
#[derive(Debug)]
enum Outgoing {
    Event(Box<Event>),
    CloseStream,
    Agent(Box<MasterToAgent>),
    CloseLink,
    Answer(Result<Answer, Refusal>),
}

impl Outgoing {
    /// The answer that a stream or link begins with.
    fn is_greeting(&self) -> bool {
        match self {
            Self::Event(event) => event.r#type == Some(event::Type::Subscribed as i32),
            Self::Agent(message) => {
                matches!(message.message, Some(master_to_agent::Message::Registered(_)))
            }
            _ => false,
        }
    }

    fn is_sign_of_life(&self) -> bool {
        match self {
            Self::Event(event) => event.r#type == Some(event::Type::Heartbeat as i32),
            Self::Agent(message) => {
                matches!(message.message, Some(master_to_agent::Message::Ping(_)))
            }
            _ => false,
        }
    }
}

/// What the loop needs of the replicated log.
pub(crate) trait Log {
    /// Appends an entry; it is reported back when committed.
    fn append(&self, payload: Vec<u8>) -> anyhow::Result<()>;

    /// Asks a majority whether this master leads still; reported back with `token` if it does. False: there is nobody
    /// to ask, for it leads alone.
    fn confirm(&self, token: u64) -> anyhow::Result<bool>;

    /// Why nothing new may be promised, if the disk has no room for it.
    fn shortage(&self) -> Option<String>;
}

/// An entry that was appended and is not committed yet.
#[derive(Debug)]
struct InFlight {
    /// The last position that it completes.
    completes: Position,
    bytes: usize,
    since: Instant,
}

/// The loop and everything only it touches.
pub(crate) struct Leader<L> {
    core: Master,
    clock: Clock,
    log: L,
    view: View,
    statistics: watch::Sender<Statistics>,
    inbox: Inbox,
    streams: HashMap<StreamId, queue::Sender<Event>>,
    /// Bytes of events that were sent since all queues were measured.
    unmeasured_bytes: usize,
    links: HashMap<LinkId, queue::Sender<MasterToAgent>>,
    requests: HashMap<RequestId, oneshot::Sender<Result<Answer, Refusal>>>,
    outbox: Outbox<Outgoing>,
    /// Streams and links that got their first answer.
    greeted: HashSet<Destination>,
    /// Entries on their way through the log, oldest first.
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    /// Commands that wait for their turn to become an entry.
    gathered: Entries,
    persisted: Position,
    /// Positions of commands that were too large for the log. Messages that depend on them are not sent.
    unlogged: BTreeSet<Position>,
    /// When the next entry is due. `None`: nothing asks for one.
    gathered_due: Option<Instant>,
    /// The core was told that the disk has no room.
    short: bool,
    confirmations: Confirmations,
    audit: Audit,
    lists: Lists,
    meters: Meters,
}

impl<L: Log> Leader<L> {
    /// Tells readers what the core knows of the past. Nobody may be served before: until then they would see a cluster in
    /// which no operator ever decided anything.
    ///
    /// # Errors
    /// As of [`Leader::run`].
    pub(crate) fn begin(
        core: Master,
        clock: Clock,
        log: L,
        view: View,
        statistics: watch::Sender<Statistics>,
        inbox: Inbox,
        meters: Meters,
    ) -> anyhow::Result<Self> {
        let mut leader = Self {
            core,
            clock,
            log,
            view,
            statistics,
            inbox,
            streams: HashMap::new(),
            unmeasured_bytes: 0,
            links: HashMap::new(),
            requests: HashMap::new(),
            outbox: Outbox::default(),
            greeted: HashSet::new(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            gathered: Entries::default(),
            persisted: Position(0),
            unlogged: BTreeSet::new(),
            gathered_due: None,
            short: false,
            confirmations: Confirmations::default(),
            audit: Audit::default(),
            lists: Lists::default(),
            meters,
        };
        leader.settle()?;
        Ok(leader)
    }

    /// Has frameworks and operators judged by `lists`; without, they may do everything.
    pub(crate) fn judging_by(mut self, lists: Lists) -> Self {
        self.core.handle(self.clock.now(), Input::Acls(lists.now()));
        self.lists = lists;
        self
    }

    /// Runs until the last handle is gone, `stop` is asked for, or the lead is lost, which ends `notices`.
    ///
    /// # Errors
    /// The log refused an entry: nothing may be promised any more.
    pub(crate) async fn run(
        mut self,
        notices: mpsc::Receiver<Notice>,
        heartbeat: Heartbeat,
        stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let outcome = self.take_turns(notices, heartbeat, stop).await;
        // Streams, links and requests end at once; to take a large core apart takes its time.
        let Self { core, .. } = self;
        tokio::task::spawn_blocking(|| drop(core));
        outcome
    }

    async fn take_turns(
        &mut self,
        mut notices: mpsc::Receiver<Notice>,
        mut heartbeat: Heartbeat,
        mut stop: watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        loop {
            let timeout = self.core.poll_timeout();
            let sleep = tokio::time::sleep_until(self.clock.instant(timeout.unwrap_or(u64::MAX)));
            let gathered_due = self.gathered_due;
            let gathering = async {
                match gathered_due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            // Biased: the sign of life first, for it is rare; commits next, as they set messages free; then inputs; timers last, since a
            // late timer is harmless. All arms are cancel-safe: `recv`, `changed` and `sleep_until`
            // lose nothing when another arm wins.
            tokio::select! {
                biased;
                () = heartbeat.due() => {}
                notice = notices.recv() => {
                    let Some(notice) = notice else { return Ok(()) };
                    self.notice(notice);
                    while let Ok(notice) = notices.try_recv() {
                        self.notice(notice);
                    }
                }
                // While the log is behind, callers wait: nothing grows without bound.
                message = self.inbox.recv(), if self.gathered.has_room() => {
                    let Some(message) = message else { return Ok(()) };
                    let mut begun = Instant::now();
                    let end = begun + ROUND_TIME;
                    self.take(message);
                    for _ in 1..ROUND_INPUTS {
                        let now = Instant::now();
                        self.inbox.charge(now - begun);
                        begun = now;
                        if now >= end {
                            break;
                        }
                        let Some(message) = self.inbox.try_recv() else { break };
                        self.take(message);
                    }
                }
                () = sleep, if timeout.is_some() => {
                    let now = self.clock.now();
                    self.core.handle_timeout(now);
                }
                () = gathering, if self.may_append() => self.append()?,
                changed = stop.changed() => {
                    if changed.is_err() || *stop.borrow() {
                        return Ok(());
                    }
                }
            }
            self.settle()?;
            self.meters.dispatches.set(notices.len() as f64);
            self.meters.queued.set(self.gathered.len() as f64);
        }
    }

    fn take(&mut self, message: Message) {
        let input = match message {
            Message::Input(input) => {
                match &input {
                    Input::StreamClosed { stream } => {
                        self.streams.remove(stream);
                        self.greeted.remove(&Destination::Stream(*stream));
                    }
                    Input::LinkClosed { link } => {
                        self.links.remove(link);
                        self.greeted.remove(&Destination::Link(*link));
                    }
                    _ => {}
                }
                input
            }
            Message::Stream { stream, events, first } => {
                self.streams.insert(stream, events);
                first
            }
            Message::Link { link, messages } => {
                self.links.insert(link, messages);
                return;
            }
            Message::Request { request, answer, input } => {
                self.requests.insert(request, answer);
                input
            }
            Message::Confirm(answer) => return self.confirmations.ask(answer),
        };
        mezzo_fault_points::hit!("master.input.taken");
        if let Some(acls) = self.lists.news() {
            self.core.handle(self.clock.now(), Input::Acls(acls));
            self.view.cut_off_listeners();
        }
        self.look_for_room(&input);
        self.audit.input(&input);
        self.core.handle(self.clock.now(), input);
        mezzo_fault_points::hit!("master.input.handled");
    }

    /// Tells the core whether it may promise anything new, when somebody is about to ask for that.
    fn look_for_room(&mut self, input: &Input) {
        let asks = match input {
            Input::Call { call, .. } => {
                call.accept.as_ref().is_some_and(|accept| !accept.operations.is_empty())
                    || call.update_framework.is_some()
            }
            Input::AgentMessage { message, .. } => {
                matches!(message.message, Some(agent_to_master::Message::Register(_)))
            }
            _ => false,
        };
        if !asks {
            return;
        }
        let shortage = self.log.shortage();
        if shortage.is_some() || self.short {
            self.short = shortage.is_some();
            self.core.handle(self.clock.now(), Input::Room { shortage });
        }
    }

    fn notice(&mut self, notice: Notice) {
        match notice {
            Notice::Committed => self.entry_committed(),
            Notice::Confirmed { token } => self.confirmations.confirmed(token),
        }
    }

    fn entry_committed(&mut self) {
        let Some(entry) = self.in_flight.pop_front() else { return };
        self.in_flight_bytes -= entry.bytes;
        self.meters.store.observe(entry.since.elapsed());
        mezzo_fault_points::hit!("master.outbox.released");
        self.confirmations.committed(entry.completes);
        for (to, outgoing) in self.outbox.committed(entry.completes) {
            self.deliver(to, outgoing);
        }
    }

    /// Carries out all effects of a round, and what carrying them out leads to.
    fn settle(&mut self) -> anyhow::Result<()> {
        let mut urgent = false;
        while let Some(effect) = self.core.poll_effect() {
            self.audit.effect(&effect);
            match effect {
                Effect::Persist(command) => {
                    self.persisted = self.persisted.next();
                    if !is_removal(&command) {
                        urgent = true;
                        self.confirmations.promised(self.persisted);
                    }
                    if let Err(too_large) = self.gathered.push(self.persisted, *command) {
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
                    let to = Destination::of(link, &message, after);
                    self.send(to, after, Outgoing::Agent(message));
                }
                Effect::CloseLink { link, after } => {
                    self.send(Destination::Link(link), after, Outgoing::CloseLink);
                }
                Effect::Reply { request, result, after } => {
                    self.send(Destination::Request(request), after, Outgoing::Answer(result));
                }
                Effect::View(change) => self.view.apply(*change),
                Effect::Audit(decision) => audit::note(*decision),
                Effect::Halt(reason) => anyhow::bail!(reason),
            }
        }
        if urgent || self.gathered.len() >= REMOVALS_MAX {
            self.gathered_due = Some(Instant::now());
        } else if !self.gathered.is_empty() && self.gathered_due.is_none() {
            self.gathered_due = Some(Instant::now() + REMOVALS_WAIT);
        }
        if self.gathered_due.is_some_and(|due| due <= Instant::now()) {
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

    /// Returns whether a further entry may follow those that are on their way.
    fn may_append(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
    }

    /// Makes entries of what was gathered; later, if enough entries are on their way.
    fn append(&mut self) -> anyhow::Result<()> {
        while self.may_append() {
            let Some((entry, completes, bytes)) = self.gathered.next() else {
                self.gathered_due = None;
                break;
            };
            self.in_flight.push_back(InFlight { completes, bytes, since: Instant::now() });
            self.in_flight_bytes += bytes;
            mezzo_fault_points::hit!("master.log.appending");
            self.log.append(entry.encode_to_vec())?;
            mezzo_fault_points::hit!("master.log.appended");
        }
        Ok(())
    }

    /// The command of the last position is too large for the log. Requests are measured before they are carried out, so
    /// this is a gap in the limits of the core; it may cost one caller its answer, and never the lead.
    fn note_unlogged(&mut self, too_large: &TooLarge) {
        tracing::error!(
            position = self.persisted.0,
            "could not write a command to the log: {too_large}"
        );
        self.unlogged.insert(self.persisted);
        if self.unlogged.len() > UNLOGGED_MAX {
            self.unlogged.pop_first();
        }
    }

    /// Tells the recipient of a message that the message depends on a command which is not in the log. A stream or link
    /// ends: framework or agent come back, and begin with what the log has.
    fn refuse_unlogged(&mut self, to: Destination, outgoing: Outgoing) {
        const REASON: &str =
            "the request is too large to be written to the replicated log: send less at a time";
        match (to, outgoing) {
            (Destination::Request(_), _) => {
                self.deliver(to, Outgoing::Answer(Err(Refusal::TooLarge(REASON.to_owned()))));
            }
            (Destination::Stream(stream), Outgoing::Event(_)) => {
                self.end_stream(stream, REASON.to_owned());
            }
            (Destination::Link(link) | Destination::Removals(link), Outgoing::Agent(_)) => {
                self.end_link(link);
            }
            (_, close) => self.deliver(to, close),
        }
    }

    fn send(&mut self, to: Destination, after: Position, outgoing: Outgoing) {
        if !self.unlogged.is_empty() && self.unlogged.contains(&after) {
            return self.refuse_unlogged(to, outgoing);
        }
        // Signs of life depend on nothing, so they do not wait for the disk behind what does; but
        // nothing may come before the first answer on a stream or link.
        if self.greeted.contains(&to) && outgoing.is_sign_of_life() {
            return self.deliver(to, outgoing);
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
            self.greeted.insert(to);
        }
        match (to, outgoing) {
            (Destination::Stream(stream), Outgoing::Event(event)) => {
                mezzo_fault_points::hit!("master.event.sending");
                self.deliver_event(stream, event);
            }
            (Destination::Stream(stream), _) => {
                // Dropping our end closes the stream after what is queued has been read.
                self.streams.remove(&stream);
            }
            (Destination::Link(link) | Destination::Removals(link), Outgoing::Agent(message)) => {
                mezzo_fault_points::hit!("master.agent.sending");
                let Some(messages) = self.links.get(&link) else { return };
                // Frameworks could fill the queue with messages for executors. The link would end, and the agent would
                // drop the tasks that were on their way to it.
                let of_executor =
                    matches!(message.message, Some(master_to_agent::Message::ExecutorMessage(_)));
                if of_executor && messages.is_half_full() {
                    tracing::debug!(link = link.0, "dropped a message for an executor");
                    return;
                }
                let bytes = message.encoded_len() + size_of::<MasterToAgent>();
                if let Err(full) = messages.send(message, bytes) {
                    tracing::warn!(
                        link = link.0,
                        waiting = full.messages,
                        bytes = full.bytes,
                        "the agent is too slow or gone: closing its link"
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
                    // The caller may have hung up; the call was carried out all the same.
                    answer.send(result).ok();
                }
            }
            (Destination::Request(request), _) => {
                self.requests.remove(&request);
            }
        }
    }

    /// Ends an agent's link at once, with all that waits for it.
    fn end_link(&mut self, link: LinkId) {
        if let Some(messages) = self.links.remove(&link) {
            messages.end_with(None);
        }
        // The connection may take its time to end.
        self.core.handle(self.clock.now(), Input::LinkClosed { link });
    }

    /// Ends a framework's stream at once, with an ERROR event instead of all that waits for it.
    fn end_stream(&mut self, stream: StreamId, message: String) {
        let error = Event {
            r#type: Some(event::Type::Error as i32),
            error: Some(event::Error { message }),
            ..Event::default()
        };
        if let Some(events) = self.streams.remove(&stream) {
            events.end_with(Some(Box::new(error)));
        }
        // The connection may take its time to end.
        self.core.handle(self.clock.now(), Input::StreamClosed { stream });
    }
}

/// Takes tasks out of the ledger whose ends were acknowledged.
fn is_removal(command: &Command) -> bool {
    matches!(command.command, Some(CommandKind::ForgetTasks(_)))
}

#[cfg(test)]
mod tests;
