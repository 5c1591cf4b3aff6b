//! Packs a file or directory.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::failed;
use crate::header::{BLOCK_BYTES, DIRECTORY, FILE, Header, SYMLINK};

/// Files up to this size are read before their header is written, because /proc and /sys report wrong sizes.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// Writes an archive whose top-level entry is named `data`. Follows a symbolic link only at `path` itself.
pub(crate) fn pack(path: &Path, archive: &mut impl Write) -> io::Result<()> {
    let metadata = fs::metadata(path).map_err(failed("read", path.display()))?;
    append_tree(path, &metadata, Path::new("data"), archive)?;
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.flush()
}

/// The kernel's limit on the length of a path bounds the recursion.
fn append_tree(
    path: &Path,
    metadata: &Metadata,
    name: &Path,
    archive: &mut impl Write,
) -> io::Result<()> {
    let unreadable = failed("read", path.display());
    append(path, metadata, name, archive).map_err(&unreadable)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).map_err(&unreadable)? {
            let entry = entry.map_err(&unreadable)?;
            let metadata = entry.metadata().map_err(&unreadable)?;
            append_tree(&entry.path(), &metadata, &name.join(entry.file_name()), archive)?;
        }
    }
    Ok(())
}

/// Leaves out sockets, pipes and devices.
fn append(
    path: &Path,
    metadata: &Metadata,
    name: &Path,
    archive: &mut impl Write,
) -> io::Result<()> {
    let (mode, mtime) = (metadata.mode() & 0o777, metadata.mtime().try_into().unwrap_or(0));
    let header = Header { path: name.to_owned(), mode, mtime, ..Header::default() };
    if metadata.is_dir() {
        // The receiver must be able to fill and move the directory.
        Header { kind: DIRECTORY, mode: mode | 0o700, ..header }.write(archive)?;
    } else if metadata.is_symlink() {
        Header { kind: SYMLINK, target: fs::read_link(path)?, ..header }.write(archive)?;
    } else if metadata.is_file() {
        let (file, mut start) = (File::open(path)?, Vec::new());
        let size = match (&file).take(READ_AHEAD_BYTES).read_to_end(&mut start)? as u64 {
            READ_AHEAD_BYTES => file.metadata()?.len(),
            whole => whole,
        };
        if size < start.len() as u64 {
            return Err(io::Error::other("the file's size is unknown; use `mezzo exec` with cat"));
        }
        let header = Header { kind: FILE, size, ..header };
        header.write(archive)?;
        if io::copy(&mut start.as_slice().chain(file).take(size), archive)? < size {
            return Err(io::Error::other("the file was truncated during the copy"));
        }
        archive.write_all(&[0; BLOCK_BYTES][..header.padding()])?;
    }
    Ok(())
}
