//! Writes a file under another name first, so that a failed upload leaves the old file intact.
//!
//! The other name is `NAME.mezzo-partial`, so an upload needs space for both versions. A replaced
//! file loses its ACLs and extended attributes, and a process that has it open keeps the old
//! content.

use std::fs::{self, File, Metadata};
use std::io::ErrorKind::{
    InvalidFilename, InvalidInput, NotFound, PermissionDenied, ReadOnlyFilesystem, ResourceBusy,
    Unsupported,
};
use std::io::{self, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// The suffix is fixed, so that the next upload removes the file that a killed upload has left.
const SUFFIX: &str = ".mezzo-partial";

/// Creates the file `path` with `mode`, or replaces its content. An existing file keeps its owner,
/// mode and links; it is written in place if a rename could not keep them.
pub(crate) fn write(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let in_place =
        || File::options().write(true).create(true).truncate(true).mode(mode).open(&path);

    let old = match path.symlink_metadata() {
        Err(error) if error.kind() == NotFound => None,
        // A rename would not need the permission to write the file.
        Ok(old) if old.is_file() && old.nlink() == 1 => {
            Some(File::options().write(true).open(&path)?.metadata()?)
        }
        _ => return fill(&mut in_place()?),
    };

    let mut partial = match Partial::create(&path, mode, old.as_ref()) {
        Err(error) if is_refusal(&error) => return fill(&mut in_place()?),
        created => created?,
    };
    fill(&mut partial.file)?;
    if old.is_some() {
        // A network file system may report a full disk only now.
        partial.file.sync_data()?;
    }

    if !partial.owns_path() {
        return Err(io::Error::other("another upload is writing the same file"));
    }
    match fs::rename(&partial.path, &path) {
        // The file is a mount point, such as /etc/hosts.
        Err(error) if error.kind() == ResourceBusy => {
            partial.file.rewind()?;
            io::copy(&mut partial.file, &mut in_place()?).map(drop)
        }
        renamed => renamed,
    }
}

/// Returns whether the directory, the name or the owner rules out a partial file. A full disk is no
/// such case.
fn is_refusal(error: &io::Error) -> bool {
    // /proc answers a new name with `NotFound`, and a user namespace answers an unmapped owner with
    // `InvalidInput`.
    matches!(
        error.kind(),
        PermissionDenied
            | ReadOnlyFilesystem
            | InvalidFilename
            | NotFound
            | InvalidInput
            | Unsupported
    )
}

/// An incomplete file. Dropping it removes the file, unless it was renamed.
struct Partial {
    file: File,
    path: PathBuf,
}

impl Partial {
    fn create(destination: &Path, mode: u32, old: Option<&Metadata>) -> io::Result<Partial> {
        let mut path = destination.to_owned();
        path.as_mut_os_string().push(SUFFIX);
        // If a leftover cannot be removed, the creation fails.
        let _ = fs::remove_file(&path);

        let mode = if old.is_some() { 0o600 } else { mode };
        let file =
            File::options().read(true).write(true).create_new(true).mode(mode).open(&path)?;
        let partial = Partial { file, path };
        if let Some(old) = old {
            fchown(&partial.file, Some(old.uid()), Some(old.gid()))?;
            partial.file.set_permissions(old.permissions())?;
        }
        Ok(partial)
    }

    fn owns_path(&self) -> bool {
        let files = self.file.metadata().ok().zip(self.path.symlink_metadata().ok());
        files.is_some_and(|(own, named)| own.ino() == named.ino())
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        if self.owns_path() {
            // The next upload tries again.
            let _ = fs::remove_file(&self.path);
        }
    }
}
