//! The software that tests and benchmarks of the package `postgres` need: [`PostgresTools`].

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::{JoinedServiceCluster, bash_with_downloads, binary, output};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
const IMAGE: &str = "debian:13";

/// A stand-in for the package's base image, and the driver psycopg. Both are cached in the target
/// directory.
pub struct PostgresTools {
    images: PathBuf,
    environment: PathBuf,
}

impl PostgresTools {
    /// Builds the image and downloads the driver, unless they are cached.
    pub fn install() -> Result<Self> {
        Ok(Self {
            images: install("debian_image.sh", "debian-image")?,
            environment: install("psycopg_install.sh", "psycopg")?,
        })
    }

    /// Starts a cluster that has the image and the package's downloads.
    pub fn start_cluster(&self, agent_count: usize) -> Result<JoinedServiceCluster> {
        let cluster = JoinedServiceCluster::start(agent_count, &["postgres"])?;
        cluster.add_image(&self.images, IMAGE)?;
        Ok(cluster)
    }

    /// Returns the flags of `mezzo service create` that keep a [`cluster`](Self::start_cluster)
    /// from using the internet.
    pub fn software_flags(cluster: &JoinedServiceCluster) -> String {
        format!("--set image={IMAGE} --set mirror={}", cluster.mirror.url())
    }

    /// Returns a Python interpreter that has psycopg.
    pub fn python(&self) -> PathBuf {
        self.environment.join("bin/python")
    }

    /// Returns the virtual environment of [`python`](Self::python).
    pub(crate) fn environment(&self) -> &Path {
        &self.environment
    }
}

/// Lets `script` fill the directory `name` in the target directory, and returns that directory.
fn install(script: &str, name: &str) -> Result<PathBuf> {
    let mezzo = binary("mezzo")?;
    let target = mezzo.ancestors().nth(2).context("mezzo is not in a target directory")?;
    let directory = target.join(name);

    let result = output(bash_with_downloads().arg(format!("{SOURCES}/{script}")).arg(&directory))?;
    ensure!(result.status.success(), "{script}: {}", String::from_utf8_lossy(&result.stderr));
    Ok(directory)
}
