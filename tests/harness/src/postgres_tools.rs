//! The software that tests and benchmarks of the package `postgres` need: [`PostgresTools`].

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::{JoinedServiceCluster, debian_image, installed};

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
        let sources = Path::new(SOURCES);
        Ok(Self {
            images: debian_image()?,
            environment: installed("postgres-client", &sources.join("psycopg_install.sh"))?,
        })
    }

    /// Starts a cluster that has the image and the package's downloads.
    pub fn start_cluster(&self, agent_count: usize) -> Result<JoinedServiceCluster> {
        let cluster = JoinedServiceCluster::start(agent_count, &["postgres"])?;
        cluster.add_image(&self.image())?;
        Ok(cluster)
    }

    /// Returns the archive of the image, in the format of `docker save`.
    pub fn image(&self) -> PathBuf {
        self.images.join(format!("{IMAGE}.tar"))
    }

    /// Returns the flags of `mezzo service create` that replace the internet. The cluster must have
    /// the [`image`](Self::image).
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
