//! Keeps the records in the masters' key-value store, and publishes the roster after each commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use mezzo_access::{CurrentRoster, Roster};
use mezzo_enrollment::Enrollment;
use mezzo_proto::v1::state::{self, Call, Entry, List, Response, Write, call};
use tokio::sync::{Mutex, OnceCell, OwnedMutexGuard, watch};

use crate::Leader;
use crate::error::{AuthorityError, Result};
use crate::records::{Change, Logins, Records, Restore};
use crate::seal::SealKey;

/// The namespace of the records. The state API must refuse it to all callers.
pub const ENROLLMENT_NAMESPACE: &str = "mezzo.enrollment";
/// The principal whose quota the records use.
pub const ENROLLMENT_OWNER: &str = "(authority)";

pub(crate) type Locked = OwnedMutexGuard<Records>;

pub(crate) fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Never skips an unreadable record, because it may be a revocation.
pub(crate) fn apply_entry(records: &mut Records, entry: &Entry) -> Result<()> {
    let change = serde_json::from_slice(&entry.value);
    records.apply(change.map_err(|error| AuthorityError::Store(error.into()))?);
    records.advance_to(entry.version);
    Ok(())
}

/// The leader's copy of the committed records, loaded at their first use.
#[derive(Debug)]
pub(crate) struct Store {
    leader: Arc<dyn Leader>,
    own: Enrollment,
    seal_key: SealKey,
    records: OnceCell<Arc<Mutex<Records>>>,
    roster: CurrentRoster,
    /// The roster as a line of JSON, which all streams share.
    line: watch::Sender<Bytes>,
}

impl Store {
    pub(crate) fn new(
        leader: Arc<dyn Leader>,
        own: Enrollment,
        seal_key: SealKey,
        roster: CurrentRoster,
    ) -> Self {
        // The master serves before the records are loaded, and its stored roster may be even older
        // than the backup.
        let stored = roster.snapshot();
        if stored.version < leader.restore_id() {
            roster.replace(&Roster { holds_users: true, ..Roster::clone(&stored) });
        }

        let line = watch::Sender::default();
        Self { leader, own, seal_key, records: OnceCell::new(), roster, line }
    }

    pub(crate) fn seal_key(&self) -> &SealKey {
        &self.seal_key
    }

    /// Returns the published roster, which is current while the caller holds the lock.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        self.roster.snapshot()
    }

    pub(crate) async fn lock(&self) -> Result<Locked> {
        Ok(Arc::clone(self.records.get_or_try_init(|| self.load()).await?).lock_owned().await)
    }

    /// Commits in a separate task, so that the copy follows the store even if the caller
    /// disconnects.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        mut records: Locked,
        changes: Vec<Change>,
    ) -> Result<Locked> {
        let store = Arc::clone(self);
        let committing = tokio::spawn(async move {
            store.write(&mut records, changes).await?;
            store.publish(&mut records)?;
            Ok(records)
        });
        committing.await.map_err(|error| AuthorityError::Store(error.into()))?
    }

    /// Updates the masters in the roster, and passes a changed roster to this master and to all
    /// streams.
    pub(crate) fn publish(&self, records: &mut Records) -> Result<()> {
        records.set_masters(self.leader.masters().borrow().clone());
        let last = self.roster.snapshot();
        let content = Logins::new(records, now()).roster();
        let mut roster = Roster { version: last.version, seal: last.seal, ..content };
        // A new version alone is not sent, or each join would cause a message to every daemon.
        if roster == *last && !self.line.borrow().is_empty() {
            return Ok(());
        }

        roster.version = records.version();
        self.seal_key.seal(&mut roster)?;
        self.roster.replace(&roster);
        self.line.send_replace((serde_json::to_string(&roster)? + "\n").into());
        Ok(())
    }

    /// Returns the lines of the roster. The line is empty until the records are loaded.
    pub(crate) fn lines(&self) -> watch::Receiver<Bytes> {
        self.line.subscribe()
    }

    async fn load(&self) -> Result<Arc<Mutex<Records>>> {
        let mut records = self.read().await?;
        if let Some(restore) = Restore::detect(now(), &records, self.leader.restore_id()) {
            let mut changes = vec![Change::Restore(restore.clone())];
            changes.extend(restore.repeat_removals(now(), &records, &self.roster.snapshot()));
            self.write(&mut records, changes).await?;
        }

        let adoption =
            self.own.member.iter().flat_map(|member| records.adopt(now(), member)).collect();
        self.write(&mut records, adoption).await?;
        self.publish(&mut records)?;
        Ok(Arc::new(Mutex::new(records)))
    }

    async fn read(&self) -> Result<Records> {
        let mut records = Records::new(self.own.lifetime());
        let mut list = List::default();
        loop {
            let page = self.call(call::Call::List(list.clone())).await?;
            for entry in page.entries {
                apply_entry(&mut records, &entry)?;
                list.after = entry.key;
            }
            if !page.more {
                return Ok(records);
            }
        }
    }

    /// Commits the changes atomically, and then applies them.
    async fn write(&self, records: &mut Records, changes: Vec<Change>) -> Result<()> {
        // A write may name each key only once, so keep the last change of each record.
        let mut by_key = BTreeMap::new();
        for change in &changes {
            let (key, exists) = change.target();
            let value = if exists { Some(serde_json::to_vec(change)?.into()) } else { None };
            by_key.insert(
                key.clone(),
                state::Change { key, value, expected_version: None, encrypt: false },
            );
        }

        let mut version = 0;
        if !by_key.is_empty() {
            let write = Write { changes: by_key.into_values().collect(), ..Write::default() };
            version = self.call(call::Call::Write(write)).await?.version;
        }
        self.leader.confirm().await?;

        for change in changes {
            records.apply(change);
        }
        records.advance_to(version);
        Ok(())
    }

    async fn call(&self, call: call::Call) -> Result<Response> {
        let namespace = ENROLLMENT_NAMESPACE.to_owned();
        self.leader.state(ENROLLMENT_OWNER, Call { namespace, epoch: 0, call: Some(call) }).await
    }
}
