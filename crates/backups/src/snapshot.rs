//! The snapshots that users can restore.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Manifest, Repository, SHRINK_FACTOR_MAX, Volume, printable};

/// Enough for a hash in hexadecimal digits.
const ID_BYTES_MAX: usize = 64;

/// The id that the scheduler gives to a backup, and thus to its snapshot. Users type a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SnapshotId(String);

/// The reason why a text is not a [`SnapshotId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid snapshot id '{0}': must have 1 to {ID_BYTES_MAX} letters, digits or hyphens")]
pub struct SnapshotIdError(String);

impl SnapshotId {
    /// Returns the id that consists of the hexadecimal digits of a random number.
    pub fn from_random(number: u64) -> SnapshotId {
        SnapshotId(format!("{number:016x}"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for SnapshotId {
    type Error = SnapshotIdError;

    fn try_from(id: String) -> Result<SnapshotId, SnapshotIdError> {
        let is_valid = (1..=ID_BYTES_MAX).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if is_valid { Ok(SnapshotId(id)) } else { Err(SnapshotIdError(printable(&id))) }
    }
}

impl FromStr for SnapshotId {
    type Err = SnapshotIdError;

    fn from_str(id: &str) -> Result<SnapshotId, SnapshotIdError> {
        SnapshotId::try_from(id.to_owned())
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The cause of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    Scheduled,
    Manual,
    Move,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Kind::Scheduled => "scheduled",
            Kind::Manual => "manual",
            Kind::Move => "move",
        })
    }
}

/// The facts about a snapshot that only the scheduler knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// The time of the data, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    pub kind: Kind,
    pub role: String,
    /// The absolute ids of the apps that mounted the volumes.
    pub apps: Vec<String>,
}

impl Origin {
    /// Returns the time of the data, in whole seconds.
    pub(crate) fn time(&self) -> Timestamp {
        let seconds = i64::try_from(self.time_ms / 1000).unwrap_or_default();
        Timestamp::from_second(seconds).unwrap_or_default()
    }
}

/// A volume in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedVolume {
    pub volume: Volume,
    /// The disk space that a restore needs.
    pub bytes: u64,
    /// Number of the app's files, without directories.
    pub files: u64,
}

impl SavedVolume {
    /// Returns whether a later copy has lost all files, or most of the data.
    pub(crate) fn is_emptied_in(&self, later: &SavedVolume) -> bool {
        self.files > 0 && (later.files == 0 || later.bytes < self.bytes / SHRINK_FACTOR_MAX)
    }
}

/// A consistent copy of the volumes of one set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    pub id: SnapshotId,
    pub origin: Origin,
    pub volumes: Vec<SavedVolume>,
    /// Number of bytes by which the backup grew the repository.
    pub added_bytes: u64,
}

impl Snapshot {
    /// Returns the disk space that a restore of all volumes needs.
    pub fn bytes(&self) -> u64 {
        self.volumes.iter().fold(0, |sum, saved| sum.saturating_add(saved.bytes))
    }

    /// Returns whether all texts are short and safe for a terminal. A snapshot comes from the
    /// storage, which may be hostile.
    pub fn is_printable(&self) -> bool {
        let volumes = self.volumes.iter().map(|saved| &saved.volume);
        let mut texts = volumes
            .flat_map(|volume| [&volume.name, &volume.lineage])
            .chain(&self.origin.apps)
            .chain([&self.origin.role]);
        texts.all(|text| printable(text) == *text)
    }
}

/// The standard output of [`Action::List`](crate::Action::List), as one line of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listing {
    /// The snapshots of the step's repository, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The manifest of each snapshot, unless Mezzo 0.3 has made it.
    #[serde(default)]
    pub manifests: Vec<Manifest>,
    /// The repositories of all projects and apps in the storage.
    pub repositories: Vec<Repository>,
    /// Number of damaged snapshots. Any of them may be newer than all listed snapshots.
    #[serde(default)]
    pub unreadable: usize,
}
