//! The record of the files that were delivered to a volume.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

use mezzo_atomic_file::Draft;
use mezzo_format::Format;
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::inode::{Inode, Lookup};
use super::staging::Staging;

const MANIFEST: &str = "delivered.json";
const FORMAT: Format = Format::new(&[]);
/// Endings of the logs that SQLite keeps beside a database. A commit may change only the log, and a
/// log corrupts any other database of the same name.
pub(super) const LOG_SUFFIXES: [&str; 2] = ["-wal", "-journal"];

/// A state in which a delivery leaves a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Version {
    Absent,
    File { size: u64, sha256: String, mode: u32 },
}

impl Version {
    pub(super) fn of(content: &[u8], mode: u32) -> Self {
        Version::File { size: content.len() as u64, sha256: sha256(content), mode }
    }

    pub(super) fn any_matches(versions: &BTreeSet<Self>, lookup: &Lookup) -> io::Result<bool> {
        for version in versions {
            if version.matches(lookup)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Compares only the content, because many images change owners and modes at their start.
    pub(super) fn matches(&self, lookup: &Lookup) -> io::Result<bool> {
        let (Version::File { size, sha256: expected, .. }, Lookup::Found(file)) = (self, lookup)
        else {
            return Ok(matches!((self, lookup), (Version::Absent, Lookup::Missing)));
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.nlink() > 1 || metadata.len() != *size {
            return Ok(false);
        }

        // Without `O_NONBLOCK`, a task's lease on the file would delay the call.
        let flags = (OFlag::O_NONBLOCK | OFlag::O_NOATIME).bits();
        let file = File::options().read(true).custom_flags(flags).open(file.path())?;
        let mut content = Vec::new();
        file.take(size + 1).read_to_end(&mut content)?;
        Ok(sha256(&content) == *expected)
    }
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The content of `.staging/delivered.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Manifest {
    /// The versions that each path may have. During a delivery, these are the old and the new
    /// version, so that a crash does not look like a task's change.
    pub(super) files: BTreeMap<String, BTreeSet<Version>>,
    /// The subpaths that the agent has created for views.
    pub(super) directories: BTreeSet<String>,
    /// The highest `sent_at` of a finished delivery, or that of the first delivery.
    pub(super) sent_at: u64,
    /// True if other data was in the way of a delivery, and no delivery has been forced since.
    pub(super) is_obstructed: bool,
}

impl Manifest {
    /// Returns `None` if the record is missing or damaged. No existing file counts as delivered
    /// then.
    pub(super) fn load(staging: &Staging) -> io::Result<Option<Self>> {
        match fs::read(staging.path(MANIFEST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(FORMAT.read_if_intact(&bytes?)?),
        }
    }

    pub(super) fn store(&self, staging: &Staging) -> io::Result<()> {
        let path = staging.path(MANIFEST);
        let mut draft = Draft::at(&path.with_extension("draft"), 0o600)?;
        draft.write_all(&serde_json::to_vec(&FORMAT.numbered(self))?)?;
        draft.commit(&path)
    }

    /// Returns whether only a forced delivery may change the files in `data`.
    pub(super) fn has_changes(&self, data: &Inode) -> io::Result<bool> {
        if self.is_obstructed {
            return Ok(true);
        }
        for (path, versions) in &self.files {
            if !Version::any_matches(versions, &data.find(path)?)? || self.has_log(data, path)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a task has written a [log](LOG_SUFFIXES) for the file at `path`.
    pub(super) fn has_log(&self, data: &Inode, path: &str) -> io::Result<bool> {
        for log in LOG_SUFFIXES.map(|suffix| format!("{path}{suffix}")) {
            // The name may be too long to exist.
            let Ok(lookup) = data.find(&log) else { continue };
            let Lookup::Found(file) = &lookup else { continue };

            let metadata = file.metadata()?;
            let delivered = self.files.get(&log).cloned().unwrap_or_default();
            if metadata.is_file()
                && metadata.len() > 0
                && !Version::any_matches(&delivered, &lookup)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
