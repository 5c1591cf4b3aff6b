//! The accepted versions of secrets. Routes serve these copies, so a bad or removed secret does not
//! affect them.
//!
//! A version is refused if it is not valid now, does not fit its key, or lacks the host of a route.
//! Whether clients trust its issuer is not checked. A new route deploys the latest version for all
//! routes that name the secret, unless it names a version. A rollback uses the kept copy even if
//! the secret was deleted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::{Timestamp, canonical_reference};
use mezzo_limits::{Excess, Shares};
use serde::{Deserialize, Deserializer, Serialize};

use crate::records::{CertificateRecord, Journal, secret_key};
use crate::{Certificate, CertificateJob};

/// Maximum number of copies, and so of the secrets that routes use as certificates. The top-level
/// roles get shares of this number.
pub(crate) const COPIES_MAX: usize = 400;
/// Maximum length of a role, which is part of a record's key.
const ROLE_BYTES_MAX: usize = 512;
/// Time for which an unused copy is kept for a rollback.
const RETENTION: Duration = Duration::from_hours(24);
/// Pause after a missing copy could not be loaded.
const LOAD_PAUSE: Duration = Duration::from_mins(5);

/// A secret, as the routes of one role name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SecretId {
    pub role: String,
    /// `NAME` or `NAME@VERSION`, in its canonical spelling.
    #[serde(deserialize_with = "deserialize_reference")]
    pub reference: String,
}

impl SecretId {
    /// Accepts any spelling of a reference.
    pub fn new(role: &str, reference: &str) -> SecretId {
        SecretId { role: role.to_owned(), reference: canonical_reference(reference) }
    }

    /// Returns the name without the version.
    pub fn name(&self) -> &str {
        self.reference.split_once('@').map_or(&self.reference, |(name, _)| name)
    }

    fn top_level_role(&self) -> &str {
        self.role.split_once('/').map_or(&self.role, |(top, _)| top)
    }
}

/// Old records have the user's spelling.
fn deserialize_reference<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    Ok(canonical_reference(&String::deserialize(source)?))
}

/// One version of a secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SecretCopy {
    pub version: u64,
    pub certificate: Certificate,
}

/// The reason why routes cannot use a version of a secret.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(
        "the certificate is for {names:.200}, not for {host}; store a certificate with that name"
    )]
    Name { host: String, names: String },
    #[error(
        "the role cannot use more certificates from secrets: {0}; use ACME or a wildcard certificate"
    )]
    TooMany(#[from] Excess),
    #[error("the role's name has more than {ROLE_BYTES_MAX} bytes; use another role")]
    LongRole,
}

impl SecretCopy {
    /// Checks that clients of `host` would accept the certificate's names.
    ///
    /// # Errors
    /// No name matches.
    pub fn check_host(&self, host: &str) -> Result<(), CopyError> {
        if self.certificate.covers(host) {
            return Ok(());
        }
        Err(CopyError::Name { host: host.to_owned(), names: self.certificate.names.join(", ") })
    }
}

struct LoadFailure {
    time: Timestamp,
    message: String,
}

#[derive(Default)]
pub(crate) struct SecretCopies {
    copies: BTreeMap<SecretId, SecretCopy>,
    unused_since: BTreeMap<SecretId, Timestamp>,
    failures: BTreeMap<SecretId, LoadFailure>,
    is_loading: bool,
}

impl SecretCopies {
    pub fn get(&self, id: &SecretId) -> Option<&SecretCopy> {
        self.copies.get(id)
    }

    pub fn load_error(&self, id: &SecretId) -> Option<&str> {
        Some(&self.failures.get(id)?.message)
    }

    /// Adds the copy that is stored under `key`, and moves it to the key of its canonical spelling.
    pub fn restore(&mut self, key: String, id: SecretId, copy: SecretCopy, journal: &mut Journal) {
        if key != secret_key(&id) {
            journal.put(&CertificateRecord::Secret(id.clone(), copy.clone()));
            journal.delete(key);
        }
        self.copies.insert(id, copy);
    }

    /// Checks that all of `ids` fit beside the copies that are in use.
    pub fn check_room(&self, ids: &BTreeSet<SecretId>) -> Result<(), CopyError> {
        let is_used =
            |id: &SecretId| self.copies.contains_key(id) && !self.unused_since.contains_key(id);
        let mut shares = Shares::new(COPIES_MAX);
        for id in self.copies.keys().filter(|id| is_used(id)) {
            shares.take(&id.top_level_role(), 1);
        }

        for id in ids.iter().filter(|id| !is_used(id)) {
            if id.role.len() > ROLE_BYTES_MAX {
                return Err(CopyError::LongRole);
            }
            shares.check(&id.top_level_role(), 1)?;
            shares.take(&id.top_level_role(), 1);
        }
        Ok(())
    }

    pub fn accept(&mut self, id: SecretId, copy: SecretCopy, journal: &mut Journal) {
        self.unused_since.remove(&id);
        self.failures.remove(&id);
        if self.get(&id) != Some(&copy) {
            journal.put(&CertificateRecord::Secret(id.clone(), copy.clone()));
            self.copies.insert(id, copy);
        }
    }

    pub fn loaded(
        &mut self,
        now: Timestamp,
        id: SecretId,
        copy: SecretCopy,
        journal: &mut Journal,
    ) {
        self.is_loading = false;
        match self.check_room(&[id.clone()].into()) {
            // A request has supplied a checked version in the meantime.
            _ if self.copies.contains_key(&id) => {}
            Ok(()) => self.accept(id, copy, journal),
            Err(error) => self.load_failed(now, id, error.to_string()),
        }
    }

    pub fn load_failed(&mut self, time: Timestamp, id: SecretId, message: String) {
        self.is_loading = false;
        self.failures.insert(id, LoadFailure { time, message });
    }

    /// Deletes the copies that have been unused for too long, or whose room is needed.
    pub fn prune(&mut self, now: Timestamp, used: &BTreeSet<&SecretId>, journal: &mut Journal) {
        self.failures.retain(|id, _| used.contains(id));
        self.unused_since.retain(|id, _| !used.contains(id));
        for id in Vec::from_iter(self.copies.keys().filter(|id| !used.contains(id)).cloned()) {
            let since = *self.unused_since.entry(id.clone()).or_insert(now);
            if now.since(since) >= RETENTION || self.copies.len() > COPIES_MAX {
                self.copies.remove(&id);
                self.unused_since.remove(&id);
                journal.delete(secret_key(&id));
            }
        }
    }

    /// Loads one missing copy at a time. Only routes that no request has checked lack their copy,
    /// as after a rollback.
    pub fn load_missing(
        &mut self,
        now: Timestamp,
        used: &BTreeSet<&SecretId>,
        jobs: &mut VecDeque<CertificateJob>,
    ) {
        let is_pausing =
            |failure: &LoadFailure| (failure.time..failure.time.plus(LOAD_PAUSE)).contains(&now);
        for &id in used {
            if !(self.is_loading
                || self.copies.contains_key(id)
                || self.failures.get(id).is_some_and(is_pausing))
            {
                self.is_loading = true;
                jobs.push_back(CertificateJob::Load(id.clone()));
            }
        }
    }
}
