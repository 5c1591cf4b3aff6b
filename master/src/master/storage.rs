//! Opens the master's store, and recovers the replicated state from it.

use std::path::Path;

use mezzo_access::Identity;
use mezzo_clock::Clock;
use mezzo_enrollment::Directory;
use mezzo_master_secrets::{MasterKey, check_key};
use mezzo_store::Store;
use mezzo_telemetry::{Metrics, Timer};

use super::MasterError;
use crate::cluster::node_identity::NodeIdentity;
use crate::flags::Flags;
use crate::metrics;
use crate::registry::replica::Replica;
use crate::registry::standby::Standby;
use crate::registry::store::{RegistryStore, store_path};

/// The master's state on disk.
pub(super) struct Storage {
    registry: RegistryStore,
    /// `None` unless the cluster manages this master's certificate.
    enrolled: Option<Directory>,
    /// Duration of the store's syncs.
    pub(super) syncs: Timer,
    /// Time taken to load the registry.
    pub(super) fetch: Timer,
}

impl Storage {
    /// Opens or creates the store in the work directory.
    pub(super) fn open(flags: &Flags) -> Result<Self, MasterError> {
        // Agents would trust a second cluster with the same CA. Check before the store is created,
        // because a restore needs an empty directory.
        let enrolled = Directory::of(&flags.identity);
        let needs_registry =
            flags.join.is_empty() && enrolled.as_ref().is_some_and(|own| !own.is_new_cluster());
        if needs_registry && is_missing_or_empty(&store_path(&flags.work_dir)) {
            return Err(MasterError::RegistryLost(flags.work_dir.clone()));
        }

        let registry = RegistryStore::open_up_to(&flags.work_dir, flags.format())
            .map_err(|source| MasterError::Registry { path: flags.work_dir.clone(), source })?;
        Ok(Self { registry, enrolled, syncs: Timer::new(), fetch: Timer::new() })
    }

    pub(super) fn store(&self) -> &Store {
        self.registry.store()
    }

    /// Starts the replicated log, and loads the registry into a hot standby.
    pub(super) fn recover(
        &self,
        flags: &Flags,
        clock: Clock,
        node: &NodeIdentity,
        identity: &Identity,
    ) -> Result<(Replica, Standby), MasterError> {
        let syncs = self.syncs.clone();
        self.store().observe_syncs(move |duration| syncs.observe(duration));

        let fetch_timing = self.fetch.start();
        let campaigns = flags.election.campaigns();
        let trusts_network = flags.insecure;
        let (replica, registry) =
            Replica::start(self.registry.clone(), node, campaigns, identity, trusts_network)
                .map_err(MasterError::Log)?;
        drop(fetch_timing);

        if let Some(enrolled) = &self.enrolled {
            enrolled.mark_started().map_err(|error| MasterError::Log(error.into()))?;
        }
        Ok((replica, Standby::new(flags, clock, &registry)))
    }

    /// Reads the secrets key, and logs an error if it does not fit the secrets in `standby`.
    pub(super) fn secrets_key(&self, flags: &Flags, standby: &Standby) -> Option<MasterKey> {
        let secrets_key = flags.access.read_secrets_key(self.enrolled.as_ref());
        if let Err(error) = check_key(standby.framework_state(), secrets_key.clone()) {
            tracing::error!(%error, "this master cannot decrypt the stored secrets");
        }
        secrets_key
    }

    pub(super) fn register_metrics(&self, metrics: &Metrics, replica: &Replica) {
        metrics::register_store(metrics, self.store(), &self.syncs);
        metrics::register_log(metrics, replica.membership());
    }
}

fn is_missing_or_empty(directory: &Path) -> bool {
    match directory.read_dir() {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}
