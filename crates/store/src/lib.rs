//! The embedded store of a Mezzo daemon: column families of ordered keys, atomic batches, and group
//! commit. This is the only crate that uses RocksDB.
//!
//! - [`Store::open`] creates or opens a directory with a [`Layout`], or returns an [`OpenError`].
//! - [`Store::write`] appends a [`Batch`] to the write-ahead log (WAL). The batch survives
//!   `kill -9` immediately, and a power loss after at most [`FLUSH_INTERVAL`].
//!   [`Store::write_derived`] schedules no sync at all.
//! - [`Store::write_synced`] reports when the batch is durable; concurrent writers share one sync.
//!   [`Store::write_and_sync`] syncs on the calling thread, and [`Store::write_unsynced`] lets the
//!   caller choose later.
//! - [`Store::get`], [`Store::scan`], [`Store::range`] and [`Store::snapshot`] read.
//!
//! # Durability
//! The WAL is replayed up to the first damaged record, so a torn tail loses only unacknowledged
//! writes. Writes keep their order: if a write survives a crash, so do all earlier writes. After a
//! failed write or sync, the state on disk is unknown, so the store rejects all later writes
//! ([`WriteError::Refusing`]).
//!
//! # Full disks
//! On a full disk, writes wait in a bounded queue in memory. Call [`Store::check_disk_space`]
//! before accepting new work: it returns a [`Shortage`] while there is still space to finish
//! existing work. An exceeded quota is handled the same way, but the store must be reopened
//! afterwards ([`WriteError::Reopen`]).
//! [`Store::open_or_wait_for_space`] opens a store whose disk is already full.
//!
//! # Modules
//! - Opening: `layout`, `open`, `tuning` (RocksDB's options), `store` (the handle).
//! - Reading and writing: `view`, `batch`, `merged_batch`, `group_commit`, `ticket` and
//!   `unsynced_write` (waiting for a sync), `held_batches` (queued writes), `preallocation` (the
//!   WAL's file length).
//! - Disk health: `disk_space`, `sync_latency`, `directory` (detects a removed directory).
//! - Repair: `wal` (a WAL parser), `salvage`, `report`.
//! - Testing only: `simulated` (an in-memory disk).

mod batch;
mod directory;
mod disk_space;
mod error;
mod group_commit;
mod held_batches;
mod layout;
mod merged_batch;
mod open;
mod preallocation;
mod report;
mod salvage;
#[cfg(any(test, feature = "simulated"))]
pub mod simulated;
mod store;
mod sync_latency;
mod ticket;
mod tuning;
mod unsynced_write;
mod view;
mod wal;

#[cfg(test)]
mod tests;

pub use batch::Batch;
pub use disk_space::{Shortage, is_low_on_space};
pub use error::{EngineError, OpenError, ReadError, WriteError};
pub use group_commit::{Counts, FLUSH_INTERVAL};
pub use layout::Layout;
pub use merged_batch::MergedBatch;
pub use open::erase;
pub use report::RepairReport;
pub use salvage::{FamilyContents, Salvage, SalvageError};
pub use store::{ClaimError, Progress, Store};
pub use sync_latency::Slowness;
pub use ticket::Ticket;
pub use unsynced_write::UnsyncedWrite;
pub use view::{Scan, Snapshot};
#[cfg(any(test, feature = "simulated"))]
pub use wal::{crashed_copy, written_logs};
