//! Replaces files atomically: write a [`Draft`], then commit it. Readers see either the old or the
//! new content.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use tempfile::NamedTempFile;

/// The future content of a file. Dropping a draft deletes it. A symbolic link at the path of the
/// draft or of the file is replaced, never followed.
#[derive(Debug)]
pub struct Draft(NamedTempFile);

impl Draft {
    /// Creates a draft beside `target` that only its owner can read. The name is random, so that
    /// several processes can replace the same file.
    ///
    /// # Errors
    /// The directory is missing or not writable.
    pub fn beside(target: &Path) -> io::Result<Self> {
        NamedTempFile::new_in(directory_of(target)).map(Self)
    }

    /// Creates a draft at `path`, for a file with a single writer. The next draft replaces a draft
    /// that a crash has left. The umask applies to `mode`.
    ///
    /// # Errors
    /// The directory is missing or not writable.
    #[cfg(unix)]
    pub fn at(path: &Path, mode: u32) -> io::Result<Self> {
        use std::os::unix::fs::OpenOptionsExt;

        // The mode applies only to a new file. If a leftover stays, `open` fails.
        let _ = fs::remove_file(path);
        let file = File::options().write(true).create_new(true).mode(mode).open(path)?;
        Ok(Self(NamedTempFile::from_parts(file, tempfile::TempPath::try_from_path(path)?)))
    }

    /// Sets the permissions, regardless of the umask.
    ///
    /// # Errors
    /// The file system refuses the change.
    pub fn set_permissions(&self, permissions: fs::Permissions) -> io::Result<()> {
        self.0.as_file().set_permissions(permissions)
    }

    /// Replaces `target`, so that the new content survives a power loss.
    ///
    /// # Errors
    /// A sync or the rename fails. `target` then has either content.
    pub fn commit(self, target: &Path) -> io::Result<()> {
        self.0.as_file().sync_all()?;
        self.commit_without_sync(target)?;
        // Windows cannot open a directory as a file.
        if cfg!(unix) {
            File::open(directory_of(target))?.sync_all()?;
        }
        Ok(())
    }

    /// Replaces `target` without waiting for the disk. After a power loss, the file may be old or
    /// incomplete.
    ///
    /// # Errors
    /// The rename fails.
    pub fn commit_without_sync(self, target: &Path) -> io::Result<()> {
        Ok(self.0.into_temp_path().persist(target)?)
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_file().flush()
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn dropped_draft_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("key");
        fs::write(&target, "old").unwrap();
        Draft::beside(&target).unwrap().write_all(b"new").unwrap();
        Draft::at(&target.with_extension("new"), 0o600).unwrap().write_all(b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }

    #[test]
    fn replaces_symbolic_links_with_a_private_file() {
        let directory = tempfile::tempdir().unwrap();
        let [victim, leftover, target] =
            ["victim", "key.new", "key"].map(|name| directory.path().join(name));
        fs::write(&victim, "old").unwrap();
        symlink(&victim, &leftover).unwrap();
        symlink(&victim, &target).unwrap();

        let mut draft = Draft::at(&leftover, 0o600).unwrap();
        draft.write_all(b"new").unwrap();
        draft.commit(&target).unwrap();
        assert_eq!(fs::read(&victim).unwrap(), b"old");
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::symlink_metadata(&target).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn bare_file_name_is_in_the_current_directory() {
        assert_eq!(directory_of(Path::new("backup")), Path::new("."));
    }
}
