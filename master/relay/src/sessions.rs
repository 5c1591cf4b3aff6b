//! The table of sessions and of tickets, which are the secrets of login links.
//!
//! The table is replicated in the masters' key-value store, so logins and logouts survive a change
//! of leader. The store holds only digests of the secrets, so a backup does not let its reader log
//! in.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use mezzo_access::{Credentials, IssuedAt};
use mezzo_proto::v1::state::{Call, Change, List, Write, call};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use crate::{Cluster, RelayError};

/// The namespace of the table. The state API must refuse it to all callers.
pub const SESSIONS_NAMESPACE: &str = "mezzo.sessions";
/// The principal whose quota the table uses.
const OWNER: &str = "(master)";

/// Maximum number of sessions and login links of all principals. A further request gets 503.
const ENTRIES_MAX: usize = 10_000;
/// Maximum number of a principal's sessions and login links. Beyond it, a new entry replaces the
/// principal's entry that expires first.
const ENTRIES_PER_PRINCIPAL_MAX: usize = 128;

/// Returns the current time in seconds since 1970.
pub(crate) fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// The right to act as a principal.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) principal: String,
    /// Seconds since 1970.
    pub(crate) expires: u64,
    #[serde(default)]
    pub(crate) issued_ms: IssuedAt,
}

/// A session or a ticket. Stored as JSON under the digest of its secret.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) login: Login,
    /// The time until which the secret is accepted. A ticket expires before the login that it
    /// grants.
    valid_until: u64,
    /// Ties the entry to the principal's password, so that changing or removing the password ends
    /// it.
    seal: String,
    #[serde(skip)]
    ended: CancellationToken,
}

impl Entry {
    /// Resolves when the entry expires or is removed, or when this master stops leading.
    pub(crate) async fn end(self) {
        let remaining = Duration::from_secs(self.valid_until.saturating_sub(now()));
        tokio::time::timeout(remaining, self.ended.cancelled()).await.ok();
    }
}

type Table = HashMap<String, Entry>;

/// The leader's copy of the table, loaded at its first use.
#[derive(Debug)]
pub(crate) struct Sessions {
    cluster: Arc<dyn Cluster>,
    credentials: Option<Credentials>,
    term: CancellationToken,
    table: OnceCell<Mutex<Table>>,
}

impl Sessions {
    pub(crate) fn new(
        cluster: Arc<dyn Cluster>,
        credentials: Option<Credentials>,
        term: CancellationToken,
    ) -> Self {
        Self { cluster, credentials, term, table: OnceCell::new() }
    }

    pub(crate) async fn find(&self, secret: &str) -> Result<Option<Entry>, RelayError> {
        let entry = self.table().await?.get(&digest(secret, &[])).cloned();
        Ok(entry.filter(|entry| self.is_valid(secret, entry)))
    }

    pub(crate) async fn insert(
        &self,
        secret: &str,
        login: Login,
        valid_until: u64,
    ) -> Result<(), RelayError> {
        let key = digest(secret, &[]);
        let seal = self.seal(secret, &login);
        let entry = Entry { login, valid_until, seal, ended: self.term.child_token() };
        let value = serde_json::to_vec(&entry).map_err(|error| RelayError::Store(error.into()))?;

        let mut changes = {
            let mut table = self.table().await?;
            let deletions = make_room(&mut table, &entry.login.principal)?;
            table.insert(key.clone(), entry);
            deletions
        };
        changes.push(Change {
            key,
            value: Some(value.into()),
            expected_version: None,
            encrypt: false,
        });
        self.write(changes).await
    }

    /// Removes an entry, and returns its login if it was valid. Of concurrent calls, only one gets
    /// the login.
    pub(crate) async fn take(&self, secret: &str) -> Result<Option<Login>, RelayError> {
        let Some((key, entry)) = self.table().await?.remove_entry(&digest(secret, &[])) else {
            return Ok(None);
        };
        self.write(vec![revoke(key, &entry)]).await?;
        Ok(self.is_valid(secret, &entry).then_some(entry.login))
    }

    fn is_valid(&self, secret: &str, entry: &Entry) -> bool {
        now() < entry.valid_until && entry.seal == self.seal(secret, &entry.login)
    }

    fn seal(&self, secret: &str, login: &Login) -> String {
        let password = self.credentials.as_ref().and_then(|all| all.fingerprint(&login.principal));
        digest(secret, &password.unwrap_or_default())
    }

    async fn table(&self) -> Result<MutexGuard<'_, Table>, RelayError> {
        let table = self.table.get_or_try_init(|| self.load()).await?;
        Ok(table.lock())
    }

    async fn load(&self) -> Result<Mutex<Table>, RelayError> {
        let mut table = Table::new();
        let mut list = List::default();
        loop {
            let page = self
                .cluster
                .state(Some(OWNER), in_namespace(call::Call::List(list.clone())))
                .await?;
            for stored in page.entries {
                list.after.clone_from(&stored.key);
                // An unreadable entry only costs its user a login.
                if let Ok(entry) = serde_json::from_slice(&stored.value) {
                    table.insert(stored.key, Entry { ended: self.term.child_token(), ..entry });
                }
            }
            if !page.more {
                return Ok(Mutex::new(table));
            }
        }
    }

    /// Writes in a separate task, so that the store follows the table even if the caller
    /// disconnects.
    async fn write(&self, changes: Vec<Change>) -> Result<(), RelayError> {
        let call = in_namespace(call::Call::Write(Write { changes, ..Write::default() }));
        let cluster = Arc::clone(&self.cluster);
        let writing = tokio::spawn(async move { cluster.state(Some(OWNER), call).await });
        writing.await.map_err(|error| RelayError::Store(error.into()))?.map(drop)
    }
}

/// Removes the expired entries, and another entry of `principal` if it is at its limit.
fn make_room(table: &mut Table, principal: &str) -> Result<Vec<Change>, RelayError> {
    let now = now();
    let mut removed = Vec::from_iter(table.extract_if(|_, entry| entry.valid_until <= now));
    let own = table.iter().filter(|(_, entry)| entry.login.principal == principal);
    if own.clone().count() >= ENTRIES_PER_PRINCIPAL_MAX {
        let first = own.min_by_key(|(_, entry)| entry.valid_until).map(|(key, _)| key.clone());
        removed.extend(first.and_then(|key| table.remove_entry(&key)));
    }
    if removed.is_empty() && table.len() >= ENTRIES_MAX {
        return Err(RelayError::TooManySessions);
    }
    Ok(removed.into_iter().map(|(key, entry)| revoke(key, &entry)).collect())
}

/// Ends the entry's open streams, and returns the change that deletes it from the store.
fn revoke(key: String, entry: &Entry) -> Change {
    entry.ended.cancel();
    Change { key, ..Change::default() }
}

fn in_namespace(call: call::Call) -> Call {
    Call { namespace: SESSIONS_NAMESPACE.to_owned(), epoch: 0, call: Some(call) }
}

fn digest(secret: &str, context: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::new_with_prefix(context).chain_update(secret).finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(principal: &str, expires: u64) -> Entry {
        let login = Login { principal: principal.to_owned(), expires, issued_ms: IssuedAt::now() };
        Entry { login, valid_until: expires, seal: String::new(), ended: CancellationToken::new() }
    }

    #[test]
    fn principal_at_its_limit_displaces_only_its_own_session() {
        let soon = now() + 1000;
        let own =
            (1..=ENTRIES_PER_PRINCIPAL_MAX as u64).map(|n| (n.to_string(), entry("dev", soon + n)));
        let mut table = Table::from_iter(own);
        table.extend([
            ("other".to_owned(), entry("ops", soon)),
            ("expired".to_owned(), entry("ops", 1)),
        ]);
        let first = table["1"].ended.clone();

        let deletions = make_room(&mut table, "dev").unwrap();
        assert_eq!(Vec::from_iter(deletions.iter().map(|change| &change.key)), ["expired", "1"]);
        assert!(first.is_cancelled());
    }
}
