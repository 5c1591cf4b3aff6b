//! Records in the masters' key-value store. Values are JSON; give new fields a default.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::TargetId;

/// Prefix of the keys of all records.
pub const RECORD_PREFIX: &str = "notify:";
pub(crate) const NETWORKS_KEY: &str = "notify:networks";
pub(crate) const SETTINGS_PREFIX: &str = "notify:target ";
pub(crate) const PROGRESS_PREFIX: &str = "notify:progress ";

pub(crate) fn settings_key(id: &TargetId) -> String {
    format!("{SETTINGS_PREFIX}{}", id.path())
}

pub(crate) fn progress_key(id: &TargetId) -> String {
    format!("{PROGRESS_PREFIX}{}", id.path())
}

/// The changes that the masters lack. The shell stores and clears `plain`, and then `secret`. The
/// two writes let cursors and removals pass a master that has the wrong key.
#[derive(Default)]
pub struct TargetRecords {
    /// New values, or `None` for a deletion.
    pub plain: BTreeMap<String, Option<Vec<u8>>>,
    /// New values that must be encrypted.
    pub secret: BTreeMap<String, Vec<u8>>,
    /// The reason why the last write has failed.
    pub refusal: Option<String>,
}

impl TargetRecords {
    pub(crate) fn put(&mut self, key: String, value: &impl Serialize) {
        self.plain.insert(key, Some(encode(value)));
    }

    pub(crate) fn put_secret(&mut self, key: String, value: &impl Serialize) {
        self.secret.insert(key, encode(value));
    }

    pub(crate) fn delete(&mut self, key: String) {
        self.secret.remove(&key);
        self.plain.insert(key, None);
    }

    /// Explains why the next leader would lack the settings of a target.
    pub(crate) fn problem(&self, id: &TargetId) -> Option<String> {
        let reason = self.refusal.as_ref()?;
        if !self.secret.contains_key(&settings_key(id)) {
            return None;
        }
        Some(format!("the target is not stored yet, and would be lost in a failover: {reason}"))
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("records contain no maps")
}
