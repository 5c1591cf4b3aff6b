//! The agent's event loop: feeds inputs to the core and carries out its effects.
//!
//! One task owns the core. Each round handles a bounded number of inputs, drains the core's
//! effects, writes all records as one batch, and carries out the effects that are not waiting for a
//! write. While the store is busy with a batch, the records of all later rounds are merged into the
//! next batch.

mod cpu_sampler;
mod effects;
mod ephemeral_ports;
pub(crate) mod executors;
mod full_disk;
mod outbox;
pub(crate) mod port_load;
mod volume_creator;
pub(crate) mod volume_queue;
pub(crate) mod waiting_memory;
mod writes;

use std::time::{Duration, Instant};

use mezzo_access::OwnAgentKey;
use mezzo_agent_container::ContainerEvent;
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_core::{Core, Effect, Input, LinkId, Statistics, ViewChange};
use mezzo_clock::Clock;
use mezzo_store::{Batch, WriteError};
use mezzo_telemetry::Heartbeat;
use mezzo_types::{AgentProblems, Position, Uuid16};
use tokio::sync::{mpsc, watch};
use tracing::Span;

use crate::checkpoint::CheckpointStore;
use crate::event_loop::cpu_sampler::CpuSampler;
use crate::event_loop::effects::{Action, is_pong};
use crate::event_loop::executors::{ExecutorMessage, Executors};
use crate::event_loop::full_disk::FullDisk;
use crate::event_loop::outbox::Outbox;
use crate::event_loop::port_load::PortLoad;
use crate::event_loop::volume_creator::{CreationError, VolumeCreator};
use crate::event_loop::volume_queue::VolumeQueue;
use crate::event_loop::writes::{SyncProgress, UnwrittenChanges};
use crate::link::{LinkEvent, LinkHandle};
use crate::log_shipping::LogShipper;
use crate::metrics::launch_times::LaunchTimes;
use crate::shutdown::server::{Request, ShutdownServer};
use crate::store_disk::StoreDisk;
use crate::view::View;

/// Capacity of the container event queue; senders wait when it is full.
pub(crate) const CONTAINER_EVENTS_MAX: usize = 1024;
/// Capacity of the queue of master messages; the connection waits when it is full.
pub(crate) const LINK_EVENTS_MAX: usize = 1024;
/// Maximum number of inputs per iteration of the event loop. The inputs of one iteration share one
/// checkpoint write, so a higher value saves writes but delays replies.
const INPUTS_PER_ROUND: usize = 256;
/// Maximum bytes of master messages per iteration of the event loop. Each iteration makes one
/// checkpoint write, so this bounds the size of that write.
const BYTES_PER_ROUND: usize = 4 << 20;
/// Bytes of master messages that may arrive during one checkpoint write. Beyond that, the agent
/// treats the disk as full, because the effects of these messages wait in memory.
const BYTES_PER_WRITE: usize = 64 << 20;
/// Time after which the agent checks whether a pending write has hit a full disk. The store does
/// not report that.
const FULL_DISK_CHECK_DELAY: Duration = Duration::from_secs(1);
/// Maximum time that a leaving agent waits for the master to confirm by closing the link.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to shut down the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// Stop only the agent. Its tasks keep running, and the next start recovers them.
    Stop,
    /// Leave the cluster: notify the master, kill every task, and discard the agent's identity.
    Leave,
    /// Leave the cluster like `Leave`, but kill the tasks first and notify the master last. If the
    /// agent process is killed before it has left, its next start recovers the remaining tasks.
    EndTasksAndLeave,
    /// Like `EndTasksAndLeave`, but give each task its own grace period, up to this maximum.
    DrainAndLeave(Duration),
}

/// Why the event loop ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    Stopped,
    /// The agent left the cluster. Holds the master's reason if the master shut the agent down.
    Left(Option<String>),
}

/// A fatal error in the event loop.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoopError {
    #[error("could not write the agent's checkpoint records")]
    Write(#[source] WriteError),
    #[error("could not sync the agent's checkpoint records to disk")]
    Sync(#[source] WriteError),
    #[error("the containerizer stopped unexpectedly")]
    Containers,
}

/// The components that the event loop owns: the core, and everything that carries out its effects.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) core: Core,
    pub(crate) clock: Clock,
    pub(crate) records: CheckpointStore,
    pub(crate) store_disk: StoreDisk,
    pub(crate) containers: Containerizer,
    pub(crate) view: View,
    pub(crate) statistics: watch::Sender<Statistics>,
    pub(crate) launch_times: LaunchTimes,
    pub(crate) log_shipper: Option<LogShipper>,
    pub(crate) volumes: VolumeQueue,
    pub(crate) port_load: PortLoad,
    pub(crate) shutdown_server: ShutdownServer,
    /// The key that verifies the tokens that the master issues to callers of this agent's API.
    pub(crate) agent_key: OwnAgentKey,
}

/// The event loop's input channels.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) links: mpsc::Receiver<LinkEvent>,
    pub(crate) containers: mpsc::Receiver<ContainerEvent>,
    pub(crate) executors: mpsc::Receiver<ExecutorMessage>,
}

struct EventLoop {
    agent: Agent,
    outbox: Outbox<Action>,
    /// Position of the latest checkpoint write, which equals the number of `Persist` effects so
    /// far.
    position: Position,
    unwritten: Option<UnwrittenChanges>,
    link: Option<(LinkId, LinkHandle)>,
    /// The span of the latest link, which also covers the lines about its end.
    link_span: Span,
    executors: Executors,
    volume_creator: VolumeCreator,
    cpu_sampler: CpuSampler,
    sync_progress: watch::Sender<SyncProgress>,
    full_disk: FullDisk,
    left: Option<Option<String>>,
    /// True if an effect completed synchronously and its result was passed to the core. The core
    /// must then be polled for effects again.
    needs_poll: bool,
    /// Bytes of messages received from the master in this iteration of the event loop.
    received_bytes: usize,
    /// Bytes of messages received from the master since the latest checkpoint write began.
    bytes_since_write: usize,
    /// Time at which the event loop received the latest message from the master.
    message_at: Instant,
}

impl Agent {
    /// Runs until `shutdown` resolves to [`Shutdown::Stop`], or until the agent has left.
    pub(crate) async fn run(
        self,
        mut inbox: Inbox,
        mut heartbeat: Heartbeat,
        shutdown: impl Future<Output = Shutdown> + Send + 'static,
    ) -> Result<Outcome, LoopError> {
        let (sync_progress, mut sync_receiver) = watch::channel(SyncProgress::default());
        let mut event_loop = EventLoop::new(self, sync_progress);
        event_loop.watch_full_store()?;
        if event_loop.agent.shutdown_server.was_announced() {
            event_loop.handle_input(Input::MachineShutdown);
        }
        let mut problems = event_loop.agent.containers.problems();
        event_loop.handle_problems(&mut problems);

        tokio::pin!(shutdown);
        let mut shutdown_requested = false;
        loop {
            event_loop.process_effects()?;
            if let Some(reason) = event_loop.left.take() {
                event_loop.await_leave_confirmation(&mut inbox.links).await;
                return Ok(Outcome::Left(reason));
            }

            let timeout = event_loop.agent.core.poll_timeout();
            tokio::select! {
                // Cancel-safe: a message is either returned or stays in the channel. If the channel
                // closes, the event loop continues without a master, because containers still need
                // the event loop.
                Some(event) = inbox.links.recv() => event_loop.handle_link_event(event),
                // Cancel-safe, as above.
                event = inbox.containers.recv() => match event {
                    Some(event) => event_loop.handle_container_event(event),
                    None => return Err(LoopError::Containers),
                },
                // Cancel-safe, as above. The event loop continues if the API has shut down and the
                // channel is closed.
                Some(message) = inbox.executors.recv(), if event_loop.executors.has_capacity() => {
                    event_loop.handle_executor_message(message);
                }
                // Cancel-safe. The channel cannot close, because `event_loop` holds the sender.
                _ = sync_receiver.changed() => event_loop.handle_sync_progress(&mut sync_receiver)?,
                // Cancel-safe.
                actions = event_loop.agent.volumes.wait_for_released_actions() => {
                    for action in actions {
                        event_loop.carry_out(action);
                    }
                }
                // Cancel-safe.
                (operation, outcome) = event_loop.volume_creator.finished() => {
                    event_loop.handle_volumes_made(operation, outcome);
                }
                // Cancel-safe.
                Some(samples) = event_loop.cpu_sampler.finished() => {
                    event_loop.handle_input(Input::CpuSampled(samples));
                }
                // Cancel-safe.
                Some(request) = event_loop.agent.shutdown_server.next_request() => {
                    event_loop.handle_shutdown_request(request)?;
                }
                // Cancel-safe.
                Ok(()) = problems.changed() => event_loop.handle_problems(&mut problems),
                () = sleep_until(event_loop.agent.clock, timeout) => event_loop.handle_timeout(),
                () = tokio::time::sleep(FULL_DISK_CHECK_DELAY),
                    if event_loop.outbox.needs_review() => {}
                () = heartbeat.due() => {}
                // `shutdown_requested` keeps this future from being polled again after it has
                // resolved.
                request = &mut shutdown, if !shutdown_requested => {
                    shutdown_requested = true;
                    let input = match request {
                        Shutdown::Stop => return event_loop.write().map(|()| Outcome::Stopped),
                        Shutdown::Leave => Input::Leave,
                        Shutdown::EndTasksAndLeave => Input::EndTasksAndLeave,
                        Shutdown::DrainAndLeave(max_grace) => Input::DrainAndLeave(max_grace),
                    };
                    event_loop.handle_input(input);
                    tracing::info!("leaving the cluster and killing all tasks");
                }
            }

            event_loop.handle_pending_inputs(&mut inbox);
        }
    }

    /// Returns the agent id, which is empty until a master has assigned it.
    fn id(&self) -> &str {
        let id = self.core.info().and_then(|info| info.id.as_ref());
        id.map(|id| id.value.as_str()).unwrap_or_default()
    }
}

async fn sleep_until(clock: Clock, mono_ns: Option<u64>) {
    match mono_ns {
        Some(mono_ns) => tokio::time::sleep_until(clock.instant(mono_ns)).await,
        None => std::future::pending().await,
    }
}

impl EventLoop {
    fn new(agent: Agent, sync_progress: watch::Sender<SyncProgress>) -> Self {
        Self {
            agent,
            outbox: Outbox::default(),
            position: Position::NONE,
            unwritten: None,
            link: None,
            link_span: Span::none(),
            executors: Executors::new(),
            volume_creator: VolumeCreator::default(),
            cpu_sampler: CpuSampler::default(),
            received_bytes: 0,
            bytes_since_write: 0,
            sync_progress,
            full_disk: FullDisk::default(),
            left: None,
            needs_poll: false,
            message_at: Instant::now(),
        }
    }

    /// Handles the inputs that are already waiting, so that they share this round's write.
    fn handle_pending_inputs(&mut self, inbox: &mut Inbox) {
        for _ in 0..INPUTS_PER_ROUND {
            if self.received_bytes > BYTES_PER_ROUND {
                break;
            }
            if let Ok(event) = inbox.containers.try_recv() {
                self.handle_container_event(event);
            } else if let Ok(event) = inbox.links.try_recv() {
                self.handle_link_event(event);
            } else if self.executors.has_capacity()
                && let Ok(message) = inbox.executors.try_recv()
            {
                self.handle_executor_message(message);
            } else {
                break;
            }
        }
    }

    fn handle_input(&mut self, input: Input) {
        let now = self.agent.clock.now();
        self.agent.core.handle(now, input);
    }

    fn handle_problems(&mut self, receiver: &mut watch::Receiver<AgentProblems>) {
        let problems = receiver.borrow_and_update().clone();
        self.handle_input(Input::Problems(problems));
    }

    fn handle_timeout(&mut self) {
        let now = self.agent.clock.now();
        let load = &mut self.agent.port_load;
        // Probing the ephemeral ports takes hundreds of system calls, so skip it unless an
        // executor's fate depends on it.
        if load.check_overload()
            || !self.executors.has_capacity()
            || self.agent.core.has_overdue_executor(now) && load.lacks_ephemeral_ports()
        {
            self.agent.core.handle(now, Input::PortOverloaded);
        }
        self.agent.core.handle_timeout(now);
    }

    fn handle_link_event(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Up { link, handle, span } => {
                mezzo_fault_points::hit!("agent.link.up");
                self.link = Some((link, handle));
                self.link_span = span;
                self.handle_input(Input::LinkUp { link });
            }
            LinkEvent::Message { link, message, memory } => {
                self.received_bytes += memory.num_permits();
                self.bytes_since_write += memory.num_permits();
                mezzo_fault_points::hit!("agent.master.received");

                self.message_at = Instant::now();
                self.check_disk_space(&message);
                self.handle_input(Input::Master { link, message });
                mezzo_fault_points::hit!("agent.master.handled");
            }
            LinkEvent::Down { link } => {
                self.link.take_if(|(current, _)| *current == link);
                self.handle_input(Input::LinkDown { link });
            }
        }
    }

    fn handle_executor_message(&mut self, message: ExecutorMessage) {
        let input = self.executors.accept_message(message);
        self.handle_input(input);
    }

    fn handle_shutdown_request(&mut self, request: Request) -> Result<(), LoopError> {
        self.handle_input(request.input());
        self.process_effects()?;
        self.agent.shutdown_server.answer(request);
        Ok(())
    }

    fn handle_container_event(&mut self, event: ContainerEvent) {
        match &event {
            ContainerEvent::Started { container, .. } => {
                mezzo_fault_points::hit!("agent.launch.started");
                self.agent.launch_times.executed(container);
                if let Some(shipper) = &self.agent.log_shipper {
                    shipper.started(container);
                }
            }
            ContainerEvent::LaunchFailed { container, .. } => {
                self.agent.launch_times.forget(container);
            }
            ContainerEvent::Exited { .. } => mezzo_fault_points::hit!("agent.exit.observed"),
            ContainerEvent::Destroyed { container } => self.agent.launch_times.forget(container),
            ContainerEvent::Pulling { .. }
            | ContainerEvent::Pulled { .. }
            | ContainerEvent::PauseEnded { .. }
            | ContainerEvent::Reported { .. }
            | ContainerEvent::ExitDelayed { .. }
            | ContainerEvent::Attached { .. }
            | ContainerEvent::AwaitsPeers { .. }
            | ContainerEvent::Labelled { .. }
            | ContainerEvent::UpdateRefused { .. }
            | ContainerEvent::Updated { .. }
            | ContainerEvent::UpdateFailed { .. }
            | ContainerEvent::StopRequested { .. }
            | ContainerEvent::Limited { .. }
            | ContainerEvent::Checked { .. } => {}
        }

        self.handle_input(Input::Container(event));
    }

    fn handle_volumes_made(&mut self, operation: Uuid16, outcome: Result<(), CreationError>) {
        let Err(error) = outcome else {
            self.handle_input(Input::VolumesMade { operation });
            return;
        };
        tracing::warn!(%operation, %error, "could not create persistent volumes");
        self.handle_input(Input::VolumesFailed { operation, message: error.to_string() });
    }

    /// Persists and carries out the core's effects, until no more follow.
    fn process_effects(&mut self) -> Result<(), LoopError> {
        self.received_bytes = 0;
        self.process_effects_once()?;
        while std::mem::take(&mut self.needs_poll) {
            self.process_effects_once()?;
        }
        self.agent.shutdown_server.publish(self.agent.core.shutdown_progress());
        Ok(())
    }

    fn process_effects_once(&mut self) -> Result<(), LoopError> {
        let mut batch = Batch::new();
        let mut sync = false;
        let before = self.position;
        while let Some(effect) = self.agent.core.poll_effect() {
            match effect {
                Effect::Persist(persist) => {
                    self.position = self.position.next();
                    sync |= persist.synced;
                    for change in persist.changes {
                        self.add_to_batch(&mut batch, change);
                    }
                }
                // Answer the master's ping at once, without waiting for pending checkpoint writes.
                // A pong only shows that the event loop is alive, so it depends on no record.
                effect if is_pong(&effect) => self.carry_out(Action::Effect(Box::new(effect))),
                // A slow disk must not prolong a throttle.
                effect @ (Effect::SampleCpu | Effect::Throttle(_)) => {
                    self.carry_out(Action::Effect(Box::new(effect)));
                }
                effect => {
                    if let Effect::Launch { spec, .. } = &effect {
                        let container = spec.container_id.clone();
                        self.agent.launch_times.received_at(container, self.message_at);
                    }

                    let has_registered =
                        matches!(effect, Effect::View(ViewChange::Registered(Some(_))));
                    self.outbox.push(effect.after(), Action::Effect(Box::new(effect)));
                    if has_registered {
                        self.outbox.push(self.position, Action::MarkRuntimeDirectory);
                    }
                }
            }
        }

        if self.position > before {
            let unwritten = self.unwritten.get_or_insert_default();
            unwritten.changes.append(batch);
            unwritten.sync |= sync;
        }

        // Give the store one batch at a time. Its queue is bounded, and a framework can cause
        // writes at any rate.
        if !self.outbox.is_writing() {
            self.write()?;
        }

        let core = &self.agent.core;
        self.agent.statistics.send_if_modified(|published| {
            let changed = published != core.statistics();
            if changed {
                published.clone_from(core.statistics());
            }
            changed
        });

        while let Some(action) = self.outbox.pop_ready() {
            if let Some(action) = self.agent.volumes.postpone(action) {
                self.carry_out(action);
            }
        }
        if self.outbox.needs_review()
            && (self.bytes_since_write > BYTES_PER_WRITE || self.agent.records.store().is_full())
        {
            self.bypass_full_disk();
        }

        // Start the volume removals only now, so that all DESTROY operations of this round share
        // their disk syncs.
        self.agent.volumes.start_removals();
        Ok(())
    }

    /// Waits for the master to close the link, which confirms that the agent has left.
    async fn await_leave_confirmation(&mut self, links: &mut mpsc::Receiver<LinkEvent>) {
        let Some((current_link, _handle)) = self.link.take() else { return };
        let closed = async {
            while let Some(event) = links.recv().await {
                if matches!(event, LinkEvent::Down { link } if link == current_link) {
                    return;
                }
            }
        };

        if tokio::time::timeout(LEAVE_TIMEOUT, closed).await.is_err() {
            tracing::warn!(
                "the master did not confirm in time that this agent left the cluster; exiting \
                 anyway, and the master will detect that the agent is gone"
            );
        }
    }
}
