//! Unpacks a file or directory. The paths in the archive need no checks, because the sender may run
//! any command with the same permissions.

use std::fs::{self, DirBuilder};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::Path;

use crate::header::{BLOCK_BYTES, DIRECTORY, FILE, Header, SYMLINK};
use crate::{failed, replacement};

/// Works like `cp -r`: creates the top-level entry in `destination` if that is a directory, and
/// else as `destination`.
pub(crate) fn unpack(archive: &mut impl Read, destination: &Path) -> io::Result<()> {
    let mut skipped_components = usize::from(!destination.is_dir());
    while let Some(header) = Header::read(archive).map_err(failed("read", "the archive"))? {
        let mut path = destination.to_owned();
        if header.path == Path::new(".") {
            // The archive has the contents of a directory, without its name.
            skipped_components = 0;
        } else {
            path.extend(header.path.components().skip(skipped_components));
        }
        create(&path, &header, archive).map_err(failed("write", path.display()))?;
    }
    Ok(())
}

fn create(path: &Path, header: &Header, archive: &mut impl Read) -> io::Result<()> {
    let mode = header.mode & 0o777;
    match header.kind {
        DIRECTORY if path.is_dir() => Ok(()),
        DIRECTORY => DirBuilder::new().mode(mode | 0o700).create(path),
        SYMLINK => {
            if path.symlink_metadata().is_ok() {
                fs::remove_file(path)?;
            }
            symlink(&header.target, path)
        }
        FILE => replacement::write(path, mode, |file| {
            if io::copy(&mut archive.take(header.size), file)? < header.size {
                return Err(io::Error::other("the archive ends within this file"));
            }
            archive.read_exact(&mut [0; BLOCK_BYTES][..header.padding()])
        }),
        _ => Err(io::Error::other("only files, directories and symbolic links can be copied")),
    }
}
