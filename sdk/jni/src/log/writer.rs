//! The only writer of a log.
//!
//! Each write also changes the log's writer key, provided that the key still has the version of
//! this writer's previous write. A new writer changes the key unconditionally, so the masters
//! refuse all later writes of its predecessors.

use mezzo_sdk::state::{Batch, StateError};
use prost::Message;
use uuid::Uuid;

use super::LogError;
use super::store::{Bounds, Store, check_position};

/// Number of entries that one write of a truncation deletes. It keeps the write far below the
/// masters' size limit.
const DELETIONS_PER_WRITE: u64 = 256;

/// Drop a writer after a failed or cancelled call, because the call may or may not have taken
/// effect.
pub(super) struct Writer {
    store: Store,
    bounds: Bounds,
    /// The version of the writer key.
    version: u64,
}

impl Writer {
    /// Replaces the current writer.
    pub(super) async fn take_over(store: Store) -> Result<Self, LogError> {
        let claim = Batch::new().put(store.writer_key(), Uuid::new_v4().to_string());
        let version = store.namespace.write(claim.essential()).await?;
        Ok(Writer { bounds: store.bounds().await?, store, version })
    }

    /// Appends an entry, and returns its position.
    pub(super) async fn append(&mut self, data: Vec<u8>) -> Result<u64, LogError> {
        self.bounds.ending += 1;
        self.write(Batch::new().put(self.store.entry_key(self.bounds.ending), data)).await?;
        Ok(self.bounds.ending)
    }

    /// Removes the entries before `to`, and returns the position of the truncation. The first write
    /// hides all these entries. If a later write fails, the next truncation deletes the remaining
    /// keys.
    pub(super) async fn truncate(&mut self, to: u64) -> Result<u64, LogError> {
        self.bounds.ending += 1;
        check_position(to, 0, self.bounds.ending)?;
        self.bounds.beginning = self.bounds.beginning.max(to);

        loop {
            let Bounds { beginning, ending, oldest_key } = self.bounds;
            self.bounds.oldest_key = beginning.min(oldest_key + DELETIONS_PER_WRITE);
            let keys = (oldest_key..self.bounds.oldest_key).map(|it| self.store.entry_key(it));
            self.write(keys.fold(Batch::new().essential(), Batch::delete)).await?;
            if self.bounds.oldest_key == beginning {
                return Ok(ending);
            }
        }
    }

    async fn write(&mut self, batch: Batch) -> Result<(), LogError> {
        let store = &self.store;
        let write_id = Uuid::new_v4().to_string();
        let batch = batch.put(store.bounds_key(), self.bounds.encode_to_vec()).put_if(
            store.writer_key(),
            write_id.clone(),
            self.version,
        );

        self.version = match store.namespace.write(batch).await {
            // A write that is repeated after a failover conflicts with itself if its first attempt
            // was stored.
            Err(StateError::Conflict { key, .. }) => {
                let latest = store.namespace.get(key).await?;
                latest.filter(|latest| latest.value == write_id).ok_or(LogError::Replaced)?.version
            }
            written => written?,
        };
        Ok(())
    }
}
