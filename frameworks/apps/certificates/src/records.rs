//! Records in the masters' key-value store. The shell has all of them encrypted.
//!
//! These records need TLS and the masters' key for secrets, and certificates from secrets need the
//! principal `marathon`. If the key is lost, the routers keep serving. After `mezzo secret
//! reset-key`, an operator turns ACME on again, and the secrets must be set and deployed again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::acme::{AcmeQuota, Charge, Host};
use crate::handovers::CertificateHandover;
use crate::{Account, SecretCopy, SecretId};

/// Prefix of the keys of all records.
pub const RECORD_PREFIX: &str = "tls:";
/// Maximum number of records in one write, which keeps the write below the masters' limit.
const BATCH_RECORDS_MAX: usize = 64;
/// Pause before a refused record is written again.
const REFUSAL_PAUSE: Duration = Duration::from_mins(5);

/// Values are JSON; give new fields a default, so that older records stay readable.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CertificateRecord {
    Account {
        account: Account,
        is_enabled: bool,
        #[serde(default)]
        former: Vec<Account>,
    },
    /// An old record without a use.
    Pace(Timestamp),
    Quota(AcmeQuota, Vec<Charge>),
    Host(String, Host),
    Secret(SecretId, SecretCopy),
    Handover(String, CertificateHandover),
}

pub(crate) fn handover_key(host: &str) -> String {
    format!("{RECORD_PREFIX}handover {host}")
}

pub(crate) fn host_key(host: &str) -> String {
    format!("{RECORD_PREFIX}host {host}")
}

pub(crate) fn quota_key(quota: &AcmeQuota) -> String {
    match quota {
        AcmeQuota::FirstOrders => format!("{RECORD_PREFIX}quota first-orders"),
        AcmeQuota::Renewals => format!("{RECORD_PREFIX}quota renewals"),
        AcmeQuota::Domain(domain) => format!("{RECORD_PREFIX}quota domain {domain}"),
    }
}

/// Neither a role nor a name contains a space.
pub(crate) fn secret_key(id: &SecretId) -> String {
    format!("{RECORD_PREFIX}secret {} {}", id.role, id.reference)
}

/// Returns whether a record concerns only the routes of one host or one secret.
fn belongs_to_tenant(key: &str) -> bool {
    let name = key.trim_start_matches(RECORD_PREFIX);
    matches!(name.split_once(' '), Some(("handover" | "host" | "secret", _)))
}

/// A change that the masters have refused.
struct Refusal {
    value: Option<Vec<u8>>,
    reason: String,
    time: Timestamp,
}

/// The differences between the state and the store. Records are independent, so any part of the
/// changes may be lost.
#[derive(Default)]
pub(crate) struct Journal {
    changes: BTreeMap<String, Option<Vec<u8>>>,
    /// Number of changes to write one by one, to find the cause of a refused batch.
    suspects: usize,
    refusals: BTreeMap<String, Refusal>,
    /// Keys of the stored records that the state lacks. They stay until a new record replaces them.
    pub unreadable: BTreeSet<String>,
}

impl Journal {
    pub fn put(&mut self, record: &CertificateRecord) {
        let key = match record {
            CertificateRecord::Account { .. } => format!("{RECORD_PREFIX}account"),
            CertificateRecord::Pace(_) => format!("{RECORD_PREFIX}pace"),
            CertificateRecord::Quota(quota, _) => quota_key(quota),
            CertificateRecord::Host(name, _) => host_key(name),
            CertificateRecord::Secret(id, _) => secret_key(id),
            CertificateRecord::Handover(host, _) => handover_key(host),
        };
        let value = serde_json::to_vec(record).expect("records contain no maps");
        self.unreadable.remove(&key);
        self.changes.insert(key, Some(value));
    }

    pub fn delete(&mut self, key: String) {
        self.changes.insert(key, None);
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Returns the changes of the next write.
    pub fn batch(&self) -> Vec<(String, Option<Vec<u8>>)> {
        let changes = self.changes.iter().take(self.batch_len());
        changes.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Confirms the batch, and returns whether it had a record that was refused before.
    pub fn mark_stored(&mut self) -> bool {
        let refused = self.refusals.len();
        for _ in 0..self.batch_len() {
            if let Some((key, _)) = self.changes.pop_first() {
                self.refusals.remove(&key);
            }
        }

        self.suspects = self.suspects.saturating_sub(1);
        self.refusals.len() < refused
    }

    /// Splits the batch, or sets its only record aside. Returns `false` if all tenants depend on
    /// that record.
    pub fn mark_refused(&mut self, time: Timestamp, reason: String) -> bool {
        if self.batch_len() > 1 {
            self.suspects = self.batch_len();
            return true;
        }

        let first = self.changes.first_entry();
        let Some(change) = first.filter(|change| belongs_to_tenant(change.key())) else {
            return false;
        };
        let (key, value) = change.remove_entry();
        self.refusals.insert(key, Refusal { value, reason, time });
        self.suspects = self.suspects.saturating_sub(1);
        true
    }

    /// Returns the reason why the masters lack the latest version of a record.
    pub fn refusal(&self, key: &str) -> Option<&str> {
        Some(&self.refusals.get(key)?.reason)
    }

    /// Queues the refused changes whose pause has ended, unless a newer change replaces them.
    pub fn retry_refused(&mut self, now: Timestamp) {
        for (key, Refusal { value, time, .. }) in &self.refusals {
            if !(*time..time.plus(REFUSAL_PAUSE)).contains(&now) {
                self.changes.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
    }

    fn batch_len(&self) -> usize {
        let max = if self.suspects > 0 { 1 } else { BATCH_RECORDS_MAX };
        self.changes.len().min(max)
    }
}
