//! A volume as the task sees it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_backups::{ErrorKind, SavedVolume, StepError, Volume};
use mezzo_restic::io_failure;
use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, F2FS_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, statfs,
};

/// The agent's bookkeeping in a project's volume. Tasks cannot enter it, and the agent rebuilds it.
const STAGING: &str = ".staging";
/// The unit of `st_blocks`.
pub const BLOCK_BYTES: u64 = 512;

/// On these file systems, the first write to a mapped page after a sync changes the file's `ctime`.
const RELIABLE_FILE_SYSTEMS: [FsType; 4] =
    [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, F2FS_SUPER_MAGIC];

/// The directory of a volume.
pub struct Mount {
    volume: Volume,
    path: PathBuf,
}

impl Mount {
    /// Fails if a volume is not mounted. restic would make a snapshot without that volume.
    pub fn all(volumes: &[Volume]) -> Result<Vec<Mount>, StepError> {
        if volumes.is_empty() {
            return Err(ErrorKind::Other.because("the step names no volume"));
        }

        let mut mounts = Vec::new();
        for volume in volumes {
            let path = PathBuf::from(volume.path());
            fs::read_dir(&path).map_err(unreadable(&path))?;
            mounts.push(Mount { volume: volume.clone(), path });
        }
        Ok(mounts)
    }

    pub fn path(&self) -> String {
        self.volume.path()
    }

    /// Returns the path of the directory that a backup leaves out, if the volume has it.
    pub fn excluded(&self) -> Option<String> {
        // An app with Marathon's volumes may use this name for its own files.
        let metadata = self.path.join(STAGING).symlink_metadata().ok()?;
        let is_private = metadata.is_dir() && metadata.mode() & 0o777 == 0;
        is_private.then(|| format!("{}/{STAGING}", self.path.display()))
    }

    pub fn has_reliable_timestamps(&self) -> bool {
        statfs(&self.path).is_ok_and(|info| RELIABLE_FILE_SYSTEMS.contains(&info.filesystem_type()))
    }

    /// Writes the volume's file system to its disk.
    pub fn sync(&self) -> Result<(), StepError> {
        let synced = File::open(&self.path).and_then(|top| Ok(nix::unistd::syncfs(top)?));
        synced.map_err(io_failure("sync", &self.path))
    }

    /// Counts the files and their disk space. The volume must not change meanwhile.
    pub fn measure(&self) -> Result<SavedVolume, StepError> {
        let excluded = self.excluded().map(PathBuf::from);
        let mut saved = SavedVolume { volume: self.volume.clone(), bytes: 0, files: 0 };
        let mut directories = vec![self.path.clone()];

        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(&directory).map_err(unreadable(&directory))? {
                let entry = entry.map_err(unreadable(&directory))?;
                let path = entry.path();
                let metadata = entry.metadata().map_err(unreadable(&path))?;
                let bytes = metadata.blocks() * BLOCK_BYTES;

                if !metadata.is_dir() {
                    saved.files += 1;
                    saved.bytes += bytes / metadata.nlink().max(1);
                } else if Some(&path) != excluded.as_ref() {
                    saved.bytes += bytes;
                    directories.push(path);
                }
            }
        }
        Ok(saved)
    }
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> StepError {
    move |error| ErrorKind::Unreadable.because(format_args!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{DirBuilderExt, symlink};

    use super::*;

    #[test]
    fn size_counts_neither_holes_nor_links_nor_the_agents_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        fs::write(path.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(path.join("file"), path.join("link")).unwrap();
        symlink("/", path.join("root")).unwrap();
        File::create(path.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        fs::DirBuilder::new().mode(0o000).create(path.join(STAGING)).unwrap();
        let volume = Volume { name: "v".into(), ..Volume::default() };

        let saved = Mount { volume, path }.measure().unwrap();

        assert_eq!((saved.files, saved.bytes >> 20), (4, 1));
    }
}
