//! Pipelined writes: a leader keeps working while its entries are being synced.

use mezzo_store::Unsynced;

use super::Node;
use crate::effect::Emit;
use crate::error::LogError;

/// Maximum number of rounds whose writes are not synced yet: one round that is being synced, and one that waits for its
/// sync.
const AHEAD: usize = 2;

/// The unsynced write of one round's entries.
#[derive(Debug)]
pub(super) struct Write {
    /// The number of the round's raft `Ready`.
    pub number: u64,
    pub unsynced: Unsynced,
    /// True if the store's sync thread is syncing this write.
    pub is_begun: bool,
}

impl Node {
    /// Returns whether [`Node::drive_ahead`] has left unsynced rounds.
    pub fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns whether [`Node::finish_write`] must be called before the next proposal.
    pub fn is_far_ahead(&self) -> bool {
        self.writes.len() >= AHEAD
    }

    /// Returns whether the newest round still needs [`Node::begin_write`] or [`Node::finish_write`] to sync it.
    pub fn is_to_be_synced(&self) -> bool {
        self.writes.back().is_some_and(|write| !write.is_begun)
    }

    /// Starts syncing the newest round in the background, and calls `then` with the round's number when the sync is
    /// done. Returns `false` without starting a sync if the store still holds the write in memory because the disk is
    /// full or slow.
    pub fn begin_write(&mut self, then: impl FnOnce(u64) + Send + 'static) -> bool {
        let Some(write) = self.writes.back_mut() else { return false };
        let number = write.number;
        write.is_begun = write.unsynced.begin(move || then(number));
        write.is_begun
    }

    /// Waits until the oldest pending round is durable, and delivers the newly committed entries. Syncs on this
    /// thread if no background sync was started.
    pub fn finish_write(&mut self, emit: Emit<'_>) -> Result<(), LogError> {
        if let Some(Write { number, unsynced, .. }) = self.writes.pop_front() {
            unsynced.wait().map_err(LogError::Write)?;
            mezzo_fault_points::hit!("raft.persisted");
            self.raw.on_persist_ready(number);
        }
        self.drive_ahead(emit)
    }

    /// Returns whether the oldest pending round is round `number` or earlier.
    pub fn is_written(&self, number: u64) -> bool {
        self.writes.front().is_some_and(|write| write.number <= number)
    }

    /// Waits for all pending rounds and returns the last round's number. The caller must notify raft.
    pub(super) fn await_writes(&mut self) -> Result<Option<u64>, LogError> {
        let mut last = None;
        for Write { number, unsynced, .. } in self.writes.drain(..) {
            unsynced.wait().map_err(LogError::Write)?;
            last = Some(number);
        }
        Ok(last)
    }

    /// Finishes a former leader's pending writes, which raft requires before a campaign.
    pub(super) fn settle_writes(&mut self) -> Result<(), LogError> {
        if !self.is_leader()
            && let Some(number) = self.await_writes()?
        {
            self.raw.on_persist_ready(number);
        }
        Ok(())
    }
}
