//! Helpers that read and write cgroup control files.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::path::Path;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::CgroupError;

/// Initial size of the buffer for a control file. `memory.stat` fits into it.
const READ_BUFFER_BYTES: usize = 4096;

pub(super) fn read(path: &Path) -> Result<String, CgroupError> {
    read_io(path).map_err(|source| CgroupError::Read { path: path.to_owned(), source })
}

pub(super) fn read_io(path: &Path) -> io::Result<String> {
    read_to_end(&File::open(path)?)
}

/// Rereads an open control file from its start, which also re-arms its event.
pub(super) fn reread(file: &mut File) -> io::Result<String> {
    file.rewind()?;
    read_to_end(file)
}

/// Reads a control file with fewer system calls than [`fs::read_to_string`]. That function asks for
/// the file's size, which is always 0 for a control file, and then reads in small steps.
fn read_to_end(file: &File) -> io::Result<String> {
    let mut text = String::with_capacity(READ_BUFFER_BYTES);
    // `take` hides that the reader is a file, so that the size is not requested.
    file.take(u64::MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// Reads a file that holds one number. The word `max` reads as `u64::MAX`.
pub(super) fn read_number(path: &Path) -> Result<u64, CgroupError> {
    let text = read(path)?;
    number(text.trim()).ok_or_else(|| CgroupError::Malformed {
        path: path.to_owned(),
        text: text.trim().to_owned(),
    })
}

pub(super) fn number(text: &str) -> Option<u64> {
    if text == "max" { Some(u64::MAX) } else { text.parse().ok() }
}

/// Returns the value of `key` in a text of `key value` lines, or 0 if the key is absent.
pub(super) fn keyed_value(text: &str, key: &str) -> u64 {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(name, _)| *name == key)
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

/// Writes to an existing control file with a single `write` call, as the kernel requires.
pub(super) fn write(path: &Path, value: &str) -> Result<(), CgroupError> {
    write_io(path, value).map_err(|source| CgroupError::Write {
        path: path.to_owned(),
        value: value.to_owned(),
        source: source.into(),
    })
}

pub(super) fn write_io(path: &Path, value: &str) -> io::Result<()> {
    fs::OpenOptions::new().write(true).open(path)?.write_all(value.as_bytes())
}

/// Parses the content of `cgroup.procs`: one process id per line.
pub(super) fn pids(text: &str) -> Vec<i32> {
    text.lines().filter_map(|line| line.trim().parse().ok()).collect()
}

/// Registers a descriptor with the tokio runtime.
#[expect(
    deprecated,
    reason = "the replacement of this function is unsafe; the call is sound because the descriptor is \
         owned"
)]
pub(crate) fn watch(file: impl Into<OwnedFd>, interest: Interest) -> io::Result<AsyncFd<File>> {
    AsyncFd::with_interest(File::from(file.into()), interest)
}
