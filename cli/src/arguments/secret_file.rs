//! The flags `--secret-file` and `--secret`, which give a secret to a task.

use std::str::FromStr;

use mezzo_apps_model::{FileMode, FileModeError};

/// A value of the form `SECRET:PATH[:mode=OCTAL]`.
#[derive(Clone, Debug)]
pub(crate) struct SecretFile {
    pub(crate) secret: String,
    pub(crate) path: String,
    pub(crate) mode: Option<FileMode>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretFileError {
    #[error("use SECRET:PATH[:mode=OCTAL], for example tls/key:/run/secrets/key")]
    Syntax,
    #[error(transparent)]
    Mode(#[from] FileModeError),
}

impl FromStr for SecretFile {
    type Err = SecretFileError;

    /// Splits at the last colons, because the name of a registry's login may contain a port.
    fn from_str(text: &str) -> Result<Self, SecretFileError> {
        let (text, mode) = match text.rsplit_once(":mode=") {
            Some((text, mode)) => (text, Some(mode.parse()?)),
            None => (text, None),
        };
        match text.rsplit_once(':') {
            None | Some(("", _) | (_, "" | "ro" | "rw")) => Err(SecretFileError::Syntax),
            Some((secret, path)) => {
                Ok(SecretFile { secret: secret.to_owned(), path: path.to_owned(), mode })
            }
        }
    }
}

/// Parses `NAME=SECRET`.
pub(crate) fn parse_secret_variable(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        None | Some(("", _) | (_, "")) => {
            Err("use NAME=SECRET with a name from `mezzo secret set`, as in PASSWORD=db/password")
        }
        Some((name, secret)) => Ok((name.to_owned(), secret.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_name_path_and_mode() {
        let file: SecretFile = "registries/host:5000:/login:mode=600".parse().unwrap();
        assert_eq!((&*file.secret, &*file.path), ("registries/host:5000", "/login"));
        assert_eq!(file.mode.map(FileMode::bits), Some(0o600));
        for text in ["key", "key:mode=600", "key:/key:ro", "key:/key:mode=9"] {
            text.parse::<SecretFile>().expect_err(text);
        }
    }
}
