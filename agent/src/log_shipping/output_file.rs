//! Reads an output file that a hostile task controls. All functions block.

use std::io;
use std::path::Path;

use mezzo_agent_containerizer::sandbox::beneath::SandboxPathError;
use mezzo_agent_containerizer::sandbox::log::{Log, LogLocks};
use mezzo_proto::storage::v1::LogStreamRecord;

use crate::api::open_log;

/// Size of one read. It exceeds the longest message, so a full read always has something to send.
const READ_BYTES: usize = 64 << 10;

/// Opens the file of a stream. Returns `None` if the file was deleted, or replaced by anything but
/// a file of the sandbox.
///
/// Callers close the file after each use, because an open file would keep the disk space of a
/// removed sandbox.
pub(super) fn open(record: &LogStreamRecord, locks: &LogLocks) -> io::Result<Option<Log>> {
    match open_log(Path::new(&record.sandbox), &record.stream, locks) {
        Ok(log) => Ok(Some(log)),
        Err(SandboxPathError::Failed(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Returns the next contiguous output at or after `start`, with its position.
pub(super) fn read(log: &Log, mut start: u64) -> io::Result<(u64, Vec<u8>)> {
    let mut output = Vec::new();
    // A single read stops at the end of a rotated file, which is usually inside a line.
    while output.len() < READ_BYTES {
        let next = start + output.len() as u64;
        let (position, data) = log.read(next, READ_BYTES - output.len())?;
        if position > next {
            start = position;
            output.clear();
        }
        if data.is_empty() {
            return Ok((start, output));
        }
        output.extend_from_slice(&data);
    }

    // A task can make its file terabytes long without writing anything.
    if output.iter().all(|byte| *byte == 0) {
        return Ok((log.next_written(start + READ_BYTES as u64)?, Vec::new()));
    }
    Ok((start, output))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::{FileExt, symlink};

    use super::*;

    fn open_stdout(sandbox: &Path) -> Option<Log> {
        let sandbox = sandbox.display().to_string();
        let record = LogStreamRecord { sandbox, stream: "stdout".into(), ..Default::default() };
        open(&record, &LogLocks::default()).unwrap()
    }

    #[test]
    fn link_to_file_of_host_is_not_followed() {
        let sandbox = tempfile::tempdir().unwrap();
        symlink("/etc/passwd", sandbox.path().join("stdout")).unwrap();
        assert!(open_stdout(sandbox.path()).is_none());
    }

    #[test]
    fn hole_is_skipped() {
        const HOLE_BYTES: u64 = 1 << 32;
        let sandbox = tempfile::tempdir().unwrap();
        File::create(sandbox.path().join("stdout"))
            .unwrap()
            .write_all_at(b"x", HOLE_BYTES)
            .unwrap();
        let log = open_stdout(sandbox.path()).unwrap();
        assert_eq!(read(&log, 0).unwrap(), (HOLE_BYTES, Vec::new()));
        assert_eq!(read(&log, HOLE_BYTES).unwrap(), (HOLE_BYTES, b"x".to_vec()));
    }
}
