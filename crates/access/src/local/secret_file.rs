//! Reading files that contain secrets.

use std::io;
use std::path::{Path, PathBuf};

use http::HeaderValue;
use serde::de::DeserializeOwned;

/// Failure to load a credentials file. The messages never contain a secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    #[error("cannot read the credentials in {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is invalid at line {line}, column {column}; expected JSON such as {example}")]
    Format { path: PathBuf, example: &'static str, line: usize, column: usize },
    #[error(
        "invalid token in {path}: it is empty or contains characters not allowed in an HTTP header"
    )]
    Token { path: PathBuf },
    #[error("{path} has an invalid entry for '{principal}': {problem}")]
    Entry { path: PathBuf, principal: String, problem: CredentialError },
}

/// Reason why an entry of a credentials file is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("the principal is empty")]
    EmptyPrincipal,
    #[error("the principal must not contain a colon")]
    Colon,
    #[error("the secret is empty")]
    EmptySecret,
    #[error("the principal and the secret together must not exceed {limit} bytes")]
    TooLong { limit: usize },
    #[error("the secret begins with $argon2 but is not a valid hash")]
    InvalidHash,
    #[error("the principal is listed twice")]
    Duplicate,
}

/// Reads a token and returns it as an `Authorization` header.
pub(crate) fn read_token(path: &Path) -> Result<HeaderValue, SecretFileError> {
    let (path, text) = open(path)?;
    bearer(&text).ok_or_else(|| SecretFileError::Token { path: path.to_owned() })
}

/// Reads a token again. Returns `None` if the file is missing or invalid.
pub(crate) fn reread_token(path: &Path) -> Option<HeaderValue> {
    bearer(&std::fs::read(without_scheme(path)).ok()?)
}

fn bearer(text: &[u8]) -> Option<HeaderValue> {
    let token = Some(text.trim_ascii()).filter(|token| !token.is_empty())?;
    HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()
}

fn without_scheme(path: &Path) -> &Path {
    path.to_str().and_then(|path| path.strip_prefix("file://")).map_or(path, Path::new)
}

/// Returns the path without `file://`, and the file's content.
fn open(path: &Path) -> Result<(&Path, Vec<u8>), SecretFileError> {
    let path = without_scheme(path);
    let read_error = |source| SecretFileError::Read { path: path.to_owned(), source };
    let text = read_secret(path).map_err(read_error)?;
    Ok((path, text))
}

/// Reads a private file. Warns if other users have access to it.
pub(crate) fn read_secret(path: &Path) -> io::Result<Vec<u8>> {
    let text = std::fs::read(path)?;
    warn_unless_private(path);
    Ok(text)
}

/// Logs a warning if other users have access to a file that contains secrets.
pub fn warn_unless_private(path: &Path) {
    if is_shared(path) {
        let path = path.display();
        tracing::warn!("other users can read the secrets in {path}; run: chmod 600 {path}");
    }
}

#[cfg(unix)]
fn is_shared(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0)
}

/// The access control lists of Windows are not inspected.
#[cfg(windows)]
fn is_shared(_: &Path) -> bool {
    false
}

/// Reads a JSON file; errors show `example` as the expected format. Accepts `file:///path`, as
/// Mesos does.
pub(crate) fn read<T: DeserializeOwned>(
    path: &Path,
    example: &'static str,
) -> Result<T, SecretFileError> {
    let (path, text) = open(path)?;
    serde_json::from_slice(&text).map_err(|error| SecretFileError::Format {
        path: path.to_owned(),
        example,
        line: error.line(),
        column: error.column(),
    })
}
