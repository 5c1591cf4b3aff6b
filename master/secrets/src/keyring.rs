//! The data keys. A stored value begins with the id of its key.
//!
//! A cluster has one data key, and gets another after each lost master key. No data key is ever
//! overwritten, so a master key that turns up again still opens its values.

use std::collections::BTreeMap;

use bytes::Bytes;
use mezzo_proto::storage::v1::DataKeyRecord;

use crate::cipher::{Cipher, KEY_BYTES, random};
use crate::{KeyError, MasterKey};

const WRAPPING_CONTEXT: &[&str] = &["data key"];

#[derive(Debug)]
pub(crate) struct Keyring {
    master_key: Option<MasterKey>,
    /// `None` for a key that `master_key` does not unwrap.
    data_keys: BTreeMap<u32, Option<Cipher>>,
}

impl Keyring {
    pub(crate) fn new(master_key: Option<MasterKey>) -> Self {
        Self { master_key, data_keys: BTreeMap::new() }
    }

    pub(crate) fn insert(&mut self, record: &DataKeyRecord) {
        let unwrapped = self.master_key.as_ref().and_then(|master_key| {
            Cipher::new(&master_key.0.open(WRAPPING_CONTEXT, &record.wrapped).ok()?).ok()
        });
        self.data_keys.insert(record.id, unwrapped);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.data_keys.is_empty()
    }

    /// Checks that the master key unwraps the newest data key, or can wrap the first.
    pub(crate) fn check(&self) -> Result<(), KeyError> {
        match (&self.master_key, self.data_keys.last_key_value()) {
            (None, None) => Err(KeyError::NotConfigured),
            (None, Some(_)) => Err(KeyError::Missing),
            (Some(_), Some((_, None))) => Err(KeyError::Wrong),
            (Some(_), _) => Ok(()),
        }
    }

    /// Returns the record of a new data key.
    pub(crate) fn generate(&self) -> Result<DataKeyRecord, KeyError> {
        let master_key = self.master_key.as_ref().ok_or(KeyError::NotConfigured)?;
        let wrapped = random::<KEY_BYTES>()
            .and_then(|key| master_key.0.seal(WRAPPING_CONTEXT, &key))
            .map_err(|_| KeyError::NoRandomness)?;
        let id = self.data_keys.last_key_value().map_or(1, |(id, _)| id.saturating_add(1));
        Ok(DataKeyRecord { id, wrapped: wrapped.into() })
    }

    pub(crate) fn seal(&self, context: &[&str], value: &[u8]) -> Result<Bytes, KeyError> {
        let Some((id, Some(cipher))) = self.data_keys.last_key_value() else {
            return Err(self.unusable());
        };
        let ciphertext = cipher.seal(context, value).map_err(|_| KeyError::NoRandomness)?;
        Ok([&id.to_be_bytes()[..], &ciphertext].concat().into())
    }

    pub(crate) fn open(&self, context: &[&str], stored: &[u8]) -> Result<Bytes, KeyError> {
        let (cipher, ciphertext) = self.split(stored).ok_or_else(|| self.unusable())?;
        cipher.open(context, ciphertext).map(Bytes::from).map_err(|_| KeyError::Damaged)
    }

    pub(crate) fn has_key_of(&self, stored: &[u8]) -> bool {
        self.split(stored).is_some()
    }

    /// Returns whether the value predates a reset of the key.
    pub(crate) fn has_lost_key_of(&self, stored: &[u8]) -> bool {
        self.check().is_ok() && !self.has_key_of(stored)
    }

    fn split<'a>(&self, stored: &'a [u8]) -> Option<(&Cipher, &'a [u8])> {
        let (id, ciphertext) = stored.split_first_chunk()?;
        Some((self.data_keys.get(&u32::from_be_bytes(*id))?.as_ref()?, ciphertext))
    }

    /// Returns the reason why a data key is not available.
    fn unusable(&self) -> KeyError {
        self.check().err().unwrap_or(KeyError::Lost)
    }
}
