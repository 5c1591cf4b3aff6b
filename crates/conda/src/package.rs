//! A package with a known checksum.

use std::env::consts::ARCH;
use std::error::Error;
use std::fs::{self, Permissions};
use std::io::{self, Cursor, Read};
use std::os::unix::fs::PermissionsExt;
use std::panic;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bzip2::read::MultiBzDecoder;
use mezzo_atomic_file::Draft;
use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;
use tokio::task::JoinError;
use zip::ZipArchive;

use crate::Location;

const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// One build of a package for Linux on x86-64, and the file that Mezzo needs from it.
#[derive(Clone, Copy, Debug)]
pub struct Package {
    /// The name in the channel, which ends in `.conda` or `.tar.bz2`.
    pub file_name: &'static str,
    /// The SHA-256 hash of the package, in hexadecimal digits.
    pub sha256: &'static str,
    /// The length of the package.
    pub bytes: usize,
    /// The path of a regular file in the package.
    pub member: &'static str,
}

/// A failure to install a package. No message has the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("the package {package} does not run on {ARCH}")]
    Architecture { package: &'static str },

    #[error("could not download {package}")]
    Download { package: &'static str, source: Box<dyn Error + Send + Sync> },

    #[error("could not read {path}")]
    Read { path: PathBuf, source: io::Error },

    #[error("the package {package} has the wrong checksum")]
    Checksum { package: &'static str },

    #[error("could not write {path}")]
    Unpack { path: PathBuf, source: io::Error },
}

impl Package {
    /// True if packages run on this machine.
    pub const IS_SUPPORTED: bool = cfg!(target_arch = "x86_64");

    /// Verifies the package at `location`, and stores its [member](Self::member) as the executable
    /// file `target`. Does nothing if `target` exists, so that path must name the package's build.
    ///
    /// # Errors
    /// The package is unavailable, or has other content than expected, or the disk is full.
    pub async fn install(self, location: &Location, target: &Path) -> Result<(), PackageError> {
        let package = self.file_name;
        if !Package::IS_SUPPORTED {
            return Err(PackageError::Architecture { package });
        }
        if tokio::fs::try_exists(target).await.unwrap_or(false) {
            return Ok(());
        }

        let content = match location {
            Location::Url(url) => {
                let content = self.download(url).await;
                content.map_err(|source| PackageError::Download { package, source })?
            }
            Location::File(path) => {
                let content = self.read(path).await;
                content.map_err(|source| PackageError::Read { path: path.clone(), source })?
            }
        };

        let path = target.to_owned();
        blocking(move || {
            if hex::encode(Sha256::digest(&content)) != self.sha256 {
                return Err(PackageError::Checksum { package });
            }
            self.unpack(&content, &path).map_err(|source| PackageError::Unpack { path, source })
        })
        .await
    }

    /// Stops early if the response is longer than the package.
    async fn download(self, url: &str) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        let tls = blocking(|| mezzo_tls::https_config(&[], None)).await?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .connect_timeout(STALL_TIMEOUT)
            .read_timeout(STALL_TIMEOUT)
            .build()?;

        let receive = async {
            let mut response = client.get(url).send().await?.error_for_status()?;
            let mut content = Vec::with_capacity(self.bytes);
            while content.len() <= self.bytes
                && let Some(chunk) = response.chunk().await?
            {
                content.extend_from_slice(&chunk);
            }
            Ok(content)
        };
        Ok(receive.await.map_err(reqwest::Error::without_url)?)
    }

    async fn read(self, path: &Path) -> io::Result<Vec<u8>> {
        let file = tokio::fs::File::open(path).await?;
        let mut content = Vec::with_capacity(self.bytes);
        file.take(self.bytes as u64 + 1).read_to_end(&mut content).await?;
        Ok(content)
    }

    /// The newer format is a ZIP archive, in which a compressed tar archive holds the files.
    fn unpack(self, content: &[u8], target: &Path) -> io::Result<()> {
        let Some(name) = self.file_name.strip_suffix(".conda") else {
            return self.extract(MultiBzDecoder::new(content), target);
        };

        let mut outer = ZipArchive::new(Cursor::new(content)).map_err(io::Error::other)?;
        let inner = outer.by_name(&format!("pkg-{name}.tar.zst")).map_err(io::Error::other)?;
        self.extract(zstd::Decoder::new(inner)?, target)
    }

    fn extract(self, archive: impl Read, target: &Path) -> io::Result<()> {
        let mut archive = tar::Archive::new(archive);

        for entry in archive.entries()? {
            let mut entry = entry?;
            if entry.path()? == Path::new(self.member) {
                fs::create_dir_all(target.parent().unwrap_or(target))?;
                let mut draft = Draft::beside(target)?;
                io::copy(&mut entry, &mut draft)?;
                draft.set_permissions(Permissions::from_mode(0o755))?;
                return draft.commit(target);
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(payload)) => panic::resume_unwind(payload),
        // The runtime is shutting down, and drops this future next.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}
