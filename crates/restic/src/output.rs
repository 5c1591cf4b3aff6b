//! The parts of restic's JSON output that Mezzo reads.

use jiff::Timestamp;
use mezzo_backups::StepError;
use serde::{Deserialize, Deserializer};

/// The snapshots of a repository.
#[derive(Debug, Default)]
pub struct SnapshotList {
    /// Oldest first.
    pub snapshots: Vec<StoredSnapshot>,
    /// Number of further snapshots, which are damaged.
    pub unreadable: usize,
}

/// A snapshot in restic's sense. Its texts come from the storage, and may not be printable.
#[derive(Clone, Debug, Deserialize)]
pub struct StoredSnapshot {
    /// 64 hexadecimal digits.
    pub id: String,
    pub time: Timestamp,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub tags: Vec<String>,
    /// The total length of the files.
    #[serde(default, rename = "summary", deserialize_with = "processed_bytes")]
    pub bytes: u64,
}

fn processed_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    #[derive(Deserialize)]
    struct Statistics {
        total_bytes_processed: u64,
    }

    Ok(Statistics::deserialize(deserializer)?.total_bytes_processed)
}

/// The result of a backup.
#[derive(Debug, Deserialize)]
pub struct Summary {
    pub snapshot_id: String,
    /// Number of bytes by which the repository has grown.
    #[serde(rename = "data_added_packed")]
    pub added_bytes: u64,
    /// Set if the snapshot lacks files that restic could not read.
    #[serde(skip)]
    pub incomplete: Option<StepError>,
}

/// An entry of a snapshot.
#[derive(Debug, Deserialize)]
pub struct Node {
    /// Absolute. Bytes that are not UTF-8 appear as [`char::REPLACEMENT_CHARACTER`].
    pub path: String,
    /// `file`, `dir`, `symlink` and so on.
    #[serde(rename = "type")]
    pub kind: String,
    /// The time of the last change of the content or the metadata.
    pub ctime: Timestamp,
}

/// A difference between two snapshots.
#[derive(Debug, Deserialize)]
pub struct Change {
    /// As in [`Node`]. The path of a directory ends with a slash.
    pub path: String,
    /// `+` for a new entry, `-` for a removed entry, or letters for changes of the type (`T`), the
    /// content (`M`) and the metadata (`U`).
    pub modifier: String,
}

/// A line of `restic ls` or `restic diff`.
#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub(crate) enum Line {
    Node(Node),
    Change(Change),
    #[serde(other)]
    Other,
}

/// The output of `restic cat lock`.
#[derive(Deserialize)]
pub(crate) struct Lock {
    #[serde(default)]
    pub(crate) username: String,
}

/// The output of `restic version`.
#[derive(Deserialize)]
pub(crate) struct Version {
    pub(crate) version: String,
}
