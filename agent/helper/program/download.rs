//! Packs a file or directory.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::failed;
use crate::fingerprint::Fingerprint;
use crate::header::{BLOCK_BYTES, DIRECTORY, FILE, Header, SYMLINK};

/// Files up to this size are read before their header is written, because /proc and /sys report
/// wrong sizes.
const READ_AHEAD_BYTES: u64 = 1 << 20;

/// Writes an archive whose top-level entry is named `data`. Follows a symbolic link only at `path`
/// itself.
pub(crate) fn pack(path: &Path, archive: &mut impl Write) -> io::Result<()> {
    let metadata = fs::metadata(path).map_err(failed("read", path.display()))?;
    let skipped = append_tree(path, &metadata, Path::new("data"), archive)?;
    if skipped > 0 {
        eprintln!(
            "sockets, pipes and devices are not copied; skipped {skipped} in {}",
            path.display()
        );
    }
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.flush()
}

/// Returns the number of skipped files. The kernel's limit on the length of a path bounds the
/// recursion.
fn append_tree(
    path: &Path,
    metadata: &Metadata,
    name: &Path,
    archive: &mut impl Write,
) -> io::Result<u64> {
    if !metadata.is_file() && !metadata.is_dir() && !metadata.is_symlink() {
        return Ok(1);
    }

    let mut skipped = 0;
    let unreadable = failed("read", path.display());
    append(path, metadata, name, archive).map_err(&unreadable)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).map_err(&unreadable)? {
            let entry = entry.map_err(&unreadable)?;
            let metadata = entry.metadata().map_err(&unreadable)?;
            skipped +=
                append_tree(&entry.path(), &metadata, &name.join(entry.file_name()), archive)?;
        }
    }
    Ok(skipped)
}

fn append(
    path: &Path,
    metadata: &Metadata,
    name: &Path,
    archive: &mut impl Write,
) -> io::Result<()> {
    let mode = metadata.mode() & 0o777;
    let mtime = metadata.mtime().try_into().unwrap_or(0);
    let header = Header { path: name.to_owned(), mode, mtime, ..Header::default() };

    if metadata.is_dir() {
        // The receiver must be able to fill and move the directory.
        Header { kind: DIRECTORY, mode: mode | 0o700, ..header }.write(archive)?;
    } else if metadata.is_symlink() {
        Header { kind: SYMLINK, target: fs::read_link(path)?, ..header }.write(archive)?;
    } else {
        append_file(&File::open(path)?, header, archive)?;
    }
    Ok(())
}

fn append_file(file: &File, header: Header, archive: &mut impl Write) -> io::Result<()> {
    let mut fingerprint = Fingerprint::new(file)?;
    let mut buffer = Vec::new();
    let size = match file.take(READ_AHEAD_BYTES).read_to_end(&mut buffer)? as u64 {
        READ_AHEAD_BYTES => file.metadata()?.len(),
        whole => whole,
    };
    if size < buffer.len() as u64 {
        return Err(io::Error::other("the file's size is unknown; use `mezzo exec` with cat"));
    }

    let header = Header { kind: FILE, size, ..header };
    header.write(archive)?;

    let mut length = buffer.len();
    let mut rest = file.take(size - length as u64);
    while length > 0 {
        archive.write_all(&buffer[..length])?;
        fingerprint.write_all(&buffer[..length])?;
        length = rest.read(&mut buffer)?;
    }

    if rest.limit() > 0 || !fingerprint.matches(file)? {
        return Err(io::Error::other("the file was truncated or overwritten during the copy"));
    }
    archive.write_all(&[0; BLOCK_BYTES][..header.padding()])
}
