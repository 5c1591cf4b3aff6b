//! The flags that describe a storage, and the two secrets that belong to it.

use std::path::{Path, PathBuf};

use mezzo_backups::{Storage, StorageError};

use crate::app::read_secret;
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(crate) struct StorageFlags {
    /// Bucket, and the directory for the backups in it.
    #[arg(value_name = "s3://BUCKET[/PREFIX]")]
    url: String,

    /// URL of the S3 server, such as `https://s3.example.com` [default: Amazon S3]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,

    /// Region of the bucket, such as eu-central-1 [default: ask the server]
    #[arg(long, value_name = "NAME")]
    region: Option<String>,

    /// ID of the access key. The secret key comes from stdin, or from a hidden prompt.
    #[arg(long, value_name = "ID")]
    access_key: String,

    /// PEM file with the authority that signed the server's certificate [default: the public
    /// authorities]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,

    /// File with the password that encrypts the backups. Needed to read existing backups [default:
    /// the current password, or else a new password, which is printed]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl StorageFlags {
    /// Returns the storage, if all its flags are valid.
    pub(crate) fn storage(&self) -> Result<Storage, Failure> {
        let invalid = |error: StorageError| Failure::of(&error);
        let storage = Storage {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            ca_certificate: self.ca_file.as_deref().map(read_text).transpose()?,
            ..Storage::new(&self.url, &self.access_key).map_err(invalid)?
        };

        storage.validate().map_err(invalid)?;
        Ok(storage)
    }

    /// Reads the password of `--password-file`.
    pub(crate) fn password(&self) -> Result<Option<String>, Failure> {
        let Some(path) = &self.password_file else { return Ok(None) };
        match single_line(&read_text(path)?) {
            Some(password) => Ok(Some(password.to_owned())),
            None => Err(Failure::new(format!(
                "invalid --password-file {}: must have one line with the password",
                path.display()
            ))),
        }
    }
}

/// Reads the secret key of a storage from stdin, or from a hidden prompt on a terminal.
pub(crate) async fn read_secret_key() -> Result<String, Failure> {
    let input = read_secret("Secret key", false).await?;
    match str::from_utf8(&input).ok().and_then(single_line) {
        Some(key) => Ok(key.to_owned()),
        None => Err(Failure::new("invalid secret key: stdin must have one line with the key")),
    }
}

fn read_text(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path)
        .map_err(|error| Failure::from_error(format!("could not read {}", path.display()), &error))
}

/// Like restic, ignores the surrounding white space, and the byte order mark of Windows' editors.
fn single_line(text: &str) -> Option<&str> {
    let line = text.trim_start_matches('\u{feff}').trim();
    (!line.is_empty() && !line.contains(char::is_control)).then_some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_read_as_restic_reads_it() {
        assert_eq!(single_line("\u{feff} pä ss\r\n\n"), Some("pä ss"));
        for text in ["", " \n", "id\nkey\n"] {
            assert_eq!(single_line(text), None);
        }
    }
}
