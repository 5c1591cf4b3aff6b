//! The state of one container that an API caller has launched.

use std::sync::OnceLock;

use mezzo_agent_containerizer::Input;
use mezzo_agent_core::TaskStage;
use mezzo_proto::v1::TaskState;
use mezzo_types::ContainerId;
use nix::libc::SIGKILL;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Record;

/// The way in which a container ended. `exit_status` is a status of wait(2).
pub(crate) type Termination = mezzo_proto::v1::agent::response::WaitContainer;

/// Describes a command that ended with a status of wait(2).
pub(crate) fn exited(status: i32) -> Termination {
    let state = if status == 0 { TaskState::TaskFinished } else { TaskState::TaskFailed };
    Termination { exit_status: Some(status), state: Some(state as i32), ..Termination::default() }
}

/// Describes a command that did not end by itself.
pub(crate) fn killed() -> Termination {
    let message = "the command was killed, or its parent container has ended".to_owned();
    Termination {
        state: Some(TaskState::TaskKilled as i32),
        message: Some(message),
        ..exited(SIGKILL)
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    pub(super) kill_requested: CancellationToken,
    /// Cancelled once not even a restart of the agent keeps the container from ending.
    pub(super) ending: CancellationToken,
    /// Cancelled when the entry leaves the table.
    pub(super) forgotten: CancellationToken,
    stage: watch::Sender<TaskStage>,
    termination: OnceLock<Termination>,
    /// The input of a running session that has no container of its own.
    input: watch::Sender<Option<Input>>,
}

impl Entry {
    pub(super) fn new(record: Record) -> Entry {
        let forgotten = CancellationToken::new();
        Entry {
            record,
            kill_requested: CancellationToken::new(),
            ending: forgotten.child_token(),
            forgotten,
            stage: watch::Sender::new(TaskStage::Launching),
            termination: OnceLock::new(),
            input: watch::Sender::new(None),
        }
    }

    /// Returns the id in the containerizer, which is empty unless the record has a container.
    pub(crate) fn id(&self) -> ContainerId {
        self.record.container.container_id.as_str().into()
    }

    pub(crate) fn stage(&self) -> watch::Receiver<TaskStage> {
        self.stage.subscribe()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.termination.get().is_some()
    }

    pub(crate) fn input(&self) -> Option<Input> {
        self.input.borrow().clone()
    }

    pub(crate) fn start(&self, input: Option<Input>) {
        self.input.send_replace(input);
        self.stage.send_replace(TaskStage::Running);
    }

    /// Records the end, unless an end is recorded already.
    pub(crate) fn end(&self, termination: Termination) {
        self.termination.get_or_init(|| termination);
        self.ending.cancel();
        self.input.send_replace(None);
        self.stage.send_replace(TaskStage::Ended);
    }

    /// Has the container destroyed. For a session without a container, only records that its
    /// command was killed.
    pub(crate) fn kill(&self) {
        if self.record.has_container() { self.kill_requested.cancel() } else { self.end(killed()) }
    }

    /// Waits until the command has started, or the container has ended.
    pub(crate) async fn launched(&self) {
        self.stage().wait_for(|stage| *stage != TaskStage::Launching).await.ok();
    }

    /// Waits until the end of the container is certain, but not for its processes, which may be
    /// stuck in the kernel.
    pub(crate) async fn ending(&self) {
        self.ending.cancelled().await;
    }

    /// Waits until the container has ended.
    pub(crate) async fn termination(&self) -> Termination {
        self.stage().wait_for(|stage| *stage == TaskStage::Ended).await.ok();
        self.termination.get().cloned().unwrap_or_default()
    }
}
