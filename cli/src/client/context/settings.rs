//! The name and the contents of a context.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use mezzo_sdk::IdentityFlags;
use serde::{Deserialize, Serialize};

/// The name of a context. It is also a valid name for a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct ContextName(String);

#[derive(Debug, thiserror::Error)]
#[error(
    "invalid context name {0:?}: must start with a letter or digit, and contain only letters, digits, '-', '_', '.' and '@'"
)]
pub(crate) struct InvalidName(String);

impl TryFrom<String> for ContextName {
    type Error = InvalidName;

    fn try_from(name: String) -> Result<Self, InvalidName> {
        let is_valid = name.starts_with(char::is_alphanumeric)
            && name.chars().all(|c| c.is_alphanumeric() || "-_.@".contains(c));
        if is_valid { Ok(Self(name)) } else { Err(InvalidName(name)) }
    }
}

impl FromStr for ContextName {
    type Err = InvalidName;

    fn from_str(name: &str) -> Result<Self, InvalidName> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for ContextName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The settings for one cluster. Each field is the default of the flag with the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Context {
    /// Addresses of the masters, in the notation of `--master`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) master: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) credential: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_ca: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_cert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_key: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_master_name: Option<String>,
    /// Default role of tasks, apps and services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    /// Default Unix user of tasks without an image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
}

impl Context {
    /// Takes the missing settings from `base`. A credential, token or certificate replaces all
    /// three in `base`, so that the client does not present two principals.
    pub(super) fn or(self, mut base: Context) -> Context {
        if self.credential.is_some() || self.token.is_some() || self.tls_cert.is_some() {
            base.credential = None;
            base.token = None;
            base.tls_cert = None;
            base.tls_key = None;
        }

        Context {
            master: self.master.or(base.master),
            credential: self.credential.or(base.credential),
            token: self.token.or(base.token),
            tls_ca: self.tls_ca.or(base.tls_ca),
            tls_cert: self.tls_cert.or(base.tls_cert),
            tls_key: self.tls_key.or(base.tls_key),
            tls_master_name: self.tls_master_name.or(base.tls_master_name),
            role: self.role.or(base.role),
            user: self.user.or(base.user),
        }
    }

    pub(super) fn identity(&self) -> IdentityFlags {
        let Context { credential, token, tls_ca, tls_cert, tls_key, tls_master_name, .. } =
            self.clone();
        IdentityFlags { credential, token, tls_ca, tls_cert, tls_key, tls_master_name }
    }

    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let Context { credential, token, tls_ca, tls_cert, tls_key, .. } = self;
        [credential, token, tls_ca, tls_cert, tls_key].into_iter().flatten()
    }
}
