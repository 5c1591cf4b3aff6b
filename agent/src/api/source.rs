//! A file to read: an ordinary file, or a task's output, which may be rotated during the read.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use mezzo_agent_containerizer::sandbox::OUTPUTS;
use mezzo_agent_containerizer::sandbox::beneath::{SandboxPathError, open_beneath};
use mezzo_agent_containerizer::sandbox::log::{Log, LogLocks, first_data};

#[derive(Debug)]
pub(super) enum Source {
    File(File),
    /// Task output. Positions count from the first byte that the task wrote.
    Output(Log),
}

impl Source {
    /// Opens a regular file of a sandbox. Blocks.
    pub(super) fn open(
        directory: OwnedFd,
        path: &str,
        locks: LogLocks,
    ) -> Result<Source, SandboxPathError> {
        let file = open_beneath(&directory, path)?;
        let path = path.trim_start_matches("./");
        if OUTPUTS.contains(&path) {
            Ok(Source::Output(Log::reader(directory, file, path, locks)?))
        } else {
            Ok(Source::File(file))
        }
    }

    pub(super) fn file(&self) -> &File {
        match self {
            Source::File(file) => file,
            Source::Output(log) => log.file(),
        }
    }

    /// Returns three positions: the oldest byte that log rotation has not deleted, the first byte
    /// of the current (not yet rotated) file, and the end of the data.
    pub(super) fn span(&self) -> io::Result<Span> {
        match self {
            Source::File(file) => Ok(Span { oldest: 0, unrotated: 0, end: file.metadata()?.len() }),
            Source::Output(log) => log.span(),
        }
    }

    /// Reads up to `max` bytes from `position`. If log rotation has deleted that position, reads
    /// from the oldest byte that still exists. If an ordinary file was truncated to before
    /// `position`, reads from its start. Returns the position actually read from, and the data,
    /// which is empty at the end of the file.
    pub(super) fn read(&self, position: u64, max: usize) -> io::Result<(u64, Bytes)> {
        let file = match self {
            Source::File(file) => file,
            Source::Output(log) => return log.read(position, max),
        };
        let position = if position > file.metadata()?.len() { 0 } else { position };
        let mut buffer = vec![0; max];
        let length = file.read_at(&mut buffer, position)?;
        buffer.truncate(length);
        Ok((position, Bytes::from(buffer)))
    }

    /// Skips a hole in a sparse file: returns the position of the first data at or after
    /// `position`, or the end of the file.
    pub(super) fn next_written(&self, position: u64) -> io::Result<u64> {
        match self {
            Source::File(file) => Ok(first_data(file, position)?.max(position)),
            Source::Output(log) => log.next_written(position),
        }
    }
}

pub(super) use mezzo_agent_containerizer::sandbox::log::Span;
