//! The packages that tests and benchmarks of builds need: [`BuildTools`].

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::{JoinedCluster, installed};

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/build_tools.sh");

/// The packages of Buildah and its libraries from conda-forge, cached in the target directory.
pub struct BuildTools {
    directory: PathBuf,
}

impl BuildTools {
    /// Downloads the packages, unless they are cached.
    pub fn install() -> Result<Self> {
        Ok(Self { directory: installed("build-tools", Path::new(INSTALLER))? })
    }

    /// Returns the value for `MEZZO_BUILD_PACKAGES`: a directory with the packages that agents
    /// download by default. An agent then verifies and runs the default program, without the
    /// internet.
    pub fn packages(&self) -> PathBuf {
        self.directory.clone()
    }

    /// Gives the [packages](Self::packages) to each machine that `cluster` adds from now on.
    pub fn supply(&self, cluster: &mut JoinedCluster) {
        cluster.set_variable("MEZZO_BUILD_PACKAGES", &self.directory.to_string_lossy());
    }
}
