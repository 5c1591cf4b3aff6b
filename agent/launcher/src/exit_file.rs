//! The file in which `mezzo-init` leaves the command's wait status.
//!
//! Layout: the raw status of wait(2) as decimal text and a line feed, at offset 0. A file without a
//! line feed holds no record yet. The file is created full of blanks, so that the status can be
//! written even if the disk fills up later. `mezzo-init` maps the file, so it must not shrink. Two
//! counters of dropped output follow the text.
//!
//! Root inside a container can write to this file. So it can falsify its own exit status, but not
//! that of other containers.
//!
//! Each container has one such file in the runtime directory, where it takes one page of a tmpfs.
//! The 16,000 containers of a full agent need 64 MiB and as many inodes, or 1 GiB on a kernel with
//! pages of 64 KiB. If the directory is full, all launches fail, and running tasks continue.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::protocol::{DROPPED_OFFSET, EXIT_FILE_SIZE};

/// Creates the exit file of a new container, open for reading and writing. Fails if the file
/// exists, so that a stale status is never reported.
pub fn create_exit_file(path: &Path) -> io::Result<File> {
    let mut file =
        OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    let mut content = [0; EXIT_FILE_SIZE];
    content[..DROPPED_OFFSET].fill(b' ');
    file.write_all(&content)?;
    Ok(file)
}

/// Returns the command's raw wait status, or `None` if it is not recorded yet. Fails with
/// `InvalidData` if the line is not a number.
pub fn read_exit_file(file: &File) -> io::Result<Option<i32>> {
    let mut bytes = [0; DROPPED_OFFSET];
    let length = file.read_at(&mut bytes, 0)?;
    let bytes = &bytes[..length];
    let Some(end) = bytes.iter().position(|&byte| byte == b'\n') else {
        return Ok(None);
    };

    let text = String::from_utf8_lossy(&bytes[..end]);
    text.parse().map(Some).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the exit status file contains {text:?}, which is not a wait status: {error}"),
        )
    })
}

/// Returns the number of bytes of stdout and of stderr that `mezzo-init` could not write to the log
/// files. Both are zero if the file is too short, as for a container that has outlived several
/// upgrades.
pub fn read_dropped_bytes(file: &File) -> io::Result<[u64; 2]> {
    let mut counters = [[0; size_of::<u64>()]; 2];
    file.read_at(counters.as_flattened_mut(), DROPPED_OFFSET as u64)?;
    Ok(counters.map(u64::from_ne_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_status_only_from_complete_line() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("exit");
        let file = create_exit_file(&path).expect("create");
        assert_eq!(read_exit_file(&file).expect("read"), None);

        for (text, status) in [("0\n", 0), ("768\n", 768), ("9\n", 9), ("139\n", 139)] {
            file.write_at(text.as_bytes(), 0).expect("write");
            assert_eq!(read_exit_file(&file).expect("read"), Some(status));
        }

        file.write_at(b"x1\n", 0).expect("write");
        let error = read_exit_file(&file).expect_err("no number");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);

        let error = create_exit_file(&path).expect_err("exists");
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
    }
}
