//! Log compaction policy.

use mezzo_store::WriteError;

use super::Node;

/// Factor by which the log may exceed `Config::retain_bytes` while a follower receives a snapshot.
/// The leader keeps the entries after the snapshot during that time, because the follower needs
/// them next.
const RETAIN_FOR_TRANSFERS: u64 = 4;

/// Size in bytes above which a single-node group compacts its log. The size can be small, because
/// no follower needs old entries. A small size also saves disk writes: the entries are deleted
/// before RocksDB flushes them to an SST file.
const SINGLE_NODE_RETAIN_BYTES: u64 = 256 << 10;

impl Node {
    /// Records that the application has stored the effects of all entries up to `index`, and
    /// compacts the log if it exceeds `retain_bytes`. A single-node group drops all applied
    /// entries. A larger group keeps the newest entries, about half of `retain_bytes`, so that
    /// lagging followers can catch up without a snapshot.
    pub fn applied(&mut self, index: u64) -> Result<(), WriteError> {
        self.applied = self.applied.max(index.min(self.raw.raft.raft_log.applied));

        let storage = self.raw.store();
        let bytes = storage.bytes();
        let mut retain_bytes = self.config.retain_bytes;
        let is_alone = self.is_alone();
        if is_alone {
            retain_bytes = retain_bytes.min(SINGLE_NODE_RETAIN_BYTES);
        }
        if bytes <= retain_bytes {
            return Ok(());
        }

        let mut index = self.applied;
        if !is_alone {
            index = index.min(storage.compaction_index(retain_bytes / 2));
            self.forget_transfers();
            if let Some(needed) = self.raw.store().transfers.lowest_needed_index()
                && bytes <= retain_bytes.saturating_mul(RETAIN_FOR_TRANSFERS)
            {
                index = index.min(needed);
            }
        }
        self.raw.mut_store().compact(index)
    }
}
