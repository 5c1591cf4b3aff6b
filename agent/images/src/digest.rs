//! SHA-256 content digests.

use std::fmt;
use std::str::FromStr;

use mezzo_builds::BuiltImage;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// A digest, written as `sha256:` and 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Digest([u8; 32]);

#[derive(Debug, thiserror::Error)]
#[error("invalid digest: must be 'sha256:' followed by 64 lowercase hexadecimal digits")]
pub(crate) struct InvalidDigest;

impl Digest {
    pub(crate) const MIN: Digest = Digest([0; 32]);
    pub(crate) const MAX: Digest = Digest([u8::MAX; 32]);

    pub(crate) fn of(bytes: impl AsRef<[u8]>) -> Digest {
        let mut hasher = Hasher::default();
        hasher.update(bytes.as_ref());
        hasher.digest()
    }

    pub(crate) fn from_hex(digits: &str) -> Result<Digest, InvalidDigest> {
        // The OCI specification allows only lower case.
        if digits.bytes().any(|digit| digit.is_ascii_uppercase()) {
            return Err(InvalidDigest);
        }
        hex::FromHex::from_hex(digits).map(Digest).map_err(|_| InvalidDigest)
    }

    pub(crate) fn hex(&self) -> String {
        hex::encode(self.0)
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;

    fn from_str(text: &str) -> Result<Digest, InvalidDigest> {
        Digest::from_hex(text.strip_prefix("sha256:").ok_or(InvalidDigest)?)
    }
}

impl TryFrom<String> for Digest {
    type Error = InvalidDigest;

    fn try_from(text: String) -> Result<Digest, InvalidDigest> {
        text.parse()
    }
}

impl From<&BuiltImage> for Digest {
    fn from(image: &BuiltImage) -> Digest {
        image.digest().parse().expect("the name of a built image has a valid digest")
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Computes the digest and the length of a stream.
pub(crate) struct Hasher {
    context: Context,
    length: u64,
}

impl Default for Hasher {
    fn default() -> Hasher {
        Hasher { context: Context::new(&SHA256), length: 0 }
    }
}

impl Hasher {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
        self.length += bytes.len() as u64;
    }

    /// Returns the number of bytes hashed so far.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the digest of the bytes hashed so far.
    pub(crate) fn digest(&self) -> Digest {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.context.clone().finish().as_ref());
        Digest(bytes)
    }
}
