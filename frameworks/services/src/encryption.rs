//! Asks the masters to encrypt the records of services, which contain their passwords.
//!
//! | The masters' key | Effect |
//! |---|---|
//! | none | The masters store plain records |
//! | ready | Plain records are stored again, encrypted |
//! | wrong | A write of an encrypted record fails and ends the term. The next term leaves those services alone, and ends when the key is back |
//!
//! Backups from before the first key keep the plain passwords, and so do the masters' files until
//! they are compacted. While the key is wrong, only users with rights in all roles may see the
//! services.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_scheduler_shell::Term;
use mezzo_sdk::state::{Batch, StateError};
use mezzo_sdk::v1::secrets::{KeyState, Status};
use mezzo_services_core::{SERVICE_PREFIX, Scheduler};
use tokio::time::{Instant, timeout};

/// Interval of checks while the masters' key is unknown or wrong. No event reports the end of
/// either.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time for which asking for the key delays a round.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// One term's knowledge of the masters' key.
#[derive(Default)]
pub(crate) struct Encryption {
    status: Option<Status>,
    next_check: Option<Instant>,
    /// Keys of the records that stay plain while the key is wrong, so that their services are still
    /// supervised.
    kept_plain: BTreeSet<String>,
    must_reload: bool,
}

impl Encryption {
    /// Schedules a check, because another master may have another key.
    pub(crate) fn subscribed(&mut self) {
        self.next_check = Some(Instant::now());
    }

    pub(crate) fn disconnected(&mut self) {
        self.next_check = None;
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_check
    }

    /// Returns whether the masters can now decrypt a record that this term could not load.
    pub(crate) fn must_reload(&self) -> bool {
        self.must_reload
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.key() == Some(KeyState::Ready)
    }

    /// Returns whether the master accepts secrets, which needs TLS or loopback.
    pub(crate) fn accepts_secrets(&self) -> bool {
        self.is_ready() && self.status.as_ref().is_some_and(|status| status.confidential)
    }

    /// Returns the master's description of its wrong key, with the remedy.
    pub(crate) fn key_problem(&self) -> Option<&str> {
        let status = self.status.as_ref()?;
        (status.key() == KeyState::Wrong).then_some(status.problem.as_str())
    }

    /// Asks for the state of the key if a check is due, and reacts to a change.
    pub(crate) async fn check(
        &mut self,
        core: &mut Scheduler,
        term: &Term,
    ) -> Result<(), StateError> {
        let now = Instant::now();
        if self.next_check.is_none_or(|due| now < due) {
            return Ok(());
        }
        self.next_check = Some(now + CHECK_INTERVAL);

        let Ok(Ok(status)) = timeout(CHECK_TIMEOUT, term.master.secrets_status()).await else {
            tracing::warn!("could not ask the leading master for the state of its secrets key");
            return Ok(());
        };

        let key = status.key();
        if matches!(key, KeyState::Ready | KeyState::NotConfigured) {
            self.next_check = None;
        }
        if self.key() != Some(key) {
            self.review_records(key, core, term).await?;
        }
        self.status = Some(status);
        Ok(())
    }

    /// Turns the core's changes into a batch in which the records of services are marked for
    /// encryption.
    pub(crate) fn batch(&self, changes: Vec<(String, Option<Vec<u8>>)>) -> Batch {
        let mut batch = Batch::new();
        for (key, value) in changes {
            let is_encrypted = key.starts_with(SERVICE_PREFIX) && !self.kept_plain.contains(&key);
            batch = match value {
                Some(value) if is_encrypted => batch.put_encrypted(key, value),
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            };
        }
        batch
    }

    fn key(&self) -> Option<KeyState> {
        self.status.as_ref().map(Status::key)
    }

    async fn review_records(
        &mut self,
        key: KeyState,
        core: &mut Scheduler,
        term: &Term,
    ) -> Result<(), StateError> {
        self.kept_plain.clear();
        for entry in term.lease.list_including_unreadable(SERVICE_PREFIX).await? {
            let Some(name) = entry.key.strip_prefix(SERVICE_PREFIX) else { continue };
            let is_readable = entry.unreadable.is_none();
            let is_plain = is_readable && !entry.encrypted;
            if core.is_undecryptable(name) {
                self.must_reload |= is_readable;
            } else if key == KeyState::Ready && (is_plain || !is_readable) {
                // After a reset of the key, the core has the only copy of an unreadable record.
                core.store_again(name);
            } else if key == KeyState::Wrong && is_plain {
                self.kept_plain.insert(entry.key);
            }
        }
        Ok(())
    }
}
