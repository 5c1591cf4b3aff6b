//! The leader's copy of the committed secrets.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_master_state::State;
use mezzo_proto::storage::v1::SecretVersionRecord;
use mezzo_proto::storage::v1::secret_record::Record;
use mezzo_proto::v1::state::Call;
use mezzo_telemetry::{Counter, Metrics};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Mutex;

use crate::catalog::Catalog;
use crate::keyring::Keyring;
use crate::records::{self, Change, OWNER};
use crate::{KeyError, MasterKey};

/// The leading master, during one term.
#[async_trait::async_trait]
pub trait Leader: Debug + Send + Sync {
    /// Executes a write of the principal `owner` on the key-value store.
    async fn write(&self, owner: &str, call: Call) -> Result<(), Refusal>;

    /// Waits until all earlier writes are committed, and a quorum has confirmed the leadership.
    async fn confirm(&self) -> Result<(), Refusal>;

    /// Returns false if no agent has a source of secrets of its own.
    fn agents_may_resolve(&self) -> bool;
}

/// The secret store during one term. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Secrets {
    pub(crate) leader: Arc<dyn Leader>,
    contents: Arc<RwLock<Contents>>,
    /// Held from the planning of a change until its commit. Launches do not wait for it.
    writing: Arc<Mutex<()>>,
    pub(crate) failed_launches: Counter,
}

#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) keyring: Keyring,
    pub(crate) catalog: Catalog,
}

impl Contents {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Put(Record::DataKey(key)) => self.keyring.insert(&key),
            Change::Put(Record::Floor(floor)) => self.catalog.set_floor(floor),
            Change::Put(Record::Version(record)) => self.catalog.insert(record),
            Change::Delete(record) => self.catalog.delete(&record),
        }
    }

    pub(crate) fn seal(
        &self,
        record: &SecretVersionRecord,
        value: &[u8],
    ) -> Result<Bytes, KeyError> {
        let version = record.version.to_string();
        self.keyring.seal(&["secret", &record.role, &record.name, &version], value)
    }

    pub(crate) fn open(&self, record: &SecretVersionRecord) -> Result<Bytes, KeyError> {
        let version = record.version.to_string();
        self.keyring.open(&["secret", &record.role, &record.name, &version], record.ciphertext())
    }
}

impl Secrets {
    /// Loads the secrets from the committed `state` of a new leader, and registers their metrics.
    pub fn load(
        leader: Arc<dyn Leader>,
        key: Option<MasterKey>,
        state: &State,
        metrics: &Metrics,
    ) -> Self {
        let mut contents = Contents { keyring: Keyring::new(key), catalog: Catalog::new() };
        for record in records::read(state) {
            contents.apply(Change::Put(record));
        }
        if let Err(error @ (KeyError::Missing | KeyError::Wrong)) = contents.keyring.check() {
            tracing::error!(%error, "launches with stored secrets fail while this master leads");
        }
        let contents = Arc::new(RwLock::new(contents));

        let measured = Arc::clone(&contents);
        metrics.gauge_fn("master/secrets_bytes", move || measured.read().catalog.bytes() as f64);
        let checked = Arc::clone(&contents);
        metrics.gauge_fn("master/secrets_key_wrong", move || {
            let key = checked.read().keyring.check();
            f64::from(matches!(key, Err(KeyError::Missing | KeyError::Wrong)))
        });
        let failed_launches = metrics.counter("master/secrets_failed_launches");

        Self { leader, contents, writing: Arc::default(), failed_launches }
    }

    pub(crate) fn contents(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read()
    }

    /// Checks that values can be encrypted.
    pub(crate) fn check_key(&self) -> Result<(), KeyError> {
        self.contents().keyring.check()
    }

    /// Creates the data key before the first encryption. A cluster without secrets thus never
    /// depends on a key file.
    pub(crate) async fn prepare_key(&self) -> Result<(), Refusal> {
        self.check_key()?;
        if !self.contents().keyring.is_empty() {
            return Ok(());
        }
        self.commit(|contents, changes| {
            if contents.keyring.is_empty() {
                changes.push(Change::Put(Record::DataKey(contents.keyring.generate()?)));
            }
            Ok(())
        })
        .await
    }

    /// Commits the changes that `plan` collects, and then applies them. A task thus never receives
    /// a version that a failover could undo.
    pub(crate) async fn commit<T>(
        &self,
        plan: impl FnOnce(&Contents, &mut Vec<Change>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let writing = Arc::clone(&self.writing).lock_owned().await;
        let mut changes = Vec::new();
        let outcome = plan(&self.contents(), &mut changes)?;
        if changes.is_empty() {
            return Ok(outcome);
        }

        // A separate task keeps the copy equal to the store even if the caller disconnects.
        let secrets = self.clone();
        let committing = tokio::spawn(async move {
            let _writing = writing;
            secrets.write(changes).await
        });
        committing.await.map_err(|error| Refusal::new(RefusalKind::Internal, error))??;
        Ok(outcome)
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), Refusal> {
        self.leader.write(OWNER, records::write_call(&changes)).await?;
        self.leader.confirm().await?;
        let mut contents = self.contents.write();
        for change in changes {
            contents.apply(change);
        }
        Ok(())
    }
}
