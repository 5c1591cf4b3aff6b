//! Keeps the records in the masters' key-value store, and publishes the roster after each commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use mezzo_access::CurrentRoster;
use mezzo_enrollment::Enrollment;
use mezzo_proto::v1::state::{self, Call, List, Response, Write, call};
use tokio::sync::{Mutex, OnceCell, OwnedMutexGuard, watch};

use crate::Leader;
use crate::error::{AuthorityError, Result};
use crate::records::{Change, Logins, Records};

/// The namespace of the records. The state API must refuse it to all callers.
pub const ENROLLMENT_NAMESPACE: &str = "mezzo.enrollment";
/// The principal whose quota the records use.
const OWNER: &str = "(authority)";

pub(crate) type Locked = OwnedMutexGuard<Records>;

pub(crate) fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The leader's copy of the committed records, loaded at their first use.
#[derive(Debug)]
pub(crate) struct Store {
    leader: Arc<dyn Leader>,
    own: Enrollment,
    records: OnceCell<Arc<Mutex<Records>>>,
    roster: CurrentRoster,
    /// The roster as a line of JSON, which all streams share.
    line: watch::Sender<Bytes>,
}

impl Store {
    pub(crate) fn new(leader: Arc<dyn Leader>, own: Enrollment, roster: CurrentRoster) -> Self {
        Self { leader, own, records: OnceCell::new(), roster, line: watch::Sender::default() }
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
        let roster = Logins::new(records, now()).roster();
        if self.roster.replace(&roster) || self.line.borrow().is_empty() {
            self.line.send_replace((serde_json::to_string(&roster)? + "\n").into());
        }
        Ok(())
    }

    /// Returns the lines of the roster. The line is empty until the records are loaded.
    pub(crate) fn lines(&self) -> watch::Receiver<Bytes> {
        self.line.subscribe()
    }

    async fn load(&self) -> Result<Arc<Mutex<Records>>> {
        let mut records = self.read().await?;
        let removals = records.repeat_removals(now(), &self.roster.snapshot());
        self.write(&mut records, removals).await?;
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
                // Never skip an unreadable record, because it may be a revocation.
                let change = serde_json::from_slice(&entry.value);
                records.apply(change.map_err(|error| AuthorityError::Store(error.into()))?);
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

        if !by_key.is_empty() {
            let write = Write { changes: by_key.into_values().collect(), ..Write::default() };
            self.call(call::Call::Write(write)).await?;
        }
        self.leader.confirm().await?;

        for change in changes {
            records.apply(change);
        }
        Ok(())
    }

    async fn call(&self, call: call::Call) -> Result<Response> {
        let namespace = ENROLLMENT_NAMESPACE.to_owned();
        self.leader.state(OWNER, Call { namespace, epoch: 0, call: Some(call) }).await
    }
}
