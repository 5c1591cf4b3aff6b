//! Supervision of a container whose command has not started yet.

use std::mem::take;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;

use mezzo_agent_container::{CommandExit, ContainerEvent, ContainerSpec, LaunchStage};
use tokio_util::sync::CancellationToken;

use super::{ContainerTask, Message, State, Update};
use crate::Process;
use crate::launch::{LaunchError, launch};

/// Maximum number of characters in the error message of a failed launch. The agent logs the
/// message, which may quote a name from the task or from an archive. Such a name can be megabytes
/// long. A longer message loses its middle.
const MESSAGE_CHARS_MAX: usize = 4096;

impl ContainerTask {
    /// Launches the container and supervises it until it is destroyed.
    pub(crate) async fn launch(mut self, spec: ContainerSpec, output: Option<OwnedFd>) {
        let cancellation = CancellationToken::new();
        let is_pod = spec.is_pod();
        self.may_leave_message = spec.wants_termination_message() || self.id.parent().is_some();

        match self.run_pipeline(spec, output, &cancellation).await {
            Ok(_) if is_pod => {
                self.set_state(State::Pod);
                let container = self.id.clone();
                self.shared
                    .emit(ContainerEvent::Started { container, pid: 0, start_time_ticks: 0 })
                    .await;
            }
            Ok(launcher_events) => {
                self.set_state(State::Requested);
                for event in launcher_events {
                    self.handle(event).await;
                }
            }
            Err(_) if cancellation.is_cancelled() => {}
            Err(error) => self.handle_launch_failure(error).await,
        }

        if cancellation.is_cancelled() {
            // The launch was cancelled by a destroy request. Put that request back into the
            // mailbox, so that it is handled after the launcher's events that have arrived
            // meanwhile.
            self.shared.mailboxes.send(self.id.as_str(), Message::Destroy);
        }
        self.supervise().await;
    }

    /// Runs the steps of a launch, up to the request to the launcher. Returns the launcher's events
    /// for this container that arrived meanwhile, so that the caller can handle them afterwards.
    async fn run_pipeline(
        &mut self,
        spec: ContainerSpec,
        output: Option<OwnedFd>,
        cancellation: &CancellationToken,
    ) -> Result<Vec<Message>, LaunchError> {
        let mut pipeline =
            pin!(launch(Arc::clone(&self.shared), spec, output, cancellation.clone()));
        let mut launcher_events = Vec::new();
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                result = &mut pipeline => {
                    self.request = result?;
                    return Ok(launcher_events);
                }
                Some(message) = self.mailbox.recv() => match message {
                    Message::Signal(signal) => self.defer_signal(signal),
                    Message::Update(update) => self.defer_update(*update),
                    Message::Destroy => cancellation.cancel(),
                    event => launcher_events.push(event),
                },
            }
        }
    }

    /// Queues a signal until the command runs. As in the kernel, pending signals of the same number
    /// are merged.
    pub(super) fn defer_signal(&mut self, signal: i32) {
        if !self.deferred_signals.contains(&signal) {
            self.deferred_signals.push(signal);
        }
    }

    /// Queues a resource update until the command has started. The update replaces a queued
    /// update with the same sequence number (`resize_seq`). All other queued updates stay, because
    /// the agent expects an `Updated` event for each number.
    pub(super) fn defer_update(&mut self, update: Update) {
        self.deferred_updates.retain(|earlier| earlier.resize_seq != update.resize_seq);
        self.deferred_updates.push(update);
    }

    pub(super) async fn handle_start(&mut self, process: Process) {
        self.set_state(State::Running(process));
        let container = self.id.clone();
        let Process { pid, start_time_ticks } = process;
        self.shared.emit(ContainerEvent::Started { container, pid, start_time_ticks }).await;
        for signal in take(&mut self.deferred_signals) {
            self.signal(process, signal);
        }
        for update in take(&mut self.deferred_updates) {
            self.update(update).await;
        }
    }

    pub(super) async fn handle_launch_failure(
        &mut self,
        LaunchError { stage, message }: LaunchError,
    ) {
        self.end_pause(None).await;
        self.set_state(State::NotStarted);
        self.release_external_volumes().await;
        // As after an exit, the address stays taken during the steps that can hang.
        self.shared.networks.detach(&self.id).await;

        let message = shortened(message);
        self.shared.emit(LaunchError { stage, message }.report(&self.id)).await;
        // The tasks of a pod fail only now, so that the cause is reported first.
        self.shared.pods.remove(&self.id);
    }

    /// Finds out whether the command started, after the launcher or its zygote (the template
    /// process that containers are forked from) died during the launch.
    ///
    /// The launch counts as failed if the cgroup has no `mezzo-init` process and no exit status was
    /// recorded. A process that was still starting is killed later, when the failed container is
    /// destroyed.
    pub(super) async fn find_launch_outcome(&mut self) {
        if let Some(process) =
            self.container().and_then(|container| Process::find_init(&container.cgroup))
        {
            self.handle_start(process).await;
            self.watch_exit(process).await;
            return;
        }

        match self.recorded_exit() {
            CommandExit::Unknown => {
                let message =
                    "mezzo-launcher was killed while it was starting the container; launch the \
                     task again"
                        .to_owned();
                self.handle_launch_failure(LaunchError { stage: LaunchStage::Launch, message })
                    .await;
            }
            exit => self.handle_exit(exit).await,
        }
    }
}

/// Cuts out the middle of a long message. The start names the step that failed, and the end names
/// the cause.
fn shortened(message: String) -> String {
    let length = message.chars().count();
    if length <= MESSAGE_CHARS_MAX {
        return message;
    }
    let kept_chars = MESSAGE_CHARS_MAX / 2 - 1;
    message
        .chars()
        .take(kept_chars)
        .chain(['…'])
        .chain(message.chars().skip(length - kept_chars))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{MESSAGE_CHARS_MAX, shortened};

    #[test]
    fn shortens_only_a_long_message() {
        assert_eq!(shortened("no such file".to_owned()), "no such file");
        let message = shortened(format!("the entry {} is a pipe", "é".repeat(1 << 20)));
        assert!(message.chars().count() <= MESSAGE_CHARS_MAX);
        assert!(message.starts_with("the entry é") && message.ends_with("é is a pipe"));
    }
}
