//! The names of secrets in the masters' store.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use mezzo_proto::v1::secret::Reference;

use crate::registry_host::normalize_registry_host;

/// Maximum size of a secret's value, which is also Linux's limit for an environment variable.
pub const SECRET_BYTES_MAX: usize = 128 << 10;
/// Maximum length of a name, without its version.
const NAME_BYTES_MAX: usize = 255;
/// Start of the names `service://SERVICE/ENDPOINT`. No user's secret has such a name.
pub const SERVICE_SCHEME: &str = "service://";
/// The name under which the app scheduler copies a role's backup storage for the role's services.
/// No user's secret has this name.
pub const BACKUP_STORAGE_SECRET: &str = "backup://storage";

/// `NAME` or `NAME@VERSION`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretName {
    /// The name, without a leading `/`.
    pub name: String,
    /// `None` stands for the current version.
    pub version: Option<u64>,
}

/// A text that names no secret in the store. An agent's own source of secrets may still accept the
/// text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretNameError {
    #[error("the secret's name has {0} bytes; the maximum is {NAME_BYTES_MAX}")]
    TooLong(usize),
    // The messages omit the text, because a user may have typed `NAME=VALUE`.
    #[error(
        "invalid name of a secret: use letters, digits, '-', '_', '.' and ':', with '/' between \
         parts, as in db/password"
    )]
    Syntax,
    #[error("invalid version of a secret: a positive number must follow '@', as in db/password@3")]
    Version,
    #[error(
        "invalid reference to a service: use service://SERVICE/ENDPOINT without a version, as in \
         service://db/password"
    )]
    Service,
}

impl SecretName {
    /// Reads a task's reference. Its `key` is the last part of the name, and either field may end
    /// in the version.
    ///
    /// # Errors
    /// The name or the version is invalid.
    pub fn from_reference(reference: &Reference) -> Result<Self, SecretNameError> {
        match (reference.key(), reference.name.split_once('@')) {
            ("", _) => reference.name.parse(),
            (key, Some((name, version))) => format!("{name}/{key}@{version}").parse(),
            (key, None) => format!("{}/{key}", reference.name).parse(),
        }
    }

    /// Returns the name of the login for the image registry at `HOST[:PORT]`.
    pub fn of_registry_login(host: &str) -> Self {
        Self { name: format!("registries/{}", normalize_registry_host(host)), version: None }
    }

    /// Returns the service, if the name is `service://SERVICE/ENDPOINT`.
    pub fn service(&self) -> Option<&str> {
        Some(self.name.strip_prefix(SERVICE_SCHEME)?.split_once('/')?.0)
    }

    /// Returns whether a scheduler keeps the secret as a copy of its own state.
    pub fn is_copy(&self) -> bool {
        self.service().is_some() || self.name == BACKUP_STORAGE_SECRET
    }
}

/// Returns the role of a service's own tasks. `parent` is the role of the apps that may refer to
/// the service.
pub fn service_role(parent: &str, service: &str) -> String {
    format!("{parent}/{service}")
}

impl FromStr for SecretName {
    type Err = SecretNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.strip_prefix('/').unwrap_or(text);
        let (name, version) = match text.split_once('@') {
            Some((name, version)) => (name, Some(parse_version(version)?)),
            None => (text, None),
        };

        if name.len() > NAME_BYTES_MAX {
            return Err(SecretNameError::TooLong(name.len()));
        }
        if let Some(path) = name.strip_prefix(SERVICE_SCHEME) {
            let (service, endpoint) = path.split_once('/').unwrap_or_default();
            if !is_part(service) || !is_part(endpoint) || version.is_some() {
                return Err(SecretNameError::Service);
            }
        } else if name != BACKUP_STORAGE_SECRET && !name.split('/').all(is_part) {
            return Err(SecretNameError::Syntax);
        }

        Ok(Self { name: name.to_owned(), version })
    }
}

fn parse_version(text: &str) -> Result<u64, SecretNameError> {
    text.parse().map(NonZeroU64::get).map_err(|_| SecretNameError::Version)
}

fn is_part(part: &str) -> bool {
    !matches!(part, "" | "." | "..")
        && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte))
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version {
            Some(version) => write!(f, "{}@{version}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_spellings_of_a_reference() {
        let expected = SecretName { name: "db/password".to_owned(), version: Some(3) };
        for (name, key) in [
            ("db/password@3", None),
            ("/db/password@3", None),
            ("db", Some("password@3")),
            ("db@3", Some("password")),
            ("", Some("db/password@3")),
        ] {
            let reference = Reference { name: name.to_owned(), key: key.map(str::to_owned) };
            assert_eq!(SecretName::from_reference(&reference).as_ref(), Ok(&expected));
        }
        assert_eq!(expected.to_string(), "db/password@3");
    }

    #[test]
    fn reference_to_a_service_has_one_endpoint_and_no_version() {
        let parse = |text: &str| text.parse::<SecretName>();
        assert_eq!(parse("/service://db/password").unwrap().service(), Some("db"));
        assert_eq!(parse("service:/db/password").unwrap().service(), None);
        for path in ["", "db", "db/", "/password", "db/a/b", "../password", "db/password@1"] {
            assert_eq!(
                parse(&format!("service://{path}")),
                Err(SecretNameError::Service),
                "{path}"
            );
        }
    }

    #[test]
    fn rejects_invalid_names() {
        for text in ["", "//a", "a/", "a/../b", "a b", "a=b", "a@", "a@0", "a@1@2", "@1"] {
            assert!(text.parse::<SecretName>().is_err(), "{text}");
        }
        assert_eq!("a".repeat(256).parse::<SecretName>(), Err(SecretNameError::TooLong(256)));
    }
}
