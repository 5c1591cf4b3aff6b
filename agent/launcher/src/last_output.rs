//! Saves the last output of a container that is being killed.
//!
//! `mezzo-init` appends the command's output to the log files. Killing a container kills
//! `mezzo-init` too, so the output that is still in the pipes would be lost.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};

use nix::fcntl::OFlag;

/// Descriptor numbers inside `mezzo-init`, as pairs of a pipe's read end and its log file: first
/// for stdout, then for stderr. The numbers depend on the order in which init opens and closes
/// descriptors, because the kernel assigns the lowest free number.
const DESCRIPTORS: [(i32, i32); 2] = [(3, 1), (6, 2)];

/// Maximum number of bytes saved from each pipe. Only a privileged task can make its pipe larger
/// than this, and the output beyond the limit is then lost.
const PIPE_BYTES_MAX: u64 = 1 << 20;

/// The pipes and log files of a container, held open while it is killed.
#[derive(Debug)]
pub struct LastOutput(Vec<(File, File)>);

impl LastOutput {
    /// Opens the output pipes and log files of the `mezzo-init` process `pid`. The result is empty
    /// if the process has ended, or if it is from an earlier Mezzo release whose init has no such
    /// pipes.
    pub fn of(pid: i32) -> LastOutput {
        let open = |fd: i32, options: &mut OpenOptions| {
            let flags = OFlag::O_NONBLOCK | OFlag::O_NOCTTY;
            options.custom_flags(flags.bits()).open(format!("/proc/{pid}/fd/{fd}")).ok()
        };
        let open_pair = |(pipe, log)| {
            let pipe = open(pipe, OpenOptions::new().read(true))?;
            let is_pipe = pipe.metadata().is_ok_and(|status| status.file_type().is_fifo());
            is_pipe.then_some(())?;
            Some((pipe, open(log, OpenOptions::new().append(true))?))
        };
        LastOutput(DESCRIPTORS.into_iter().filter_map(open_pair).collect())
    }

    /// Appends the output that is left in the pipes to the log files. Call it after all processes
    /// of the container have exited.
    ///
    /// # Errors
    /// Fails if a pipe cannot be read or a log file cannot be written.
    pub fn flush_to_logs(self) -> std::io::Result<()> {
        for (pipe, mut log) in self.0 {
            let mut rest = Vec::new();
            match pipe.take(PIPE_BYTES_MAX).read_to_end(&mut rest) {
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => log.write_all(&rest)?,
            }
        }
        Ok(())
    }
}
