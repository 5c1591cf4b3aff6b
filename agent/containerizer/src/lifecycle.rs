//! The life cycle of one container, which one async task supervises.
//!
//! This file has the main loop and the running state. `launching` and `ending` have the states
//! before and after it.

mod cleanup;
mod destroy;
mod ending;
mod launching;
mod output_saver;
mod resize;
mod update;

use std::future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use mezzo_agent_container::{
    Check, CheckKind, CheckOutcome, ContainerEvent, LaunchStage, Limitation, Resize,
};
use mezzo_plugins::PluginError;
use mezzo_proto::v1::task_status::pause::Failure as PauseFailure;
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use nix::libc::SIGTERM;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use self::output_saver::OutputSaver;
use crate::cgroups::RefusedForks;
use crate::checks::{Target, excuse_failure, record_baseline};
use crate::launch::{LaunchError, SentRequest};
use crate::mailbox::{Message, Update};
use crate::pauses::{Pause, Ticket};
use crate::process::ExitWatch;
use crate::shared::Shared;
use crate::{Container, Process, blocking};

/// Maximum time by which a resource update delays the kill of its container.
const UPDATE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// State of a container's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The launch request has not been sent to the launcher, or the launch failed.
    NotStarted,
    /// The launch request was sent to the launcher, which has not reported yet whether the command
    /// started.
    Requested,
    Running(Process),
    /// The container is a pod, which has no command, and is ready for its tasks.
    Pod,
    Ended,
}

/// The supervisor of one container.
pub(crate) struct ContainerTask {
    shared: Arc<Shared>,
    id: ContainerId,
    sandbox: PathBuf,
    mailbox: mpsc::Receiver<Message>,
    /// Cancelled as soon as a destroy request is sent to the mailbox.
    destroy_requested: CancellationToken,
    state: State,
    request: SentRequest,
    /// Resolves when the running command breaches a limit.
    breach: BoxFuture<'static, Limitation>,
    /// Detects the exit of the container's process if its launcher has died and cannot report it.
    exit_watch: ExitWatch,
    /// True once a breached limit was reported. At most one breach is reported per container.
    limitation_reported: bool,
    /// The command's output pipes and log files. They are held open while the container is killed,
    /// so that the output left in the pipes can still be written to the logs.
    last_output: Option<OutputSaver>,
    /// False if the container has not asked for a termination message, which saves reading it.
    may_leave_message: bool,
    checks: JoinSet<()>,
    /// Counts of the forks that failed because of a process limit. The counts are read before the
    /// first health probe, and again at each failed probe.
    refused_forks: Arc<RefusedForks>,
    /// True once this run of the agent has started a probe of the health check.
    has_probed_health: bool,
    /// Keeps pauses away from a container that was asked to stop.
    stop_ticket: Option<Ticket>,
    /// Signals that arrived before the command started. They are sent once the command runs.
    deferred_signals: Vec<i32>,
    deferred_updates: Vec<Update>,
}

impl ContainerTask {
    /// Creates the supervisor of a container. Returns `None` if the container already has a
    /// supervisor.
    pub(crate) fn new(shared: &Arc<Shared>, id: ContainerId, sandbox: PathBuf) -> Option<Self> {
        let destroy_requested = CancellationToken::new();
        Some(ContainerTask {
            mailbox: shared.mailboxes.add(id.clone(), destroy_requested.clone())?,
            destroy_requested,
            shared: Arc::clone(shared),
            id,
            sandbox,
            state: State::NotStarted,
            request: SentRequest::default(),
            breach: Box::pin(future::pending()),
            exit_watch: ExitWatch::None,
            limitation_reported: false,
            last_output: None,
            // The record of a recovered container does not tell.
            may_leave_message: true,
            checks: JoinSet::new(),
            refused_forks: Arc::default(),
            has_probed_health: false,
            stop_ticket: None,
            deferred_signals: Vec::new(),
            deferred_updates: Vec::new(),
        })
    }

    /// Supervises a container that a previous run of the agent launched.
    pub(crate) async fn resume(mut self, state: State, limitation_reported: bool) {
        self.set_state(state);
        self.limitation_reported = limitation_reported;
        self.supervise().await;
    }

    /// Handles messages and watches limits until the container is destroyed.
    async fn supervise(mut self) {
        let mut is_stopping = false;
        loop {
            let may_stop = !is_stopping && matches!(self.state, State::Running(_) | State::Pod);
            // All branches are cancel-safe.
            tokio::select! {
                message = self.mailbox.recv() => match message {
                    None => return,
                    Some(Message::Destroy) => break,
                    Some(message) => self.handle(message).await,
                },
                limitation = &mut self.breach => self.report_limitation(limitation).await,
                Some(limitation) = self.shared.disks.wait_for_breach(&self.id),
                    if may_stop && !self.limitation_reported =>
                {
                    is_stopping = true;
                    self.shared
                        .emit(ContainerEvent::StopRequested {
                            container: self.id.clone(),
                            limitation,
                        })
                        .await;
                }
                failure = wait_for_failure(&mut self.request.pause) => {
                    self.end_pause(Some(failure)).await;
                }
                () = self.exit_watch.wait_for_exit() => {
                    self.handle_exit(self.recorded_exit()).await;
                }
            }
        }

        self.destroy().await;
    }

    async fn handle(&mut self, message: Message) {
        use State::{Requested, Running};

        if self.stop_ticket.is_none() && is_stop_request(&message) {
            self.stop_ticket = Some(self.shared.pauses.gate.enter_to_stop(&self.id));
        }

        match (message, self.state) {
            // Ignore the loss of a launcher if the connection that carried this container's launch
            // request is still open. The message is then about an earlier launcher, which died
            // while the launch was being prepared.
            (Message::LauncherLost, _)
                if self.request.launcher.upgrade().is_some_and(|client| client.is_connected()) => {}
            (Message::Signal(signal), Running(process)) => self.signal(process, signal),
            (Message::Signal(signal), Requested) => self.defer_signal(signal),
            (Message::Check(check), Running(process)) => self.check(process, *check),
            // A starting process writes its first CPU quota itself, which would undo the update.
            // Volumes, too, can be mounted inside the container only once its process exists.
            (Message::Update(update), Requested) => self.defer_update(*update),
            (Message::Update(update), Running(_)) => self.update(*update).await,
            (Message::Resize(resize), Running(_)) => self.resize(*resize).await,
            (Message::Started(process), Requested) => self.handle_start(process).await,
            (Message::Failed(failure), Requested) => {
                self.handle_launch_failure(self.request.error(failure)).await;
            }
            (Message::RequestFailed(error), Requested) if !error.is_uncertain() => {
                self.handle_launch_failure(LaunchError::at_stage(LaunchStage::Launch)(error)).await;
            }
            (Message::RequestFailed(_) | Message::LauncherLost, Requested) => {
                self.find_launch_outcome().await;
            }
            (Message::Exited(exit), Running(_)) => self.handle_exit(exit).await,
            (Message::LauncherLost, Running(process)) => self.watch_exit(process).await,
            // Ignore a message that is outdated or a duplicate.
            _ => {}
        }
    }

    fn container(&self) -> Option<Arc<Container>> {
        self.shared.containers.get(&self.id)
    }

    fn may_be_running(&self) -> bool {
        matches!(self.state, State::Requested | State::Running(_))
    }

    /// Changes the container's state. In `Running`, makes the container's process known to the
    /// isolators and starts watching for exceeded limits. Any other state clears the process and
    /// stops the watch.
    fn set_state(&mut self, state: State) {
        self.state = state;
        if matches!(state, State::NotStarted | State::Ended) {
            self.shared.config.plugins.mark_ended(self.id.as_str());
        }
        let process = if let State::Running(process) = state { Some(process) } else { None };
        self.shared.containers.set_process(&self.id, process);

        let is_live = process.is_some() || state == State::Pod;
        self.breach = match self.container() {
            Some(container) if is_live => self.shared.isolators.watch(&container),
            _ => Box::pin(future::pending()),
        };
    }

    async fn report_limitation(&mut self, limitation: Limitation) {
        self.breach = Box::pin(future::pending());
        if !std::mem::replace(&mut self.limitation_reported, true) {
            self.shared
                .emit(ContainerEvent::Limited { container: self.id.clone(), limitation })
                .await;
        }
    }

    /// Ends the container's pause, if it has any, and reports the result.
    async fn end_pause(&mut self, failure: Option<PauseFailure>) {
        if let Some(pause) = self.request.pause.take() {
            let result = pause.end(failure);
            self.shared
                .emit(ContainerEvent::PauseEnded { container: self.id.clone(), result })
                .await;
        }
    }

    fn signal(&self, process: Process, signal: i32) {
        if let Err(error) = process.signal(signal) {
            tracing::warn!(signal, %error, "could not signal a container");
        }
    }

    fn check(&mut self, process: Process, check: Check) {
        // Drops the results of finished checks.
        while self.checks.try_join_next().is_some() {}

        let Check { framework, kind, probe, timeout } = check;
        let target = Target::new(&self.shared, &self.id, framework, process, self.sandbox.clone());
        let shared = Arc::clone(&self.shared);
        let container = self.id.clone();
        let refused_forks = Arc::clone(&self.refused_forks);
        let needs_baseline = kind.is_health() && !self.has_probed_health;
        self.has_probed_health |= needs_baseline;

        let run = async move {
            if needs_baseline {
                record_baseline(&target, Arc::clone(&refused_forks)).await;
            }

            let launcher = {
                let shared = Arc::clone(&shared);
                move || shared.link.client().ok()
            };
            let run_probe = || {
                shared.checks.run_probe(target.clone(), probe.clone(), timeout, launcher.clone())
            };
            let mut outcome = shared.pauses.gate.between_pauses(&container, run_probe).await;
            if kind.is_health() {
                outcome = excuse_failure(outcome, &target, refused_forks).await;
            }

            if let CheckOutcome::Unavailable(reason) = &outcome {
                tracing::warn!(
                    ?kind,
                    reason,
                    "could not run a task's health check or general check"
                );
            }
            shared.emit(ContainerEvent::Checked { container, kind, outcome }).await;
        };
        self.checks.spawn(run.in_current_span());
    }

    async fn resize(&mut self, resize: Resize) {
        let resizing =
            blocking::run(resize::resize(Arc::clone(&self.shared), self.id.clone(), resize));
        let container = self.id.clone();
        let event = match resizing.await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => ContainerEvent::Updated { container, resize_seq: 0 },
            Err(error) => {
                ContainerEvent::UpdateFailed { container, message: chain(&*error).to_string() }
            }
        };
        self.shared.emit(event).await;
    }

    async fn update(&mut self, update: Update) {
        let resize_seq = update.resize_seq;
        let framework = update.framework.clone();
        let has_volumes = update.has_volumes();
        let tenant = self.container().map(|container| container.tenant.clone()).unwrap_or_default();
        let limits = &self.shared.launch_limits;

        // Linking volumes blocks a thread for as long as the executor keeps its sandbox locked. An
        // update with volumes therefore counts towards the same concurrency limits as a launch.
        let permits = || async {
            if has_volumes { Some(limits.acquire(&framework, &tenant, true).await) } else { None }
        };
        let apply = update.apply(Arc::clone(&self.shared), self.id.clone());
        let applying = blocking::run_limited(apply, permits);

        // The container's own processes may hold the lock that the update waits for. The kill must
        // therefore not wait for the update.
        let destroy_requested = &self.destroy_requested;
        let id = &self.id;
        let shared = &self.shared;
        let kill_on_request = async {
            destroy_requested.cancelled().await;
            tokio::time::sleep(UPDATE_GRACE_PERIOD).await;
            // Ignore an error: the destroy request kills the container again, and logs failures.
            if let Some(container) = shared.containers.get(id) {
                let _ = container.cgroup.kill();
            }
            future::pending().await
        };
        let outcome = tokio::select! {
            outcome = applying => outcome,
            never = kill_on_request => never,
        };

        let container = self.id.clone();
        let event = match outcome.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => ContainerEvent::Updated { container, resize_seq },
            Err(error) if error.is::<PluginError>() => ContainerEvent::UpdateRefused {
                container,
                resize_seq,
                message: chain(&*error).to_string(),
            },
            Err(error) => {
                let message = chain(&*error).to_string();
                tracing::warn!(error = message, "could not update the resources of a container");
                ContainerEvent::UpdateFailed { container, message }
            }
        };
        self.shared.emit(event).await;
    }
}

/// Returns whether a message begins the grace period of a container.
fn is_stop_request(message: &Message) -> bool {
    match message {
        Message::Signal(signal) => *signal == SIGTERM,
        Message::Check(check) => check.kind == CheckKind::PreStop,
        _ => false,
    }
}

/// Waits until a pause fails. Without a pause, waits forever. Cancel-safe.
async fn wait_for_failure(pause: &mut Option<Box<Pause>>) -> PauseFailure {
    match pause {
        Some(pause) => pause.wait_for_failure().await,
        None => future::pending().await,
    }
}
