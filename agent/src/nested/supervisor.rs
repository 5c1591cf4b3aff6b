//! Makes the decisions for one container that the core makes for a task: when to destroy it, and how it ended.

use std::sync::Arc;

use mezzo_agent_container::{CommandExit, ContainerEvent, Limitation, ObservedState};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskResourceLimitation, TaskState};
use tokio::sync::mpsc;

use super::{Entry, NestedContainers, Record, Termination, exited, killed};

pub(super) struct Supervisor {
    containers: Arc<NestedContainers>,
    entry: Arc<Entry>,
    events: mpsc::Receiver<ContainerEvent>,
}

impl Supervisor {
    pub(super) fn new(containers: &Arc<NestedContainers>, entry: &Arc<Entry>) -> Self {
        let events = containers.containerizer.subscribe(entry.id());
        Supervisor { containers: Arc::clone(containers), entry: Arc::clone(entry), events }
    }

    /// Supervises the container from `state` until it is removed, or its parent ends.
    pub(super) async fn run(mut self, state: ObservedState) {
        let (containers, entry) = (Arc::clone(&self.containers), Arc::clone(&self.entry));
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
        if let Some(stored) = &self.entry.record.termination {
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
            ObservedState::Running { .. } => self.entry.start(None),
            ObservedState::Launching => {}
        }
        while let Some(event) = self.events.recv().await {
            match event {
                ContainerEvent::Started { .. } => self.entry.start(None),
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

    async fn destroy(&mut self, termination: Termination) {
        let (containerizer, id) = (&self.containers.containerizer, self.entry.id());
        containerizer.destroy(&id);
        while !matches!(self.events.recv().await, None | Some(ContainerEvent::Destroyed { .. })) {}
        let record = Record { termination: Some(termination.clone()), ..self.entry.record.clone() };
        if let Err(error) = self.containers.records.put(&record) {
            tracing::warn!(container = %id, %error, "could not store how a nested container ended");
        }
        containerizer.forget(&id);
        if !record.is_session {
            containerizer.keep_sandbox(&id, record.container.sandbox.as_ref()).await;
        }
        self.entry.end(termination);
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

fn limited(Limitation { reason, message, resources }: Limitation) -> Termination {
    Termination {
        limitation: Some(TaskResourceLimitation { resources }),
        ..failed(reason, message)
    }
}
