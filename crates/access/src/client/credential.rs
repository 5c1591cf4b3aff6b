//! A client's credential for HTTP basic authentication.

use std::fmt;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use serde::Deserialize;

use crate::local::secret_file::{self, CredentialError, SecretFileError};

const EXAMPLE: &str = r#"{"principal": "ops", "secret": "…"}"#;

/// Maximum size of a principal and its secret together. It limits the work that a wrong credential
/// causes. A larger credential makes its file invalid, and gets 401 in a request.
const CREDENTIAL_BYTES_MAX: usize = 4096;

/// A principal and its secret.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Credential {
    pub(crate) principal: String,
    pub(crate) secret: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({})", self.principal)
    }
}

impl Credential {
    /// Creates a credential. The principal must not contain a colon, which separates it from the
    /// secret on the wire.
    pub fn new(principal: impl Into<String>, secret: impl Into<String>) -> Self {
        Self { principal: principal.into(), secret: secret.into() }
    }

    /// Reads a file in the format of Mesos' `--credential`: `{"principal": "ops", "secret": "…"}`.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        let credential: Self = secret_file::read(path, EXAMPLE)?;
        if let Err(problem) = credential.validate() {
            let principal = credential.principal;
            return Err(SecretFileError::Entry { path: path.to_owned(), principal, problem });
        }
        Ok(credential)
    }

    pub(crate) fn validate(&self) -> Result<(), CredentialError> {
        if self.principal.is_empty() {
            Err(CredentialError::EmptyPrincipal)
        } else if self.principal.contains(':') {
            Err(CredentialError::Colon)
        } else if self.secret.is_empty() {
            Err(CredentialError::EmptySecret)
        } else if self.principal.len() + self.secret.len() > CREDENTIAL_BYTES_MAX {
            Err(CredentialError::TooLong { limit: CREDENTIAL_BYTES_MAX })
        } else {
            Ok(())
        }
    }

    /// Returns the value of the `Authorization` header (RFC 7617).
    pub fn authorization(&self) -> HeaderValue {
        let Self { principal, secret } = self;
        let header = format!("Basic {}", BASE64_STANDARD.encode(format!("{principal}:{secret}")));
        // Base64 is always a valid header value.
        let mut value = HeaderValue::try_from(header).unwrap_or(HeaderValue::from_static("Basic"));
        value.set_sensitive(true);
        value
    }

    /// Parses an `Authorization` header. Returns `None` unless it is valid basic authentication.
    #[cfg(feature = "server")]
    pub(crate) fn from_header(value: &HeaderValue) -> Option<Self> {
        // Base64 adds a third. Check the length first, because anonymous callers choose it.
        if value.len() > 2 * CREDENTIAL_BYTES_MAX {
            return None;
        }
        let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
        let (principal, secret) = text.split_once(':')?;
        Some(Self::new(principal, secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Credential, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("written");
        Credential::read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_file_without_leaking_secret() {
        let credential = read(r#"{"principal":"ops","secret":"hunter2"}"#).expect("valid");
        assert_eq!(credential, Credential::new("ops", "hunter2"));
        assert_eq!(
            format!("{credential:?} {:?}", credential.authorization()),
            "Credential(ops) Sensitive"
        );

        for (bad, part) in [
            ("ops hunter2", "expected JSON"),
            (r#"{"principal":"ops","secret":"hunter2","x":1}"#, "expected JSON"),
            (r#"{"principal":"o:s","secret":"hunter2"}"#, "contain a colon"),
            (r#"{"principal":"","secret":"hunter2"}"#, "is empty"),
            (r#"{"principal":"ops","secret":""}"#, "secret is empty"),
        ] {
            let error = read(bad).expect_err(bad);
            assert!(error.contains(part) && !error.contains("hunter2"), "{error}");
        }
    }

    /// The example of RFC 7617.
    #[test]
    fn encodes_basic_authorization_header() {
        let credential = Credential::new("Aladdin", "open sesame");
        assert_eq!(credential.authorization(), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
    }

    #[cfg(feature = "server")]
    #[test]
    fn parses_only_valid_authorization_headers() {
        let credential = Credential::new("ops", "a:b");
        assert_eq!(Credential::from_header(&credential.authorization()), Some(credential));
        for bad in ["", "Basic", "Basic !", "Bearer b3BzOmE=", "Basic b3Bz", "Basic /w=="] {
            assert_eq!(Credential::from_header(&HeaderValue::from_static(bad)), None, "{bad}");
        }
    }

    /// The attack: anonymous callers keep a master busy with decoding and hashing huge credentials.
    #[cfg(feature = "server")]
    #[test]
    fn refuses_oversized_credentials() {
        let with_secret = |bytes| Credential::new("ops", "x".repeat(bytes));
        let longest = with_secret(CREDENTIAL_BYTES_MAX - "ops".len());
        assert_eq!(longest.validate(), Ok(()));
        assert_eq!(Credential::from_header(&longest.authorization()), Some(longest));
        assert!(with_secret(CREDENTIAL_BYTES_MAX).validate().is_err());
        assert_eq!(Credential::from_header(&with_secret(100_000).authorization()), None);
    }
}
