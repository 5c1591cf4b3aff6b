//! Parsers for flags whose value is a JSON document, a file or a plugin socket.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs, io};

use mezzo_authorization::Acls;

use crate::{CurrentAcls, reload};

/// Failure to load the file that a flag names. The messages include their cause, because clap
/// prints no sources.
#[derive(Debug, thiserror::Error)]
enum FileError<E> {
    #[error("cannot read the file '{path}': {cause}")]
    Read { path: PathBuf, cause: io::Error },
    #[error("in the file '{path}': {cause}")]
    Invalid { path: PathBuf, cause: E },
}

/// Parses a flag value that is a JSON object or the path of a JSON file, optionally prefixed with
/// `file://`.
///
/// # Errors
/// The file cannot be read, or `parse` fails. The message names the file.
pub fn json_or_file<T, E: fmt::Display>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, String> {
    match file_path(text) {
        Some(path) => parse_file(path, parse).map_err(|error| error.to_string()),
        None => parse(text).map_err(|error| error.to_string()),
    }
}

fn file_path(text: &str) -> Option<&Path> {
    let is_json = text.trim_start().starts_with('{');
    (!is_json).then(|| Path::new(text.strip_prefix("file://").unwrap_or(text)))
}

fn parse_file<T, E>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<T, FileError<E>> {
    let text = fs::read_to_string(path)
        .map_err(|cause| FileError::Read { path: path.to_owned(), cause })?;
    parse(&text).map_err(|cause| FileError::Invalid { path: path.to_owned(), cause })
}

/// The value of `--acls`: the ACLs themselves, or a plugin that provides them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AclsFlag {
    Fixed(Arc<Acls>),
    /// The content of a file, which [`reload_files`](crate::reload_files) updates.
    File(CurrentAcls),
    /// The socket of an authorizer plugin.
    Authorizer(PathBuf),
}

impl fmt::Display for AclsFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(acls) => acls.fmt(f),
            Self::File(acls) => acls.snapshot().fmt(f),
            Self::Authorizer(socket) => write!(f, "{SOCKET_SCHEME}{}", socket.display()),
        }
    }
}

/// Prefix of a plugin's address.
const SOCKET_SCHEME: &str = "unix://";

/// Returns the socket path if a flag value names a plugin (`unix:///path`).
pub fn plugin_socket(value: &Path) -> Option<PathBuf> {
    value.to_str()?.strip_prefix(SOCKET_SCHEME).map(PathBuf::from)
}

/// Parses a flag that names a file, a directory or a plugin's socket.
///
/// # Errors
/// The socket's path is relative, or is not in a dedicated directory such as `/run/plugins`. To
/// keep tasks from reaching the plugin, Mezzo hides the socket's whole directory from them, so
/// tasks must not need any other file in it.
pub fn path_flag(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(text);
    match plugin_socket(&path) {
        Some(socket) if !socket.is_absolute() || socket.components().count() < 4 => Err(format!(
            "invalid plugin socket '{text}': the path must be absolute and in a dedicated \
             directory, such as unix:///run/plugins/socket"
        )),
        _ => Ok(path),
    }
}

/// Parses `--acls`.
///
/// # Errors
/// The value is not valid ACLs, a file with valid ACLs, or a plugin socket.
pub fn acls_flag(text: &str) -> Result<AclsFlag, String> {
    if let Some(socket) = plugin_socket(&path_flag(text)?) {
        return Ok(AclsFlag::Authorizer(socket));
    }
    let Some(path) = file_path(text) else {
        let acls = text.parse::<Acls>().map_err(|error| error.to_string())?;
        return Ok(AclsFlag::Fixed(Arc::new(acls)));
    };
    let acls = reload::read(path, |path| parse_file(path, str::parse::<Acls>));
    Ok(AclsFlag::File(acls.map_err(|error| error.to_string())?.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_objects_and_files_by_any_path() {
        let read = |text: &str| json_or_file(text, str::parse::<String>);
        assert_eq!(read(" {}"), Ok(" {}".to_owned()));
        // Tests run in the directory of their crate.
        let absolute = std::env::current_dir().expect("a directory").join("Cargo.toml");
        for path in ["Cargo.toml", &absolute.display().to_string()] {
            assert!(read(path).expect(path).contains("mezzo-access"), "{path}");
        }
        assert!(
            read("acls.json").expect_err("no file").contains("cannot read the file 'acls.json'")
        );
    }

    #[test]
    fn plugin_socket_requires_dedicated_directory() {
        let socket = PathBuf::from("/run/plugins/acls");
        assert_eq!(acls_flag("unix:///run/plugins/acls"), Ok(AclsFlag::Authorizer(socket)));
        for bad in ["unix:///run/acls", "unix://run/plugins/acls", "unix://"] {
            assert!(acls_flag(bad).expect_err(bad).contains("dedicated directory"));
            path_flag(bad).expect_err(bad);
        }
        assert_eq!(path_flag("/run/secrets"), Ok("/run/secrets".into()));
    }
}
