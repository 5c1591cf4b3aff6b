//! Tools for stopped masters: backup, restore, repair and inspection.

pub(crate) mod backup;
pub(crate) mod ended_maintenance;
pub(crate) mod entry;
pub(crate) mod erase;
pub(crate) mod fresh_ids;
pub(crate) mod peers;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod rewind;
pub(crate) mod store_contents;
