//! Addresses of the masters, for peer connections and client redirects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mezzo_access::{Identity, ServerKind};
use mezzo_master_core::{FIRST_FORMAT, Registry};
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{CommandBatch, MasterRecord, PutCounters};
use mezzo_replicated_log::grpc::Peers;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::watch;

use crate::cluster::node_identity::NodeIdentity;

/// Timeout for connecting to a peer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The masters that this master knows. Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub(crate) struct Masters {
    shared: Arc<Shared>,
    /// The encoded `MasterRecord` that each peer sent when it last connected.
    announcements: watch::Receiver<BTreeMap<u64, Bytes>>,
}

#[derive(Debug)]
struct Shared {
    /// This master's own record.
    own_record: MasterRecord,
    peers: Peers,
    identity: Identity,
    committed: Mutex<CommittedMasters>,
    /// The connected peers. To avoid a deadlock, code that needs both locks must lock `committed`
    /// first.
    dialled: Mutex<BTreeSet<u64>>,
    /// The addresses in `committed`.
    addresses: watch::Sender<Vec<String>>,
}

/// Committed master records, registry format and cluster id.
#[derive(Debug, Default)]
struct CommittedMasters {
    records: BTreeMap<u64, MasterRecord>,
    format: u32,
    cluster_id: String,
}

impl Masters {
    /// Creates the list of masters, and fills it with `node.initial_masters`, which were known at
    /// startup.
    pub(crate) fn new(
        peers: Peers,
        identity: Identity,
        node: &NodeIdentity,
        announcements: watch::Receiver<BTreeMap<u64, Bytes>>,
    ) -> Self {
        let shared = Shared {
            own_record: node.record(),
            peers,
            identity,
            committed: Mutex::default(),
            dialled: Mutex::default(),
            addresses: watch::Sender::default(),
        };
        let masters = Self { shared: Arc::new(shared), announcements };

        for (node_id, address) in &node.initial_masters {
            let node_id = *node_id;
            let address = address.clone();
            masters.learn(MasterRecord { node_id, address, ..MasterRecord::default() });
        }
        masters
    }

    /// Replaces the known masters with those in the registry, unless it lists no masters.
    pub(crate) fn replace(&self, registry: &Registry) {
        self.shared.committed.lock().format = registry.format();
        self.shared.committed.lock().cluster_id.clone_from(&registry.counters.cluster_id);
        if registry.masters.is_empty() {
            return;
        }

        let known = self.all().into_keys();
        let gone: Vec<u64> = known.filter(|id| !registry.masters.contains_key(id)).collect();
        for node_id in gone {
            self.forget(node_id);
        }
        for master in registry.masters.values() {
            self.learn(master.clone());
        }
    }

    /// Applies a committed entry's changes of the membership, the format and the cluster id.
    pub(crate) fn apply(&self, batch: &CommandBatch) {
        for kind in batch.commands.iter().filter_map(|command| command.command.as_ref()) {
            match kind {
                Kind::PutMasters(put) => {
                    for master in &put.masters {
                        self.learn(master.clone());
                    }
                }
                Kind::RemoveMaster(remove) => self.forget(remove.node_id),
                Kind::PutFormat(put) => self.shared.committed.lock().format = put.format,
                Kind::PutCounters(PutCounters { counters: Some(counters) }) => {
                    self.shared.committed.lock().cluster_id.clone_from(&counters.cluster_id);
                }
                _ => {}
            }
        }
    }

    /// Disconnects from peers that are in neither the raft group nor the registry.
    pub(crate) fn disconnect_non_members(&self, voters: &[u64], learners: &[u64]) {
        let records = self.all();
        let mut dialled = self.shared.dialled.lock();
        let has_left =
            |id: &u64| !records.contains_key(id) && !voters.contains(id) && !learners.contains(id);
        let departed: Vec<u64> = dialled.iter().filter(|id| has_left(id)).copied().collect();
        for node_id in departed {
            dialled.remove(&node_id);
            self.shared.peers.remove(node_id);
        }
    }

    pub(crate) fn address(&self, node_id: u64) -> Option<String> {
        self.shared.committed.lock().records.get(&node_id).map(|master| master.address.clone())
    }

    /// Asks another master whether its disk has space for new work.
    pub(crate) async fn has_disk_space(&self, node_id: u64) -> bool {
        self.shared.peers.has_disk_space(node_id).await
    }

    pub(crate) fn all(&self) -> BTreeMap<u64, MasterRecord> {
        self.shared.committed.lock().records.clone()
    }

    /// Returns the cluster's id, which is empty until this master has received it from the first
    /// leader.
    pub(crate) fn cluster_id(&self) -> String {
        self.shared.committed.lock().cluster_id.clone()
    }

    /// Returns the cluster's registry format.
    pub(crate) fn format(&self) -> u32 {
        self.shared.committed.lock().format.max(FIRST_FORMAT)
    }

    /// Returns the records (address, release and format) that the masters sent when they connected.
    /// They may be newer than the records in the registry.
    pub(crate) fn announced_records(&self) -> Vec<MasterRecord> {
        let announcements = self.announcements.borrow();
        let others = announcements.iter().map(|(node_id, encoded)| {
            // An unreadable record has format 0, and so prevents a raise of the cluster's format.
            let record = MasterRecord::decode(&**encoded).unwrap_or_default();
            MasterRecord { node_id: *node_id, ..record }
        });
        others.chain([self.shared.own_record.clone()]).collect()
    }

    /// Returns a watch that changes when a peer announces a new record.
    pub(crate) fn watch_announcements(&self) -> watch::Receiver<BTreeMap<u64, Bytes>> {
        self.announcements.clone()
    }

    /// Returns a watch of the `host:port` of each master.
    pub(crate) fn watch_addresses(&self) -> watch::Receiver<Vec<String>> {
        self.shared.addresses.subscribe()
    }

    fn publish_addresses(&self, committed: &CommittedMasters) {
        let addresses = committed.records.values().map(|master| master.address.clone());
        self.shared.addresses.send_replace(addresses.collect());
    }

    fn learn(&self, master: MasterRecord) {
        let MasterRecord { node_id, address, .. } = &master;
        let mut committed = self.shared.committed.lock();
        if committed.records.get(node_id).is_none_or(|record| record.address != *address) {
            match self.shared.identity.endpoint(ServerKind::Master, address) {
                Ok(first_endpoint) => {
                    let identity = self.shared.identity.clone();
                    let address = address.clone();
                    let attempts = AtomicUsize::new(0);
                    self.shared.peers.set_with(*node_id, move || {
                        let attempt = attempts.fetch_add(1, Ordering::Relaxed);
                        let endpoint =
                            identity.endpoint_for_attempt(attempt, ServerKind::Master, &address);
                        endpoint
                            .unwrap_or_else(|_| first_endpoint.clone())
                            .connect_timeout(CONNECT_TIMEOUT)
                    });
                    self.shared.dialled.lock().insert(*node_id);
                }
                // Addresses are validated before they are persisted, so this should not happen.
                Err(error) => {
                    tracing::error!(
                        node_id,
                        address,
                        %error,
                        "cannot connect to another master, because its address is invalid"
                    );
                }
            }
        }

        committed.records.insert(*node_id, master);
        self.publish_addresses(&committed);
    }

    /// Forgets another master's record. The connection to that master stays open until raft has
    /// removed it from the group, so that it still receives the log entry that removes it.
    fn forget(&self, node_id: u64) {
        let mut committed = self.shared.committed.lock();
        committed.records.remove(&node_id);
        self.publish_addresses(&committed);
    }
}
