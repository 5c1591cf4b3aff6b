//! The name of an image that the cluster has built.

use std::fmt;
use std::str::FromStr;

use mezzo_types::{RoleError, is_image_digest, validate_role};
use serde::{Deserialize, Serialize};

/// Maximum length of the part between the role and the digest, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// Maximum number of characters of a value in an error.
const QUOTED_CHARS_MAX: usize = 200;

/// An image that agents keep for a role: `mezzo://ROLE/NAME@sha256:HEX`.
///
/// The role may contain slashes, so the name is the last segment. The digest is that of the
/// image's manifest. Only tasks of exactly this role can use the image. JSON has it as a string.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BuiltImage {
    role: String,
    name: String,
    digest: String,
}

/// The reason why a text is not the name of a [`BuiltImage`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BuiltImageError {
    #[error(
        "invalid image {0:?}: write mezzo://ROLE/NAME@sha256:HEX, as `mezzo images build` prints it"
    )]
    Form(String),
    #[error("invalid role of an image: {0}")]
    Role(RoleError),
    #[error(
        "invalid image name {0:?}: it must have 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' \
         and '-', and begin with a letter or a digit"
    )]
    Name(String),
    #[error("invalid digest {0:?}: it must be 'sha256:' and 64 lowercase hexadecimal digits")]
    Digest(String),
}

impl BuiltImage {
    /// The beginning of each such name.
    pub const SCHEME: &str = "mezzo://";

    /// Names the image whose manifest has `digest`, which is `sha256:HEX`.
    ///
    /// # Errors
    /// Returns the first part that is invalid.
    pub fn new(role: &str, name: &str, digest: &str) -> Result<Self, BuiltImageError> {
        Self::check_name(role, name)?;
        if !is_image_digest(digest) {
            return Err(BuiltImageError::Digest(quoted(digest)));
        }
        Ok(Self { role: role.to_owned(), name: name.to_owned(), digest: digest.to_owned() })
    }

    /// Validates the parts that are known before a build.
    ///
    /// # Errors
    /// Returns the first part that is invalid.
    pub fn check_name(role: &str, name: &str) -> Result<(), BuiltImageError> {
        validate_role(role).map_err(BuiltImageError::Role)?;

        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'));
        if !is_valid {
            return Err(BuiltImageError::Name(quoted(name)));
        }
        Ok(())
    }

    /// Returns the role that owns the image.
    pub fn role(&self) -> &str {
        &self.role
    }

    /// Returns the name without the role and the digest, such as `web`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the digest of the manifest, as `sha256:HEX`.
    pub fn digest(&self) -> &str {
        &self.digest
    }
}

fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

impl FromStr for BuiltImage {
    type Err = BuiltImageError;

    fn from_str(text: &str) -> Result<Self, BuiltImageError> {
        let malformed = || BuiltImageError::Form(quoted(text));
        let path = text.strip_prefix(Self::SCHEME).ok_or_else(malformed)?;
        let (role, rest) = path.rsplit_once('/').ok_or_else(malformed)?;
        let (name, digest) = rest.split_once('@').ok_or_else(malformed)?;
        Self::new(role, name, digest)
    }
}

impl fmt::Display for BuiltImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}@{}", Self::SCHEME, self.role, self.name, self.digest)
    }
}

impl TryFrom<String> for BuiltImage {
    type Error = BuiltImageError;

    fn try_from(text: String) -> Result<Self, BuiltImageError> {
        text.parse()
    }
}

impl From<BuiltImage> for String {
    fn from(image: BuiltImage) -> String {
        image.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest() -> String {
        format!("sha256:{}", "a".repeat(64))
    }

    #[test]
    fn names_round_trip_with_any_role() {
        for role in ["*", "shop", "shop/staging", "team@example.org/a:b"] {
            let text = format!("mezzo://{role}/web-1@{}", digest());
            let image: BuiltImage = text.parse().unwrap();

            assert_eq!((image.role(), image.name()), (role, "web-1"));
            assert_eq!(image.digest(), digest());
            assert_eq!(serde_json::to_value(&image).unwrap(), text);
        }
    }

    #[test]
    fn rejects_names_without_role_or_digest() {
        let error = |text: String| text.parse::<BuiltImage>().unwrap_err();
        let digest = digest();

        assert!(matches!(error("mezzo://shop/web:1".into()), BuiltImageError::Form(_)));
        assert!(matches!(error(format!("mezzo://web@{digest}")), BuiltImageError::Form(_)));
        assert!(matches!(error(format!("shop/web@{digest}")), BuiltImageError::Form(_)));
        assert!(matches!(error(format!("mezzo://a/../web@{digest}")), BuiltImageError::Role(_)));
        assert!(matches!(error(format!("mezzo://shop/..@{digest}")), BuiltImageError::Name(_)));
        assert!(matches!(error("mezzo://shop/web@sha256:a".into()), BuiltImageError::Digest(_)));
    }
}
