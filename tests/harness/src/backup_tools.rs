//! The programs that tests and benchmarks of backups need: [`BackupTools`].

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::{JoinedCluster, installed};

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/backup_tools.sh");

/// SeaweedFS and restic from conda-forge, cached in the target directory.
pub struct BackupTools {
    directory: PathBuf,
}

impl BackupTools {
    /// Downloads the programs, unless they are cached.
    pub fn install() -> Result<Self> {
        Ok(Self { directory: installed("backup-tools", Path::new(INSTALLER))? })
    }

    /// Returns a copy of the package that agents download by default. An agent that gets this file
    /// verifies and runs the default program, without the internet.
    pub fn restic_package(&self) -> PathBuf {
        self.directory.join("restic.conda")
    }

    /// Gives the [package](Self::restic_package) to each machine that `cluster` adds from now on.
    pub fn supply(&self, cluster: &mut JoinedCluster) {
        cluster.set_variable("MEZZO_RESTIC", &self.restic_package().to_string_lossy());
    }

    pub fn restic(&self) -> PathBuf {
        self.directory.join("bin/restic")
    }

    pub(crate) fn seaweedfs(&self) -> PathBuf {
        self.directory.join("bin/weed")
    }
}
