//! The origin of the program restic.

use std::env::consts::ARCH;
use std::error::Error;
use std::fs::{self, File, Permissions};
use std::io::{self, Cursor, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, panic};

use mezzo_atomic_file::Draft;
use sha2::{Digest, Sha256};
use tokio::task::JoinError;
use zip::ZipArchive;

use crate::output::Version;

/// The package of conda-forge that the tests run.
const PACKAGE: &str = "restic-0.18.1-ha8f183a_0";
const PACKAGE_SHA256: &str = "1e2d4fe6361205cc1e40282284fe616f504999368f5bed1a5791b670a63f451c";
const PACKAGE_BYTES: usize = 9_392_731;
const PACKAGE_ARCH: &str = "x86_64";
const CHANNEL: &str = "https://conda.anaconda.org/conda-forge/linux-64";

/// The default on other architectures.
const SYSTEM_PROGRAM: &str = "/usr/bin/restic";
/// The first version with all options and messages that this crate uses.
const VERSION_MIN: [u32; 2] = [0, 18];
const ELF_MAGIC: &[u8] = b"\x7fELF";
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The value of the flag `--restic`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The HTTP or HTTPS address of the default package.
    Url(String),
    /// The absolute path of the default package, or of any recent restic program.
    File(PathBuf),
}

/// A failure to provide restic. No message has the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error("must be an absolute path, or begin with http:// or https://")]
    Syntax,

    #[error(
        "could not download restic; on a machine without internet access, set --restic to a copy \
         of {PACKAGE}.conda"
    )]
    Download(#[source] Box<dyn Error + Send + Sync>),

    #[error("could not use {path}; set --restic to restic 0.18 or later, or to {PACKAGE}.conda")]
    File { path: PathBuf, source: io::Error },

    #[error("the package of restic has the wrong checksum; set --restic to {PACKAGE}.conda")]
    Checksum,

    #[error("the package of restic does not run on {ARCH}; set --restic to restic 0.18 or later")]
    Architecture,

    #[error("{0} is not restic 0.18 or later; install a newer version, and set --restic to it")]
    Version(PathBuf),

    #[error("could not unpack restic into {directory}")]
    Unpack { directory: PathBuf, source: io::Error },
}

impl Source {
    /// Returns the value without the parts of a URL that may be secret: its login and its query.
    pub fn redacted(&self) -> String {
        let Source::Url(text) = self else { return self.to_string() };
        let url = reqwest::Url::parse(text);
        url.map(|url| url.origin().ascii_serialization() + url.path()).unwrap_or_default()
    }

    /// Returns the path of the program. A package is verified and unpacked into `directory`, once.
    ///
    /// # Errors
    /// The source is unavailable, or has other content than expected, or the disk is full.
    pub async fn install(&self, directory: &Path) -> Result<PathBuf, InstallError> {
        let target = directory.join(PACKAGE);

        match self.clone() {
            Source::File(path) => blocking(move || install_file(path, target)).await,
            Source::Url(url) => {
                if tokio::fs::try_exists(&target).await.unwrap_or(false) {
                    return Ok(target);
                }

                let package = download(&url).await.map_err(InstallError::Download)?;
                blocking(move || install_package(&package, target)).await
            }
        }
    }
}

impl Default for Source {
    fn default() -> Source {
        if ARCH == PACKAGE_ARCH {
            Source::Url(format!("{CHANNEL}/{PACKAGE}.conda"))
        } else {
            Source::File(SYSTEM_PROGRAM.into())
        }
    }
}

impl FromStr for Source {
    type Err = InstallError;

    fn from_str(text: &str) -> Result<Source, InstallError> {
        if text.starts_with("http://") || text.starts_with("https://") {
            Ok(Source::Url(text.to_owned()))
        } else if text.starts_with('/') {
            Ok(Source::File(text.into()))
        } else {
            Err(InstallError::Syntax)
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Url(url) => formatter.write_str(url),
            Source::File(path) => write!(formatter, "{}", path.display()),
        }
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

/// Stops early if the response is longer than the package.
async fn download(url: &str) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
    let tls = blocking(|| mezzo_tls::https_config(&[], None)).await?;
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .connect_timeout(STALL_TIMEOUT)
        .read_timeout(STALL_TIMEOUT)
        .build()?;

    let receive = async {
        let mut response = client.get(url).send().await?.error_for_status()?;
        let mut package = Vec::with_capacity(PACKAGE_BYTES);
        while package.len() <= PACKAGE_BYTES
            && let Some(chunk) = response.chunk().await?
        {
            package.extend_from_slice(&chunk);
        }
        Ok(package)
    };
    Ok(receive.await.map_err(reqwest::Error::without_url)?)
}

fn install_file(path: PathBuf, target: PathBuf) -> Result<PathBuf, InstallError> {
    let unusable = |source| InstallError::File { path: path.clone(), source };
    let read = |bytes_max: usize| -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        File::open(&path)?.take(bytes_max as u64).read_to_end(&mut content)?;
        Ok(content)
    };

    if read(ELF_MAGIC.len()).map_err(unusable)? == ELF_MAGIC {
        let output = Command::new(&path).args(["version", "--json"]).env_clear().output();
        let is_recent = is_recent(&output.map_err(unusable)?.stdout);
        return if is_recent { Ok(path) } else { Err(InstallError::Version(path)) };
    }

    if target.exists() {
        return Ok(target);
    }
    install_package(&read(PACKAGE_BYTES + 1).map_err(unusable)?, target)
}

/// Judges the output of `restic version --json`. Old versions print plain text.
fn is_recent(output: &[u8]) -> bool {
    let Ok(Version { version }) = serde_json::from_slice(output) else { return false };
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    numbers.as_slice() >= VERSION_MIN.as_slice()
}

fn install_package(package: &[u8], target: PathBuf) -> Result<PathBuf, InstallError> {
    if ARCH != PACKAGE_ARCH {
        return Err(InstallError::Architecture);
    }
    if hex::encode(Sha256::digest(package)) != PACKAGE_SHA256 {
        return Err(InstallError::Checksum);
    }

    let directory = target.parent().unwrap_or(&target).to_owned();
    let unpacked = fs::create_dir_all(&directory).and_then(|()| unpack(package, &target));
    unpacked.map_err(|source| InstallError::Unpack { directory, source })?;
    Ok(target)
}

/// A package of conda is a ZIP archive, in which a compressed tar archive holds the files.
fn unpack(package: &[u8], target: &Path) -> io::Result<()> {
    let mut outer = ZipArchive::new(Cursor::new(package)).map_err(io::Error::other)?;
    let compressed = outer.by_name(&format!("pkg-{PACKAGE}.tar.zst")).map_err(io::Error::other)?;
    let mut inner = tar::Archive::new(zstd::Decoder::new(compressed)?);

    for entry in inner.entries()? {
        let mut entry = entry?;
        if entry.path()? == Path::new("bin/restic") {
            let mut draft = Draft::beside(target)?;
            io::copy(&mut entry, &mut draft)?;
            draft.set_permissions(Permissions::from_mode(0o755))?;
            return draft.commit(target);
        }
    }
    Err(io::ErrorKind::NotFound.into())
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

    #[test]
    fn redacts_login_and_query() {
        let source: Source = "https://me:secret@host:8/restic.conda?token=secret".parse().unwrap();

        assert_eq!(source.redacted(), "https://host:8/restic.conda");
    }

    #[tokio::test]
    async fn installs_nothing_from_another_package() {
        let directory = tempfile::tempdir().unwrap();
        let package = directory.path().join("restic.conda");
        fs::write(&package, "PK").unwrap();

        let result = Source::File(package).install(&directory.path().join("programs")).await;

        assert!(matches!(result, Err(InstallError::Checksum | InstallError::Architecture)));
        assert!(!directory.path().join("programs").exists());
    }
}
