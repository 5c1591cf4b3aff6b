//! The stored form of an attachment.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_atomic_file::Draft;
use serde::{Deserialize, Serialize};

use super::plugin::Plugin;
use crate::blocking;

const EXTENSION: &str = "json";
const DRAFT_EXTENSION: &str = "draft";

/// The data for an unmount. It does not depend on `--volume-drivers`, which may have changed by
/// then.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) container: String,
    /// Position among the container's external volumes.
    pub(super) index: usize,
    pub(super) role: String,
    pub(super) plugin: Plugin,
    /// The plugin's name of the volume.
    pub(super) volume: String,
    /// True once the container may use the volume.
    pub(super) is_mounted: bool,
    /// The volume's mount point on the host. A plugin may also provide a plain directory.
    pub(super) mount: Option<PathBuf>,
}

impl Record {
    /// Returns the id by which the plugin tells the users of a volume apart.
    pub(super) fn mount_id(&self) -> String {
        format!("{}-{}", self.container, self.index)
    }

    fn path(&self, directory: &Path) -> PathBuf {
        directory.join(format!("{}.{EXTENSION}", self.mount_id()))
    }

    pub(super) async fn save(&self, directory: &Path) -> io::Result<()> {
        tokio::fs::create_dir_all(directory).await?;
        let path = self.path(directory);
        let content = serde_json::to_vec(self)?;
        let write = move || {
            let mut draft = Draft::at(&path.with_extension(DRAFT_EXTENSION), 0o600)?;
            io::Write::write_all(&mut draft, &content)?;
            draft.commit(&path)
        };
        blocking::spawn(write).await?
    }

    pub(super) async fn remove(&self, directory: &Path) -> io::Result<()> {
        match tokio::fs::remove_file(self.path(directory)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Deletes the drafts that a crash has left. Blocks.
    pub(super) fn remove_drafts(directory: &Path) -> io::Result<()> {
        for path in files(directory, DRAFT_EXTENSION)? {
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Reads all records. Also works while another process changes them. Blocks.
    pub(super) fn load_all(directory: &Path) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        for path in files(directory, EXTENSION)? {
            let content = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                content => content?,
            };
            match serde_json::from_slice(&content) {
                Ok(record) => records.push(record),
                Err(error) => tracing::error!(
                    ?path, %error,
                    "the record of an external volume is damaged; unmount the volume after its task has ended, and delete the file"
                ),
            }
        }
        Ok(records)
    }
}

fn files(directory: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == extension) {
            paths.push(path);
        }
    }
    Ok(paths)
}
