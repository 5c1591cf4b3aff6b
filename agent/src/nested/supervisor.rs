//! Makes the decisions for one container that the core makes for a task: when to destroy it, and
//! how it ended.

use std::sync::Arc;

use mezzo_agent_container::{CommandExit, ContainerEvent, Limitation, ObservedState};
use mezzo_agent_containerizer::span;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskResourceLimitation, TaskState};
use tokio::sync::mpsc;
use tracing::Instrument;

use super::{Entry, NestedContainers, Record, Termination, exited, killed};

pub(super) struct Supervisor {
    containers: Arc<NestedContainers>,
    entry: Arc<Entry>,
    /// The current record. The entry keeps the record with which it was created.
    record: Record,
    events: mpsc::Receiver<ContainerEvent>,
}

impl Supervisor {
    pub(super) fn new(containers: &Arc<NestedContainers>, entry: &Arc<Entry>) -> Self {
        let events = containers.containerizer.subscribe(entry.id());
        let record = entry.record.clone();
        Supervisor { containers: Arc::clone(containers), entry: Arc::clone(entry), record, events }
    }

    /// Supervises the container in the background, from `state` until it is removed, or its parent
    /// ends.
    pub(super) fn spawn(self, state: ObservedState) {
        let span = span::of_record(&self.entry.record.container);
        tokio::spawn(self.run(state).instrument(span));
    }

    async fn run(mut self, state: ObservedState) {
        let containers = Arc::clone(&self.containers);
        let entry = Arc::clone(&self.entry);
        let parent_ended = || async {
            match entry.id().parent() {
                Some(parent) => containers.containerizer.destroy_requested(&parent).await,
                None => std::future::pending().await,
            }
        };

        // All branches are cancel-safe.
        let termination = tokio::select! {
            biased;
            termination = self.wait_for_end(state) => termination,
            () = entry.kill_requested.cancelled() => killed(),
            () = parent_ended() => killed(),
        };
        self.destroy(termination).await;

        if entry.forgotten.run_until_cancelled(parent_ended()).await.is_some() {
            // The sandbox stays for the garbage collector, like the parent's.
            containers.records.delete(&entry.record);
            containers.forget(&entry);
        }
    }

    async fn wait_for_end(&mut self, state: ObservedState) -> Termination {
        let Record { termination, pending_termination, .. } = &self.record;
        if let Some(stored) = termination.as_ref().or(pending_termination.as_ref()) {
            return stored.clone();
        }

        match state {
            ObservedState::Running { limitation: Some(limitation), .. }
            | ObservedState::Ended { limitation: Some(limitation), .. } => {
                return limited(limitation);
            }
            ObservedState::Ended { exit, .. } => return ended(exit),
            ObservedState::NotStarted => {
                return launch_failed("the agent restarted during the launch".to_owned());
            }
            ObservedState::Failed { message } => return launch_failed(message),
            ObservedState::Running { pid, start_time_ticks, .. } => {
                self.start(pid, start_time_ticks);
            }
            ObservedState::Launching => {}
        }

        while let Some(event) = self.events.recv().await {
            match event {
                ContainerEvent::Started { pid, start_time_ticks, .. } => {
                    self.start(pid, start_time_ticks);
                }
                ContainerEvent::LaunchFailed { message, .. } => return launch_failed(message),
                // These containers have no kill policy, and so no grace period.
                ContainerEvent::StopRequested { limitation, .. }
                | ContainerEvent::Limited { limitation, .. } => return limited(limitation),
                ContainerEvent::Exited { exit, .. } => return ended(exit),
                _ => {}
            }
        }
        killed()
    }

    /// Stores the process before the launch is confirmed. Without it, a recovery that finds neither
    /// the launcher nor an exit status would report that the launch has failed.
    fn start(&mut self, pid: i32, start_time_ticks: u64) {
        if self.record.container.pid != pid {
            mezzo_fault_points::hit!("agent.nested.started");
            self.record.container.pid = pid;
            self.record.container.start_time_ticks = start_time_ticks;
            self.store();
        }
        self.entry.start(None);
    }

    async fn destroy(&mut self, termination: Termination) {
        let containerizer = &self.containers.containerizer;
        let id = self.entry.id();

        if self.record.termination.is_none() {
            self.record.pending_termination = Some(termination.clone());
            self.store();
            mezzo_fault_points::hit!("agent.nested.ending");
        }

        self.entry.ending.cancel();
        containerizer.destroy(&id);
        while !matches!(self.events.recv().await, None | Some(ContainerEvent::Destroyed { .. })) {}

        if self.record.termination.is_none() {
            mezzo_fault_points::hit!("agent.nested.destroyed");
            self.record.termination = self.record.pending_termination.take();
            self.store();
        }

        containerizer.forget(&id);
        if !self.record.is_session {
            containerizer.keep_sandbox(&id, self.record.container.sandbox.as_ref()).await;
        }
        self.entry.end(termination);
    }

    fn store(&self) {
        if let Err(error) = self.containers.records.put(&self.record) {
            tracing::warn!(%error, "could not update the record of a nested container");
        }
    }
}

fn ended(exit: CommandExit) -> Termination {
    match exit {
        CommandExit::Status(status) => exited(status),
        CommandExit::Unknown => killed(),
    }
}

fn failed(reason: Reason, message: String) -> Termination {
    let state = Some(TaskState::TaskFailed as i32);
    Termination { state, reason: Some(reason as i32), message: Some(message), ..killed() }
}

fn launch_failed(message: String) -> Termination {
    Termination { exit_status: None, ..failed(Reason::ContainerLaunchFailed, message) }
}

fn limited(
    Limitation { reason, message, resources, memory_limit_bytes }: Limitation,
) -> Termination {
    Termination {
        limitation: Some(TaskResourceLimitation { resources, memory_limit_bytes }),
        ..failed(reason, message)
    }
}
