//! Follows the versions of the backup storages that services use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use mezzo_sdk::{Master, OperatorError};
use mezzo_services_core::StorageVersion;
use mezzo_telemetry::chain;
use mezzo_types::BACKUP_STORAGE_SECRET;
use tokio::time::{Instant, timeout};

/// Interval of lookups while any service uses a storage. No event reports the change of a secret.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum time for which a lookup delays a round or a request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error(
        "the role '{0}' has no backup storage; set it with `mezzo backup storage set s3://BUCKET/PREFIX --access-key ID --role {0}`"
    )]
    Missing(String),
    #[error("could not look up the backup storage: the master did not answer; try again")]
    Timeout,
    #[error("could not look up the backup storage")]
    Master(#[from] OperatorError),
}

/// The time of the next lookup.
#[derive(Default)]
pub(crate) struct Storages {
    /// `None` while no service uses a storage, or the next round must look the storages up.
    next_lookup: Option<Instant>,
}

impl Storages {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_lookup
    }

    /// Makes the next round look the storages up.
    pub(crate) fn invalidate(&mut self) {
        self.next_lookup = None;
    }

    /// Returns the versions of the storages of `roles` if a lookup is due. Omits the roles whose
    /// lookup has failed.
    pub(crate) async fn poll(
        &mut self,
        roles: BTreeSet<&str>,
        master: &Master,
    ) -> Option<BTreeMap<String, Option<StorageVersion>>> {
        let now = Instant::now();
        if self.next_lookup.is_some_and(|due| now < due) {
            return None;
        }
        self.next_lookup = (!roles.is_empty()).then_some(now + LOOKUP_INTERVAL);

        let outcomes = join_all(roles.iter().map(|role| version_of(master, role))).await;
        let mut versions = BTreeMap::new();
        for (role, outcome) in roles.into_iter().zip(outcomes) {
            match outcome {
                Ok(version) => {
                    versions.insert(role.to_owned(), version);
                }
                Err(error) => {
                    tracing::warn!(role, error = %chain(&error), "a changed backup storage would go unnoticed");
                }
            }
        }
        Some(versions)
    }
}

/// Fails unless `role` has a storage.
pub(crate) async fn require(master: &Master, role: &str) -> Result<(), StorageError> {
    match version_of(master, role).await? {
        Some(_) => Ok(()),
        None => Err(StorageError::Missing(role.to_owned())),
    }
}

/// Returns `None` if `role` has no storage.
async fn version_of(master: &Master, role: &str) -> Result<Option<StorageVersion>, StorageError> {
    let names = [BACKUP_STORAGE_SECRET.to_owned()];
    let lookup = timeout(LOOKUP_TIMEOUT, master.find_secrets(role, &names));
    let found = lookup.await.map_err(|_| StorageError::Timeout)??;

    // The master reports a missing secret as version 0.
    Ok(found.versions.first().copied().filter(|number| *number != 0).map(StorageVersion))
}
