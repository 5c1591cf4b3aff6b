//! The origin of the program restic.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use mezzo_conda::{Location, LocationError, Package, PackageError};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::output::Version;

/// The package that the tests run.
const PACKAGE: Package = Package {
    file_name: "restic-0.18.1-ha8f183a_0.conda",
    sha256: "1e2d4fe6361205cc1e40282284fe616f504999368f5bed1a5791b670a63f451c",
    bytes: 9_392_731,
    member: "bin/restic",
};

/// The default on machines on which the package does not run.
const SYSTEM_PROGRAM: &str = "/usr/bin/restic";
/// The first version with all options and messages that this crate uses.
const VERSION_MIN: [u32; 2] = [0, 18];
const ELF_MAGIC: &[u8] = b"\x7fELF";

/// The value of the flag `--restic`: the location of the default package, or the path of any recent
/// restic program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source(Location);

/// A failure to provide restic. No message has the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(
        "could not install restic; on a machine without internet access, set --restic to a copy \
         of {}",
        PACKAGE.file_name
    )]
    Package(#[source] PackageError),

    #[error("could not use {path}; set --restic to restic 0.18 or later, or to its package")]
    File { path: PathBuf, source: io::Error },

    #[error("{0} is not restic 0.18 or later; install a newer version, and set --restic to it")]
    Version(PathBuf),
}

impl Source {
    /// Returns the value without the parts of a URL that may be secret: its login and its query.
    pub fn redacted(&self) -> String {
        self.0.redacted()
    }

    /// Returns the path of the program. A package is verified and unpacked into `directory`, once.
    ///
    /// # Errors
    /// The source is unavailable, or has other content than expected, or the disk is full.
    pub async fn install(&self, directory: &Path) -> Result<PathBuf, InstallError> {
        if let Location::File(path) = &self.0 {
            let version = version_of(path).await;
            match version.map_err(|source| InstallError::File { path: path.clone(), source })? {
                Some(version) if is_recent(&version) => return Ok(path.clone()),
                Some(_) => return Err(InstallError::Version(path.clone())),
                None => {}
            }
        }

        let target = directory.join(PACKAGE.file_name.trim_end_matches(".conda"));
        PACKAGE.install(&self.0, &target).await.map_err(InstallError::Package)?;
        Ok(target)
    }
}

impl Default for Source {
    fn default() -> Source {
        if Package::IS_SUPPORTED {
            Source(Location::channel().join(PACKAGE.file_name))
        } else {
            Source(Location::File(SYSTEM_PROGRAM.into()))
        }
    }
}

impl FromStr for Source {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Source, LocationError> {
        text.parse().map(Source)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, formatter)
    }
}

/// Returns the output of `restic version --json`, or `None` if the file is not a program.
async fn version_of(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut magic = Vec::new();
    File::open(path).await?.take(ELF_MAGIC.len() as u64).read_to_end(&mut magic).await?;
    if magic != ELF_MAGIC {
        return Ok(None);
    }

    let output = Command::new(path).args(["version", "--json"]).env_clear().output().await?;
    Ok(Some(output.stdout))
}

/// Judges the output of `restic version --json`. Old versions print plain text.
fn is_recent(output: &[u8]) -> bool {
    let Ok(Version { version }) = serde_json::from_slice(output) else { return false };
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    numbers.as_slice() >= VERSION_MIN.as_slice()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_recent_versions() {
        assert!(is_recent(br#"{"version":"0.18.1 (2c4a49a-dirty)"}"#));
        assert!(is_recent(br#"{"version":"1.0.0"}"#));
        assert!(!is_recent(br#"{"version":"0.9.6"}"#));
        assert!(!is_recent(b"restic 0.14.0 compiled with go1.19.8 on linux/amd64"));
    }

    #[tokio::test]
    async fn installs_nothing_from_another_package() {
        let directory = tempfile::tempdir().unwrap();
        let package = directory.path().join("restic.conda");
        std::fs::write(&package, "PK").unwrap();
        let programs = directory.path().join("programs");

        let error = Source(Location::File(package)).install(&programs).await.unwrap_err();

        let InstallError::Package(error) = error else { panic!("{error}") };
        assert!(matches!(error, PackageError::Checksum { .. } | PackageError::Architecture { .. }));
        assert!(!programs.exists());
    }
}
