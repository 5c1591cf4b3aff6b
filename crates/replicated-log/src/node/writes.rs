//! Pipelined writes: a leader keeps working while its entries are being synced.

use mezzo_store::UnsyncedWrite;

use super::Node;
use crate::effect::Emit;
use crate::error::LogError;

/// Maximum number of unsynced writes of log entries: one write that is being synced, and one that
/// waits for its sync.
const UNSYNCED_WRITES_MAX: usize = 2;

/// The write of the entries of one raft `Ready`, not synced to disk yet.
#[derive(Debug)]
pub(super) struct Write {
    /// The sequence number of the raft `Ready` that this write belongs to.
    pub number: u64,
    pub unsynced: UnsyncedWrite,
    /// True if the store's sync thread is syncing this write.
    pub is_syncing: bool,
}

impl Node {
    /// Returns whether [`Node::drive_ahead`] has left writes that are not synced to disk yet.
    pub fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns whether the limit of unsynced writes is reached. If so, call [`Node::finish_write`]
    /// before the next proposal.
    pub fn is_at_write_limit(&self) -> bool {
        self.writes.len() >= UNSYNCED_WRITES_MAX
    }

    /// Returns whether the sync of the newest pending write has yet to be started, with
    /// [`Node::begin_write`] or [`Node::finish_write`].
    pub fn needs_sync(&self) -> bool {
        self.writes.back().is_some_and(|write| !write.is_syncing)
    }

    /// Starts syncing the newest pending write in the background, and calls `on_synced` with the
    /// number of its raft `Ready` when the sync is done. Returns `false` without starting a sync if
    /// the store still holds the write in memory because the disk is full or slow.
    pub fn begin_write(&mut self, on_synced: impl FnOnce(u64) + Send + 'static) -> bool {
        let Some(write) = self.writes.back_mut() else { return false };
        let number = write.number;
        write.is_syncing = write.unsynced.begin(move || on_synced(number));
        write.is_syncing
    }

    /// Waits until the oldest pending write is durable, and delivers the newly committed entries.
    /// Syncs on this thread if no background sync was started.
    pub fn finish_write(&mut self, emit: Emit<'_>) -> Result<(), LogError> {
        if let Some(Write { number, unsynced, .. }) = self.writes.pop_front() {
            unsynced.wait().map_err(LogError::Write)?;
            mezzo_fault_points::hit!("raft.persisted");
            self.raw.on_persist_ready(number);
        }
        self.drive_ahead(emit)
    }

    /// Returns whether the oldest pending write is durable, given that all writes up to the raft
    /// `Ready` with this `number` are synced.
    pub fn is_written(&self, number: u64) -> bool {
        self.writes.front().is_some_and(|write| write.number <= number)
    }

    /// Waits until all pending writes are synced, and returns the raft `Ready` number of the last
    /// write. The caller must tell raft that these writes are durable.
    pub(super) fn await_writes(&mut self) -> Result<Option<u64>, LogError> {
        let mut last = None;
        for Write { number, unsynced, .. } in self.writes.drain(..) {
            unsynced.wait().map_err(LogError::Write)?;
            last = Some(number);
        }
        Ok(last)
    }

    /// If this node is not the leader, waits for the writes that it left unsynced while it was the
    /// leader. Raft requires that all entries are durable before the node starts an election.
    pub(super) fn finish_writes_if_deposed(&mut self) -> Result<(), LogError> {
        if !self.is_leader()
            && let Some(number) = self.await_writes()?
        {
            self.raw.on_persist_ready(number);
        }
        Ok(())
    }
}
