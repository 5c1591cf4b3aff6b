//! Copies of a machine's keys, from before a command has deleted or replaced the CA's key. That key
//! also decrypts the secrets in all backups, and cannot be created again.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use mezzo_enrollment::Directory;

use super::daemon::Daemon;

const PREFIX: &str = "saved-keys-";

/// A private directory in `/etc/mezzo`, with the layout of `/etc/mezzo`. No command changes or
/// deletes it.
pub(crate) struct SavedKeys {
    number: u64,
    path: PathBuf,
}

impl SavedKeys {
    /// Returns the newest copy in `config_dir`.
    pub(crate) fn latest(config_dir: &Path) -> Option<SavedKeys> {
        let copies = fs::read_dir(config_dir).ok()?.flatten().filter_map(|entry| {
            let number = entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()?;
            Some(SavedKeys { number, path: entry.path() })
        });
        copies.max_by_key(|copy| copy.number)
    }

    /// Copies the `sources` that exist into a new directory, and syncs the copy.
    pub(super) fn create(config_dir: &Path, sources: &[PathBuf]) -> io::Result<SavedKeys> {
        let number = Self::latest(config_dir).map_or(1, |latest| latest.number.saturating_add(1));
        let path = config_dir.join(format!("{PREFIX}{number}"));

        copy_into(&path, sources)?;
        File::open(config_dir)?.sync_all()?;
        Ok(SavedKeys { number, path })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn has_ca_key(&self, key: &[u8]) -> bool {
        let master = Directory::new(self.path.join(Daemon::Master.name()));
        fs::read(master.ca_key_path()).is_ok_and(|saved| saved == key)
    }

    /// Returns the shell command that puts the keys back. It overwrites no key of a newer cluster.
    pub(crate) fn restore_command(&self) -> String {
        let config_dir = self.path.parent().unwrap_or(&self.path);
        format!("cp -an {}/* {}", self.path.display(), config_dir.display())
    }
}

/// Creates `directory` with copies of `sources`. Follows no link, because a daemon's user may have
/// created it.
fn copy_into(directory: &Path, sources: &[PathBuf]) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(directory)?;

    for source in sources {
        let target = directory.join(source.file_name().unwrap_or_default());
        let metadata = match source.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata?,
        };

        if metadata.is_dir() {
            let entries = fs::read_dir(source)?.map(|entry| Ok(entry?.path()));
            copy_into(&target, &entries.collect::<io::Result<Vec<_>>>()?)?;
        } else if metadata.is_symlink() {
            symlink(fs::read_link(source)?, target)?;
        } else if metadata.is_file() {
            // The copy belongs to root, so it must not keep a set-user-ID bit.
            let mode = metadata.mode() & 0o666;
            let mut copy = File::options().write(true).create_new(true).mode(mode).open(target)?;
            io::copy(&mut File::open(source)?, &mut copy)?;
            copy.sync_all()?;
        }
    }
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn copy_of_planted_program_cannot_run_as_root() {
        let config_dir = tempfile::tempdir().unwrap();
        let planted = config_dir.path().join("shell");
        fs::write(&planted, "").unwrap();
        fs::set_permissions(&planted, Permissions::from_mode(0o4700)).unwrap();

        let saved = SavedKeys::create(config_dir.path(), &[planted]).unwrap();
        assert_eq!(saved.path().join("shell").metadata().unwrap().mode() & 0o7777, 0o600);
    }
}
