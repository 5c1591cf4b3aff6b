//! Parsers for flags whose value is a JSON document, a file or a plugin socket.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_authorization::{Acls, AclsError};

use crate::{CurrentAcls, reload};

/// Parses a flag value that is a JSON object or the path of a JSON file, optionally prefixed with `file://`.
///
/// # Errors
/// The file cannot be read, or `parse` fails. The message names the file.
pub fn json_or_file<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, String> {
    match file_path(text) {
        Some(path) => parse_file(path, parse),
        None => parse(text),
    }
}

fn file_path(text: &str) -> Option<&Path> {
    let is_json = text.trim_start().starts_with('{');
    (!is_json).then(|| Path::new(text.strip_prefix("file://").unwrap_or(text)))
}

fn parse_file<T>(path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, String> {
    let (content, path) = (std::fs::read_to_string(path), path.display());
    let text = content.map_err(|error| format!("cannot read the file '{path}': {error}"))?;
    parse(&text).map_err(|error| format!("in the file '{path}': {error}"))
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
/// The socket's path is relative, or is not in a dedicated directory such as `/run/plugins`. To keep tasks from
/// reaching the plugin, Mezzo hides the socket's whole directory from them, so tasks must not need any other file in
/// it.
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
    Ok(match file_path(text) {
        Some(path) => {
            AclsFlag::File(reload::read(path, |path| parse_file(path, parse_acls))?.into())
        }
        None => AclsFlag::Fixed(Arc::new(parse_acls(text)?)),
    })
}

fn parse_acls(text: &str) -> Result<Acls, String> {
    text.parse().map_err(|error: AclsError| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_objects_and_files_by_any_path() {
        let read = |text: &str| json_or_file(text, |text| Ok(text.to_owned()));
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
