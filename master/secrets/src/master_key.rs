//! The key that each master derives from a file.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_access::warn_unless_private;
use ring::aead::AES_256_GCM;
use ring::hkdf::{HKDF_SHA256, Salt};

use crate::cipher::{Cipher, KEY_BYTES};

/// Separates this key from other uses of the file, which may be the CA's key. It must never change.
const PURPOSE: &[u8] = b"mezzo secrets master key";

/// The key that wraps the data keys.
#[derive(Debug, Clone)]
pub struct MasterKey(pub(crate) Cipher);

/// A file that yields no key.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("could not read the secrets key in {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "the secrets key in {0} has fewer than {KEY_BYTES} characters; create a key with \
         `head -c 32 /dev/urandom | base64`"
    )]
    TooShort(PathBuf),
}

impl MasterKey {
    /// Derives the key from a file. White space does not count, so a copy with other line ends
    /// yields the same key.
    ///
    /// # Errors
    /// The file is unreadable or too short.
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let content = fs::read(path)
            .map_err(|source| KeyFileError::Read { path: path.to_owned(), source })?;
        warn_unless_private(path);
        Self::derive(content).ok_or_else(|| KeyFileError::TooShort(path.to_owned()))
    }

    pub(crate) fn derive(mut content: Vec<u8>) -> Option<Self> {
        content.retain(|byte| !byte.is_ascii_whitespace());
        if content.len() < KEY_BYTES {
            return None;
        }
        let mut key = [0; KEY_BYTES];
        let extracted = Salt::new(HKDF_SHA256, &[]).extract(&content);
        extracted.expand(&[PURPOSE], &AES_256_GCM).ok()?.fill(&mut key).ok()?;
        Cipher::new(&key).ok().map(Self)
    }
}
