//! The calls on a namespace's keys and on DNS names.

use std::sync::Arc;
use std::time::Duration;

use mezzo_discovery::random_seed;
use mezzo_types::{Backoff, Pauses};
use tokio::sync::Mutex;

use super::{Batch, Election, StateError};
use crate::operator::Master;
use crate::v1::FrameworkId;
use crate::v1::state::call::Call as Kind;
use crate::v1::state::{
    self, Call, Conflict, Entry, Fence, Get, GetLease, List, ListNames, Name, Publish, Response,
    Write,
};

/// Time after which a call is sent to the other masters. A hung master never closes its
/// connections.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Each retry doubles the timeout up to this limit, so that a slow master can finish a large write.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// First and longest pause between retries. A holder must find a new leading master before the
/// shortest lease expires.
const PAUSES: Pauses =
    Pauses { first: Duration::from_millis(5), longest: Duration::from_millis(500) };
/// Number of added names, and of removed names, in one call. The masters accept 1024 in total.
const NAMES_PER_CALL: usize = 512;

/// A principal's namespace in the masters' key-value store. Cheap to clone.
///
/// All methods return a [`StateError`] if the masters refuse the call. Without a
/// [`Lease`](super::Lease) they also fail if no master leads, and a write that meets a failover may
/// be applied twice or conflict with itself.
#[derive(Debug, Clone)]
pub struct Namespace {
    pub(crate) master: Master,
    /// The name, and the epoch of the lease or 0.
    pub(super) fence: Fence,
    /// Number of the last write under the lease. It is locked during a write, which keeps the
    /// writes in order.
    sequence: Arc<Mutex<u64>>,
    retries: bool,
}

impl Namespace {
    pub(crate) fn new(master: Master, namespace: String) -> Self {
        Self {
            master,
            fence: Fence { namespace, epoch: 0 },
            sequence: Arc::default(),
            retries: false,
        }
    }

    /// Repeats each call until a master answers, as with a lease. A write may still be applied
    /// twice or conflict with itself.
    #[must_use]
    pub fn retrying(self) -> Self {
        Self { retries: true, ..self }
    }

    pub(super) fn with_epoch(&self, epoch: u64) -> Self {
        let fence = Fence { epoch, ..self.fence.clone() };
        Self { master: self.master.clone(), fence, sequence: Arc::default(), retries: epoch != 0 }
    }

    /// Creates a candidate for the lease. While it leads, the other candidates see `address`. They
    /// take over if it is silent for `ttl`, which must be between a second and an hour.
    pub fn election(&self, address: impl Into<String>, ttl: Duration) -> Election {
        Election::new(self.with_epoch(0), address.into(), ttl)
    }

    /// Returns the lease, unless it is free or has expired.
    pub async fn holder(&self) -> Result<Option<state::Lease>, StateError> {
        Ok(self.call(Kind::GetLease(GetLease::default())).await?.lease)
    }

    /// Reads a key.
    pub async fn get(&self, key: impl Into<String>) -> Result<Option<Entry>, StateError> {
        Ok(self.call(Kind::Get(Get { key: key.into() })).await?.entries.pop())
    }

    /// Reads all keys that start with `prefix`, in order. A long list is read in pages, so it is
    /// not a snapshot if other calls write meanwhile.
    pub async fn list(&self, prefix: &str) -> Result<Vec<Entry>, StateError> {
        self.list_pages(List { prefix: prefix.to_owned(), ..List::default() }).await
    }

    /// Like [`list`](Self::list), but sets [`Entry::unreadable`] instead of failing with
    /// [`StateError::Key`].
    pub async fn list_including_unreadable(&self, prefix: &str) -> Result<Vec<Entry>, StateError> {
        let prefix = prefix.to_owned();
        self.list_pages(List { prefix, include_unreadable: true, ..List::default() }).await
    }

    async fn list_pages(&self, list: List) -> Result<Vec<Entry>, StateError> {
        let mut entries = Vec::<Entry>::new();
        loop {
            let after = entries.last().map(|entry| entry.key.clone()).unwrap_or_default();
            let page = self.call(Kind::List(List { after, ..list.clone() })).await?;
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Applies a batch, and returns the new version of its keys once a majority of the masters has
    /// stored it. While the lease is held, only its holder can write.
    pub async fn write(&self, batch: Batch) -> Result<u64, StateError> {
        let mut sequence = self.sequence.lock().await;
        *sequence += 1;
        let write = Write {
            essential: batch.is_essential,
            changes: batch.into_changes(),
            sequence: *sequence,
        };
        Ok(self.call(Kind::Write(write)).await?.version)
    }

    /// Adds, replaces and removes DNS names below the name of a framework. The names last as long
    /// as the framework.
    pub async fn publish(
        &self,
        framework: &FrameworkId,
        names: Vec<Name>,
        removed: Vec<String>,
    ) -> Result<(), StateError> {
        let mut names = names.into_iter();
        let mut removed = removed.into_iter();
        while names.len() + removed.len() > 0 {
            let publish = Publish {
                framework_id: framework.value.clone(),
                names: names.by_ref().take(NAMES_PER_CALL).collect(),
                removed_names: removed.by_ref().take(NAMES_PER_CALL).collect(),
            };
            self.call(Kind::Publish(publish)).await?;
        }
        Ok(())
    }

    /// Returns a framework's published names, as DNS labels.
    pub async fn published(&self, framework: &FrameworkId) -> Result<Vec<Name>, StateError> {
        let mut names = Vec::<Name>::new();
        loop {
            let after = names.last().map(|name| name.name.clone());
            let list = ListNames { framework_id: framework.value.clone(), after };
            let page = self.call(Kind::ListNames(list)).await?;
            names.extend(page.names);
            if !page.more {
                return Ok(names);
            }
        }
    }

    async fn call(&self, kind: Kind) -> Result<Response, StateError> {
        if self.retries {
            self.call_until_answered(kind, CALL_TIMEOUT).await
        } else {
            self.call_once(kind, CALL_TIMEOUT_MAX).await
        }
    }

    pub(super) async fn call_until_answered(
        &self,
        kind: Kind,
        mut timeout: Duration,
    ) -> Result<Response, StateError> {
        let mut backoff = Backoff::new(PAUSES, random_seed());
        loop {
            match self.call_once(kind.clone(), timeout).await {
                Err(error) if error.is_temporary() => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                result => return result,
            }

            if matches!(kind, Kind::Write(_)) {
                timeout = CALL_TIMEOUT_MAX.min(2 * timeout);
            }
        }
    }

    pub(super) async fn call_once(
        &self,
        kind: Kind,
        timeout: Duration,
    ) -> Result<Response, StateError> {
        let Fence { namespace, epoch } = self.fence.clone();
        let call = Call { namespace, epoch, call: Some(kind) };
        match self.master.call_state(&call, timeout).await? {
            Response { fenced: true, .. } => Err(StateError::Fenced { namespace: call.namespace }),
            Response { conflict: Some(Conflict { key, version }), .. } => {
                Err(StateError::Conflict { key, version })
            }
            response => Ok(response),
        }
    }
}
