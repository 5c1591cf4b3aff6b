//! Records in the masters' key-value store. The shell has all of them encrypted.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::acme::Host;
use crate::handovers::Handover;
use crate::{Account, SecretCopy, SecretId};

/// Prefix of the keys of all records.
pub const RECORD_PREFIX: &str = "tls:";

/// Values are JSON; give new fields a default, so that older records stay readable.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Record {
    Account { account: Account, is_enabled: bool },
    Pace(Timestamp),
    Host(String, Host),
    Secret(SecretId, SecretCopy),
    Handover(String, Handover),
}

pub(crate) fn handover_key(host: &str) -> String {
    format!("{RECORD_PREFIX}handover {host}")
}

pub(crate) fn host_key(host: &str) -> String {
    format!("{RECORD_PREFIX}host {host}")
}

/// Neither a role nor a name contains a space.
pub(crate) fn secret_key(id: &SecretId) -> String {
    format!("{RECORD_PREFIX}secret {} {}", id.role, id.reference)
}

/// The differences between the state and the store. Records are independent, so any part of the
/// changes may be lost.
#[derive(Default)]
pub(crate) struct Journal {
    pub changes: BTreeMap<String, Option<Vec<u8>>>,
    /// Keys of the stored records that the state lacks. They stay until a new record replaces them.
    pub unreadable: BTreeSet<String>,
}

impl Journal {
    pub fn put(&mut self, record: &Record) {
        let key = match record {
            Record::Account { .. } => format!("{RECORD_PREFIX}account"),
            Record::Pace(_) => format!("{RECORD_PREFIX}pace"),
            Record::Host(name, _) => host_key(name),
            Record::Secret(id, _) => secret_key(id),
            Record::Handover(host, _) => handover_key(host),
        };
        let value = serde_json::to_vec(record).expect("records contain no maps");
        self.unreadable.remove(&key);
        self.changes.insert(key, Some(value));
    }

    pub fn delete(&mut self, key: String) {
        self.changes.insert(key, None);
    }
}
