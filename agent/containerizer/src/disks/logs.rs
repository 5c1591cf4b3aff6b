//! The captured output of a container, which does not count as far as rotation limits it.
//!
//! A task can write to these files directly. So the parts that rotation would never remove do
//! count.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mezzo_agent_disk::{Usage, stop_counting};

use crate::sandbox::log::{draft_name, piece_name};
use crate::sandbox::times::times_name;
use crate::sandbox::{LogLimits, OUTPUTS};

/// Space that the file system may add to a small file, for metadata and alignment.
const OVERHEAD_BYTES: u64 = 1 << 20;

/// The log files of one sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Logs {
    /// Inode numbers of the [`OUTPUTS`]. A file that replaces an output is not rotated.
    pub(super) inodes: [u64; 2],
    pub(super) limits: LogLimits,
}

/// Space that log files take, in bytes.
#[derive(Debug, Default)]
pub(super) struct LogUsage {
    pub(super) counted: u64,
    pub(super) uncounted: u64,
}

impl Logs {
    /// Assumes that the outputs in `sandbox` are those that the agent created.
    pub(super) fn found_in(sandbox: &Path, limits: LogLimits) -> Logs {
        let inode =
            |output| fs::symlink_metadata(sandbox.join(output)).map_or(0, |file| file.ino());
        Logs { inodes: OUTPUTS.map(inode), limits }
    }

    /// Returns the names of all log files that the sandbox can have.
    pub(super) fn names(&self) -> Vec<String> {
        self.output_names().chain([times_name()]).collect()
    }

    fn output_names(&self) -> impl Iterator<Item = String> {
        OUTPUTS.map(str::to_owned).into_iter().chain(self.rotated_names())
    }

    fn rotated_names(&self) -> impl Iterator<Item = String> {
        OUTPUTS.into_iter().flat_map(|output| {
            (1..=self.limits.pieces)
                .map(move |number| piece_name(output, number))
                .chain([draft_name(output)])
        })
    }

    /// Measures the log files. Also returns their names, which a walk must skip.
    pub(super) fn measure(&self, sandbox: &Path, has_project: bool) -> (LogUsage, Vec<String>) {
        let mut usage = LogUsage::default();
        let mut names = Vec::from_iter(self.output_names());
        self.add(sandbox, &names, &mut usage);

        // `mezzo-init` creates the file of times with the first output, inside the project.
        let has_output = usage.uncounted > 0;
        if has_output
            && has_project
            && let Ok(directory) = File::open(sandbox)
        {
            let _ = stop_counting(directory.as_fd(), &times_name());
        }
        // A file that has left its project must be measured even if the task has emptied its logs.
        if has_output || has_project {
            self.add(sandbox, &[times_name()], &mut usage);
            names.push(times_name());
        }
        (usage, names)
    }

    fn add(&self, sandbox: &Path, names: &[String], usage: &mut LogUsage) {
        for name in names {
            let Some(file) =
                fs::symlink_metadata(sandbox.join(name)).ok().filter(fs::Metadata::is_file)
            else {
                continue;
            };
            let length = match OUTPUTS.iter().position(|output| output == name) {
                Some(index) if self.inodes[index] == file.ino() => file.len(),
                Some(_) => 0,
                None => file.len().min(self.limits.max_bytes),
            };

            // XFS preallocates up to twice the length of a growing file.
            let allowed = length.saturating_mul(3).saturating_add(OVERHEAD_BYTES);
            let bytes = Usage::of_file(file.blocks()).bytes;
            usage.uncounted += bytes.min(allowed);
            usage.counted += bytes.saturating_sub(allowed);
        }
    }

    /// Takes the files out of the sandbox's project that an interrupted rotation has left there.
    pub(super) fn repair(&self, sandbox: &Path) {
        let Ok(directory) = File::open(sandbox) else { return };
        for name in self.rotated_names() {
            // Most of these files do not exist.
            let _ = stop_counting(directory.as_fd(), &name);
        }
    }
}
