//! The names and the bytes of stored records.

use std::fmt::Display;

use serde::Serialize;
use sha2::{Digest, Sha256};

/// Returns the name of a record about a text that may be longer than a key, or contain '#'.
pub(crate) fn hashed_name(text: impl Display) -> String {
    hex::encode(Sha256::digest(text.to_string()))
}

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("the keys of all maps in records are texts or numbers")
}
