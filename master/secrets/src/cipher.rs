//! Authenticated encryption with AES-256-GCM. A ciphertext is a random nonce, the encrypted bytes
//! and the tag.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom, SystemRandom};

pub(crate) const KEY_BYTES: usize = 32;

/// A key. Its `Debug` shows only the algorithm.
#[derive(Debug, Clone)]
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    pub(crate) fn new(key: &[u8]) -> Result<Self, Unspecified> {
        Ok(Self(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key)?)))
    }

    /// Encrypts a value, so that it can be decrypted only with the same `context`.
    pub(crate) fn seal(&self, context: &[&str], value: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let nonce = random::<NONCE_LEN>()?;
        let mut encrypted = value.to_vec();
        let unique = Nonce::assume_unique_for_key(nonce);
        self.0.seal_in_place_append_tag(unique, associated_data(context), &mut encrypted)?;
        Ok([&nonce[..], &encrypted].concat())
    }

    pub(crate) fn open(&self, context: &[&str], ciphertext: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let (nonce, encrypted) = ciphertext.split_first_chunk().ok_or(Unspecified)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut value = encrypted.to_vec();
        let length = self.0.open_in_place(nonce, associated_data(context), &mut value)?.len();
        value.truncate(length);
        Ok(value)
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Unspecified> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes)?;
    Ok(bytes)
}

/// Prefixes each part with its length, so that no two contexts have the same encoding.
fn associated_data(context: &[&str]) -> Aad<Vec<u8>> {
    let mut data = Vec::new();
    for part in context {
        data.extend((part.len() as u64).to_be_bytes());
        data.extend(part.as_bytes());
    }
    Aad::from(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_each_ciphertext_to_a_fresh_nonce_and_its_context() {
        let cipher = Cipher::new(&[1; KEY_BYTES]).unwrap();
        let sealed = cipher.seal(&["ab", "c"], b"value").unwrap();
        assert_ne!(sealed, cipher.seal(&["ab", "c"], b"value").unwrap());
        assert_eq!(cipher.open(&["ab", "c"], &sealed).unwrap(), b"value");
        assert!(cipher.open(&["a", "bc"], &sealed).is_err());
        for length in 0..sealed.len() {
            assert!(cipher.open(&["ab", "c"], &sealed[..length]).is_err());
        }
    }
}
