//! The place in an S3 bucket that holds backups.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::printable;

/// S3 allows 1,024 bytes for a key, of which repositories and their files need about 400.
const TEXT_BYTES_MAX: usize = 512;
/// Enough for a chain of several certificates. A step must fit into a variable.
const CERTIFICATE_BYTES_MAX: usize = 16 * 1024;

/// A bucket, and all that a client needs to reach it apart from the secret key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    pub bucket: String,
    /// The directory of the repositories, without slashes at its ends. May be empty.
    #[serde(default)]
    pub prefix: String,
    /// The URL of the server, such as `https://s3.example.com:8443`. The default is Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub access_key: String,
    /// The authority that signed the server's certificate, in PEM. The default is the machine's
    /// list of authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_certificate: Option<String>,
}

/// The reason why a [`Storage`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    #[error("invalid storage '{0}': must have the form s3://BUCKET or s3://BUCKET/PREFIX")]
    Url(String),
    #[error(
        "invalid bucket '{0}': must have 3 to 63 letters, digits, dots, hyphens or underscores"
    )]
    Bucket(String),
    #[error(
        "invalid prefix '{0}': use letters, digits, dots, hyphens and underscores, with single \
         slashes between them"
    )]
    Prefix(String),
    /// Omits the value, because a URL may contain a password.
    #[error(
        "invalid endpoint: must have the form https://HOST[:PORT] or http://HOST[:PORT], without \
         a user or a path"
    )]
    Endpoint,
    #[error("invalid region '{0}': use letters, digits and hyphens, for example eu-central-1")]
    Region(String),
    #[error("invalid access key: must have 1 to {TEXT_BYTES_MAX} characters, and no spaces")]
    AccessKey,
    #[error(
        "invalid CA certificate: must be a PEM file of at most {CERTIFICATE_BYTES_MAX} bytes, \
         with certificates and without a private key"
    )]
    CaCertificate,
}

impl Storage {
    /// Returns the storage at `url`, which has the form `s3://bucket/prefix`.
    ///
    /// # Errors
    /// The URL or the access key is invalid.
    pub fn new(url: &str, access_key: &str) -> Result<Storage, StorageError> {
        let path = url.strip_prefix("s3://").ok_or_else(|| StorageError::Url(printable(url)))?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));

        let storage = Storage {
            bucket: bucket.to_owned(),
            prefix: prefix.trim_end_matches('/').to_owned(),
            access_key: access_key.to_owned(),
            ..Storage::default()
        };
        storage.validate()?;
        Ok(storage)
    }

    /// Checks all fields.
    ///
    /// # Errors
    /// A field is invalid.
    pub fn validate(&self) -> Result<(), StorageError> {
        if !(3..=63).contains(&self.bucket.len()) || !is_name(&self.bucket) {
            return Err(StorageError::Bucket(printable(&self.bucket)));
        }

        let is_path = self.prefix.len() <= TEXT_BYTES_MAX && self.prefix.split('/').all(is_name);
        if !self.prefix.is_empty() && !is_path {
            return Err(StorageError::Prefix(printable(&self.prefix)));
        }

        if self.endpoint.as_deref().is_some_and(|endpoint| !is_endpoint(endpoint)) {
            return Err(StorageError::Endpoint);
        }

        if let Some(region) = &self.region
            && !is_name(region)
        {
            return Err(StorageError::Region(printable(region)));
        }

        if !consists_of(&self.access_key, |byte| byte.is_ascii_graphic()) {
            return Err(StorageError::AccessKey);
        }

        if self.ca_certificate.as_deref().is_some_and(|pem| !is_certificate(pem)) {
            return Err(StorageError::CaCertificate);
        }
        Ok(())
    }

    /// Returns the URL of the server, without a slash at its end.
    pub fn endpoint_or_default(&self) -> &str {
        self.endpoint.as_deref().unwrap_or("https://s3.amazonaws.com").trim_end_matches('/')
    }
}

/// Writes `s3://bucket/prefix`.
impl fmt::Display for Storage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.prefix.is_empty() { "" } else { "/" };
        write!(formatter, "s3://{}{separator}{}", self.bucket, self.prefix)
    }
}

fn consists_of(text: &str, is_allowed: impl Fn(u8) -> bool) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Returns whether `text` is one component of a path, and needs no escaping in a URL.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    consists_of(text, is_allowed) && text != "." && text != ".."
}

fn is_endpoint(url: &str) -> bool {
    let Some(("http" | "https", address)) = url.split_once("://") else {
        return false;
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte);
    consists_of(address.trim_end_matches('/'), is_allowed)
}

fn is_certificate(pem: &str) -> bool {
    pem.len() <= CERTIFICATE_BYTES_MAX
        && pem.contains("-----BEGIN CERTIFICATE-----")
        && !pem.contains("PRIVATE KEY-----")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_bucket_and_prefix() {
        let storage = Storage::new("s3://backups/teams/shop/", "key").unwrap();

        assert_eq!((&*storage.bucket, &*storage.prefix), ("backups", "teams/shop"));
        assert_eq!(storage.to_string(), "s3://backups/teams/shop");
        assert_eq!(Storage::new("s3://backups", "key").unwrap().to_string(), "s3://backups");
    }

    #[test]
    fn rejects_urls_that_leave_the_prefix() {
        for url in ["backups", "s3://", "s3://backups/../a", "s3://backups//a", "s3://backups/a?b"]
        {
            assert!(Storage::new(url, "key").is_err(), "{url}");
        }
    }

    #[test]
    fn rejects_endpoint_with_password_or_path() {
        let validate = |endpoint: &str| {
            let storage = Storage::new("s3://backups", "key").unwrap();
            Storage { endpoint: Some(endpoint.to_owned()), ..storage }.validate()
        };

        assert_eq!(validate("http://[::1]:8333/"), Ok(()));
        for endpoint in ["host", "ftp://host", "https://me:secret@host", "https://host/bucket"] {
            assert_eq!(validate(endpoint), Err(StorageError::Endpoint), "{endpoint}");
        }
    }
}
