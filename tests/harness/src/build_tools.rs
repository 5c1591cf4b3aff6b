//! The packages that tests and benchmarks of builds need: [`BuildTools`].

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::{JoinedCluster, bash_with_downloads, binary, output};

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/build_tools.sh");

/// The packages of Buildah and its libraries from conda-forge, cached in the target directory.
pub struct BuildTools {
    directory: PathBuf,
}

impl BuildTools {
    /// Downloads the packages, unless they are cached.
    pub fn install() -> Result<Self> {
        let mezzo = binary("mezzo")?;
        let target = mezzo.ancestors().nth(2).context("mezzo is not in a target directory")?;
        let directory = target.join("build-tools");

        let result = output(bash_with_downloads().arg(INSTALLER).arg(&directory))?;
        ensure!(result.status.success(), "{}", String::from_utf8_lossy(&result.stderr));
        Ok(Self { directory })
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
