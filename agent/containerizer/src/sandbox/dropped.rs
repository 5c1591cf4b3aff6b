//! Counts the output that `mezzo-init` could not write to a log file, usually because the disk was
//! full.
//!
//! Init counts in the container's exit file, which needs no further space. That file is deleted
//! with the container, so the agent first copies each count to an extended attribute of the log
//! file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use mezzo_agent_launcher::read_dropped_bytes;
use mezzo_agent_sys::{get_xattr, set_xattr};

use super::OUTPUTS;
use super::beneath::{SandboxPathError, open_file};
use crate::blocking;
use crate::host::path_lookup::Links;
use crate::host::xattr::xattr_name;

/// Short enough to fit into the inode, so that it can be set on a full disk.
const ATTRIBUTE: &str = "lost";

/// The counter for `stdout` or `stderr` of a container.
#[derive(Clone, Debug)]
pub struct DroppedOutput {
    exit_file: PathBuf,
    /// Index in [`OUTPUTS`].
    stream: usize,
}

impl DroppedOutput {
    /// Returns `None` unless `name` is one of the [`OUTPUTS`].
    pub(crate) fn new(exit_file: PathBuf, name: &str) -> Option<Self> {
        let stream = OUTPUTS.iter().position(|output| *output == name)?;
        Some(DroppedOutput { exit_file, stream })
    }

    /// Returns the number of bytes that the file `log` lacks so far. Blocks.
    pub fn bytes(&self, log: &File) -> io::Result<u64> {
        // Keeping the exit file open would double the descriptors of a reader, for which the API's
        // limit counts one.
        if let Some(counts) = counts(&self.exit_file)? {
            return Ok(counts[self.stream]);
        }
        // The file system may have no extended attributes.
        let stored = get_xattr(log, &xattr_name(ATTRIBUTE)).ok().flatten();
        Ok(stored.and_then(|value| value.try_into().ok()).map_or(0, u64::from_le_bytes))
    }
}

/// Copies the counts of an ended container to its log files.
pub(crate) async fn preserve(exit_file: &Path, sandbox: &Path) -> Result<(), SandboxPathError> {
    let Some(counts) = counts(exit_file)?.filter(|counts| *counts != [0; 2]) else {
        return Ok(());
    };

    let sandbox = sandbox.to_owned();
    let store = move || {
        for (name, bytes) in OUTPUTS.into_iter().zip(counts).filter(|(_, bytes)| *bytes > 0) {
            let log = open_file(File::open(&sandbox)?, name, Links::Never)?;
            set_xattr(log, &xattr_name(ATTRIBUTE), &bytes.to_le_bytes())?;
        }
        Ok(())
    };
    blocking::spawn(store).await.map_err(io::Error::other)?
}

/// Returns `None` if the exit file does not exist.
fn counts(exit_file: &Path) -> io::Result<Option<[u64; 2]>> {
    match File::open(exit_file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => read_dropped_bytes(&file?).map(Some),
    }
}
