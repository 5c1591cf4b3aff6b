//! The methods of [`Containerizer`] that serve API callers instead of the agent's core.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use mezzo_agent_container::ContainerEvent;
use mezzo_types::ContainerId;
use tokio::sync::mpsc;

use super::Containerizer;
use crate::sandbox::DroppedOutput;
use crate::{Container, Exec, ExecError, ExecSpec, Input, OutputStream};

impl Containerizer {
    /// Returns a container that has a cgroup.
    pub fn container(&self, container: &ContainerId) -> Option<Arc<Container>> {
        self.shared.containers.get(container)
    }

    /// Starts a command in a running container, with the user, environment and restrictions of its
    /// launch.
    pub async fn exec(&self, container: &ContainerId, spec: ExecSpec) -> Result<Exec, ExecError> {
        Exec::start(&self.shared, container, spec).await
    }

    /// Creates a stream for the output of a new container in `parent`. Also returns the container's
    /// end, for [`launch_with_output`](Self::launch_with_output). The stream counts as a command of
    /// [`exec`](Self::exec).
    pub async fn output_stream(
        &self,
        parent: &ContainerId,
    ) -> Result<(OutputStream, OwnedFd), ExecError> {
        OutputStream::pair(&self.shared, parent).await
    }

    /// Returns the counter of the output that the file `name` of a container lacks. Returns `None`
    /// unless the file is `stdout` or `stderr`.
    pub fn dropped_output(&self, container: &ContainerId, name: &str) -> Option<DroppedOutput> {
        DroppedOutput::new(self.shared.exit_path(container), name)
    }

    /// Opens the input of a container's command. Returns `None` if the command accepts no input.
    ///
    /// # Errors
    /// `NotFound` if the command is not running.
    pub async fn input(&self, container: &ContainerId) -> io::Result<Option<Input>> {
        let context = self.shared.read_context(container).await.unwrap_or_default();
        let process = self.container(container).and_then(|container| container.process);
        let process = process.ok_or(io::ErrorKind::NotFound)?;
        if !context.input {
            return Ok(None);
        }
        Input::of_init(process, context.terminal).map(Some)
    }

    /// Diverts a container's events to the returned channel, until [`forget`](Self::forget). Call
    /// it before the container is launched or recovered.
    pub fn subscribe(&self, container: ContainerId) -> mpsc::Receiver<ContainerEvent> {
        self.shared.events.subscribe(container)
    }

    /// Waits until the container is being destroyed, or is unknown.
    pub async fn destroy_requested(&self, container: &ContainerId) {
        if let Some(request) = self.shared.mailboxes.destroy_requested(container) {
            request.cancelled().await;
        }
    }

    /// Charges the sandbox of a destroyed container to the parent. A restarted agent must call this
    /// again.
    pub async fn keep_sandbox(&self, container: &ContainerId, sandbox: &Path) {
        self.shared.disks.charge(container, sandbox).await;
    }

    /// Deletes the sandbox of a destroyed container in the background, and stops charging it to the
    /// parent.
    pub fn remove_sandbox(&self, container: &ContainerId, sandbox: &Path) {
        self.shared.sandboxes.expire(sandbox);
        self.shared.disks.discharge(container);
    }
}
