//! Detects that the store's directory was removed, replaced or unmounted.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The device and inode of the directory when the store was opened. Writes to open files in a
/// deleted or unmounted directory still succeed, but their data is lost.
#[derive(Debug)]
pub(crate) struct DirectoryIdentity {
    dir: PathBuf,
    identity: Option<(u64, u64)>,
}

impl DirectoryIdentity {
    pub fn of(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), identity: identity(dir) }
    }

    /// Returns whether the store's directory was removed, was replaced by another directory, or no
    /// longer contains the store.
    pub fn is_gone(&self) -> bool {
        self.identity.is_some()
            && (identity(&self.dir) != self.identity || !self.dir.join("CURRENT").exists())
    }
}

fn identity(dir: &Path) -> Option<(u64, u64)> {
    fs::metadata(dir).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_replaced_directory() {
        let parent = tempfile::TempDir::new().expect("a directory");
        let dir = parent.path().join("store");
        fs::create_dir(&dir).expect("creates");
        fs::write(dir.join("CURRENT"), "").expect("writes");
        let directory = DirectoryIdentity::of(&dir);
        assert!(!directory.is_gone());
        fs::rename(&dir, parent.path().join("away")).expect("renames");
        assert!(directory.is_gone());
        fs::create_dir(&dir).expect("creates");
        fs::write(dir.join("CURRENT"), "").expect("writes");
        assert!(directory.is_gone());
    }
}
