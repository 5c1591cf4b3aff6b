//! Writes the core's records to the checkpoint store, and keeps the agent working while the store
//! waits for disk space.

use mezzo_agent_core::Change;
use mezzo_proto::internal::v1::{MasterToAgent, master_to_agent};
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_store::{Batch, MergedBatch, Progress, WriteError};
use mezzo_types::{ContainerId, Position, Resources};
use tokio::sync::watch;

use crate::checkpoint;
use crate::event_loop::effects::Action;
use crate::event_loop::full_disk::{FullDisk, Verdict};
use crate::event_loop::volume_creator::CreationError;
use crate::event_loop::{Agent, EventLoop, LoopError};

/// The position up to which checkpoint writes are on disk, or the write error. The store's sync
/// thread reports it.
#[derive(Debug, Default)]
pub(super) struct SyncProgress {
    position: Position,
    failed: Option<WriteError>,
}

/// Checkpoint changes that the store has not received yet.
#[derive(Debug, Default)]
pub(super) struct UnwrittenChanges {
    pub(super) changes: MergedBatch,
    /// True if a change must be synced to disk.
    pub(super) sync: bool,
}

impl EventLoop {
    pub(super) fn add_to_batch(&mut self, batch: &mut Batch, mut change: Change) {
        match &mut change {
            Change::PutContainer(record) => {
                self.agent.assign_gpus(record);

                let agent =
                    self.agent.core.info().and_then(|info| info.id.clone()).unwrap_or_default();
                let paths = self.agent.containers.paths(
                    &agent.into(),
                    &record.framework_id.as_str().into(),
                    &record.executor_id.as_str().into(),
                    &record.container_id.as_str().into(),
                );
                // Ignore the error for ids that are not valid file names; the launch fails later
                // and reports it.
                if let Ok(paths) = paths {
                    record.sandbox = paths.sandbox.to_string_lossy().into_owned();
                    record.cgroup = paths.cgroup;
                    record.exit_file = paths.exit_file;
                }
            }
            Change::DeleteContainer(id) => {
                self.outbox.push(self.position, Action::Forget(id.clone()));
            }
            _ => {}
        }

        checkpoint::add_change(batch, change);
    }

    /// Hands the unwritten changes to the store, if there are any.
    pub(super) fn write(&mut self) -> Result<(), LoopError> {
        let Some(UnwrittenChanges { changes, sync }) = self.unwritten.take() else { return Ok(()) };
        mezzo_fault_points::hit!("agent.records.writing");

        let batch = changes.into_batch();
        let position = self.position;
        self.bytes_since_write = 0;
        let done = self.write_callback(position);

        let store = &self.agent.records;
        let is_pending = if sync {
            store.write_synced(batch, done).map_err(LoopError::Write)?;
            true
        } else {
            store.write(batch, done).map_err(LoopError::Write)? == Progress::Held
        };
        mezzo_fault_points::hit!("agent.records.written");

        self.outbox.mark_written(position, is_pending);
        Ok(())
    }

    /// Returns the callback with which the store reports the write of the batch that ends at
    /// `position`.
    fn write_callback(&self, position: Position) -> impl FnOnce(Result<(), WriteError>) + use<> {
        let sync_progress = self.sync_progress.clone();
        move |outcome| {
            sync_progress.send_modify(|progress| match outcome {
                Ok(()) => progress.position = progress.position.max(position),
                Err(error) => progress.failed = Some(error),
            });
        }
    }

    pub(super) fn handle_sync_progress(
        &mut self,
        sync_receiver: &mut watch::Receiver<SyncProgress>,
    ) -> Result<(), LoopError> {
        let mut write_error = None;
        let position = sync_receiver.borrow_and_update().position;
        self.sync_progress.send_if_modified(|progress| {
            write_error = progress.failed.take();
            false
        });
        if let Some(error) = write_error {
            return Err(LoopError::Sync(error));
        }

        mezzo_fault_points::hit!("agent.records.synced");
        self.outbox.mark_synced(position);
        Ok(())
    }

    /// Queues an empty write if the store was opened read-only on a full disk. The store asks for a
    /// restart by failing its queued writes, so an agent that has nothing else to write would miss
    /// that request.
    pub(super) fn watch_full_store(&self) -> Result<(), LoopError> {
        if self.agent.records.store().is_full() {
            let done = self.write_callback(Position::NONE);
            self.agent.records.write(Batch::new(), done).map_err(LoopError::Write)?;
        }
        Ok(())
    }

    /// Carries out the waiting actions that must not depend on free disk space; see [`full_disk`].
    pub(super) fn bypass_full_disk(&mut self) {
        if !self.outbox.has_reviewed() {
            self.full_disk = FullDisk::default();
        }

        let mut urgent = Vec::new();
        let mut failed_creations = Vec::new();
        self.outbox.review(|action| match self.full_disk.decide(action) {
            Verdict::Wait(action) => Some(action),
            Verdict::Now(action) => {
                urgent.push(action);
                None
            }
            Verdict::FailCreation(operation) => {
                failed_creations.push(operation);
                None
            }
            Verdict::Discard => None,
        });

        for action in urgent {
            self.carry_out(action);
        }
        for operation in failed_creations {
            self.handle_volumes_made(operation, Err(CreationError::DiskFull));
            self.needs_poll = true;
        }
    }

    /// Tells the core whether the disk is full, if `message` launches a task or applies an
    /// operation.
    pub(super) fn check_disk_space(&mut self, message: &MasterToAgent) {
        use master_to_agent::Message::{ApplyOperation, RunTask, RunTaskGroup};
        if matches!(message.message, Some(RunTask(_) | RunTaskGroup(_) | ApplyOperation(_)))
            && self.agent.store_disk.refresh()
        {
            self.handle_problems(&mut self.agent.containers.problems());
        }
    }
}

impl Agent {
    /// Assigns the requested GPUs to the container. A failure is only logged here; the container's
    /// launch fails later and reports the error.
    fn assign_gpus(&self, record: &mut ContainerRecord) {
        let Ok(resources) = Resources::from_proto(&record.resources) else { return };
        let id = ContainerId::from(record.container_id.as_str());
        if record.pid > 0 {
            record.gpus = self.containers.reassign_gpus(&id, &resources);
            return;
        }

        match self.containers.assign_gpus(&id, &resources) {
            Ok(gpus) => record.gpus = gpus,
            Err(error) => {
                tracing::warn!(container = %id, %error, "could not assign GPUs to a container");
            }
        }
    }
}
