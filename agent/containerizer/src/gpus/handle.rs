//! The agent's GPUs.

use std::sync::Arc;

use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::assignments::Assignments;
use super::{Gpu, Inventory, NotEnoughGpus};

/// The agent's GPUs and their assignment to containers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Gpus {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    inventory: Inventory,
    assignments: Mutex<Assignments>,
    /// Notified when a GPU is released.
    changed: Notify,
}

impl Gpus {
    /// Makes the first `offered` GPUs of the inventory available to containers. GPUs are assigned
    /// in the order of the inventory.
    pub fn new(inventory: Inventory, offered: usize) -> Self {
        let ids = inventory.gpus().iter().take(offered).map(|gpu| gpu.id.clone());
        let assignments = Mutex::new(Assignments::new(ids));
        Gpus { inner: Arc::new(Inner { inventory, assignments, changed: Notify::new() }) }
    }

    pub(crate) fn exist(&self) -> bool {
        !self.inner.inventory.gpus().is_empty()
    }

    /// Assigns `wanted` GPUs to a container and returns their ids. A container that already has
    /// GPUs keeps those. No other container can use the GPUs until they are released, but other
    /// containers can queue for them once this container is being destroyed.
    pub fn assign(
        &self,
        container: &ContainerId,
        wanted: usize,
    ) -> Result<Vec<String>, NotEnoughGpus> {
        let mut assignments = self.inner.assignments.lock();
        let is_new = assignments.gpus_of(container).is_empty();
        let gpus = assignments.assign(container, wanted)?;
        if is_new && !gpus.is_empty() {
            tracing::info!(%container, gpus = gpus.join(","), "assigned GPUs to a container");
        }
        Ok(gpus)
    }

    /// Changes the number of a running container's GPUs to `wanted`. On failure the container keeps
    /// its GPUs.
    pub fn resize(
        &self,
        container: &ContainerId,
        wanted: usize,
    ) -> Result<Vec<String>, NotEnoughGpus> {
        let before = self.gpus_of(container).len();
        let gpus = self.inner.assignments.lock().resize(container, wanted)?;
        if gpus.len() < before {
            self.inner.changed.notify_waiters();
        }
        Ok(gpus)
    }

    /// Assigns the GPUs `ids` to a container again after a restart of the agent. `started` means
    /// that the container may have processes.
    pub(crate) fn recover(&self, container: &ContainerId, ids: &[String], started: bool) {
        let mut gpus = Vec::new();
        for id in ids {
            if let Some(gpu) = self.find(id) {
                gpus.push(gpu.id.clone());
            } else {
                tracing::warn!(
                    %container, id,
                    "a recovered container was assigned a GPU that this machine no longer has"
                );
                gpus.push(id.clone());
            }
        }

        self.inner.assignments.lock().recover(container, &gpus, started);
    }

    /// Ids of a container's GPUs.
    pub fn gpus_of(&self, container: &ContainerId) -> Vec<String> {
        self.inner.assignments.lock().gpus_of(container)
    }

    /// Returns the GPU with this id, if the machine has it.
    pub fn find(&self, id: &str) -> Option<&Gpu> {
        self.inner.inventory.find(id)
    }

    /// Waits until the container can use all GPUs that were assigned to it. A container that is
    /// being destroyed may still hold some of those GPUs. Cancel-safe.
    pub(crate) async fn wait_until_ready(&self, container: &ContainerId) {
        loop {
            let mut changed = std::pin::pin!(self.inner.changed.notified());
            // Register for the notification before checking, so that no change is missed.
            changed.as_mut().enable();
            if self.inner.assignments.lock().is_ready(container) {
                return;
            }

            let gpus = self.gpus_of(container).join(",");
            tracing::info!(
                %container, gpus,
                "a container is waiting to start: one of its GPUs is still held by an earlier \
                 container, which must be destroyed first"
            );
            changed.await;
        }
    }

    /// Marks the container as being destroyed, so that other containers can queue for its GPUs.
    pub(crate) fn mark_ending(&self, container: &ContainerId) {
        self.inner.assignments.lock().mark_ending(container);
    }

    /// Releases a container's GPUs. Call it after the container is destroyed and its checkpoint
    /// record is deleted.
    pub(crate) fn release(&self, container: &ContainerId) {
        if self.inner.assignments.lock().release(container) {
            self.inner.changed.notify_waiters();
        }
    }
}
