//! This master's replica of the log. Applies committed entries to the store in order, as leader and
//! as follower.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mezzo_access::{Identity, connect_to_peer};
use mezzo_master_core::{OLDEST_FORMAT, OLDEST_RELEASE, Refusal, Registry, TooNew, check_known};
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    Command, CommandBatch, Counters, MasterRecord, PutCounters, PutFormat, PutMasters,
};
use mezzo_replicated_log::grpc::{ConnectFuture, Peers};
use mezzo_replicated_log::{Campaigns, Config, Events, Inbox, Log, LogEvent, StateFamilies};
use mezzo_store::Store;
use prost::Message;
use tokio::sync::{mpsc, watch};

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;
use crate::cluster::node_identity::NodeIdentity;
use crate::leader;
use crate::registry::standby::Standby;
use crate::registry::store::{APPLIED_KEY, META, REGISTRY, RegistryError, RegistryStore};
use crate::server::Role;

/// Capacity of the channel that tells the leader loop about committed entries and confirmed reads.
const NOTIFICATION_QUEUE: usize = 4096;
/// The token that identifies a new leader's first proposal, which records the cluster id and the
/// leader's address. The leader loop's tokens start at 1, so they do not collide with this token.
const LEADER_RECORD_TOKEN: u64 = 0;
/// Time to wait for raft to report a change of leadership after this master has stepped down. Raft
/// finishes or aborts a leadership transfer within the election timeout, which is at most two
/// seconds.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);

/// Notification from the log to the leader loop, delivered in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogNotification {
    /// The oldest uncommitted entry that the leader loop had appended is now committed.
    Committed,
    /// A quorum confirmed the leadership for the read with this token.
    Confirmed { token: u64 },
}

/// Reason why the replica stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error(
        "this master was removed from the cluster; to add it again, delete its work directory \
         and run `mezzo master join`, which loses only its outdated copy of the registry; \
         if `mezzo cluster` set up this machine, follow \
         docs/operate/install.md instead"
    )]
    Removed,
    #[error(
        "this master must stop leading, but raft did not change the leadership in time; \
         restarting the master to give up the leadership"
    )]
    StepDownTimeout,
    #[error("the replicated log failed")]
    Log(#[source] mezzo_replicated_log::LogError),
    #[error("the replicated log stopped unexpectedly")]
    Ended,
    #[error(
        "entry {index} of the replicated log cannot be decoded; it may have been written by a \
         newer release"
    )]
    Entry {
        index: u64,
        #[source]
        source: prost::DecodeError,
    },
    #[error(
        "this master's release is too old to apply entry {index} of the replicated log; install \
         the release that the other masters have"
    )]
    TooNew {
        index: u64,
        #[source]
        source: TooNew,
    },
    #[error(
        "master {node_id} supports only registry formats up to {format}, but this release needs \
         at least format {OLDEST_FORMAT}; first run Mezzo {OLDEST_RELEASE} on all masters, \
         without --cluster-format-max, or stop all masters and upgrade them together"
    )]
    PeerTooOld { node_id: u64, format: u32 },
    #[error("could not append the new leader's address and cluster id to the replicated log")]
    Propose(#[source] mezzo_replicated_log::ProposeError),
    #[error("could not apply a committed log entry to the registry")]
    Registry(#[source] RegistryError),
}

/// The local raft node and the store that it applies entries to.
#[derive(Debug)]
pub(crate) struct Replica {
    node_id: u64,
    log: Log,
    events: Events,
    store: RegistryStore,
    masters: Masters,
    membership: MembershipRequests,
    /// The leader's node id, if it is known and is another master.
    leader: Option<u64>,
    /// True if this master stopped leading because the log dropped one of its entries, while raft
    /// still considers it the leader. `follow` then expects raft to report the loss of the
    /// leadership soon, and fails with `StepDownTimeout` otherwise.
    stepping_down: bool,
}

/// The leader loop's handle for appending entries to the log and confirming reads.
#[derive(Debug)]
pub(crate) struct ReplicatedLog {
    node_id: u64,
    log: Log,
    store: Store,
    next_token: AtomicU64,
}

impl leader::Log for ReplicatedLog {
    fn append(&self, payload: Vec<u8>) -> anyhow::Result<()> {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        Ok(self.log.propose(token, payload)?)
    }

    fn confirm(&self, token: u64) -> anyhow::Result<bool> {
        // A read normally needs a quorum to confirm that this master still leads. Skip that if this
        // master is the only voter, because no other master can then be the leader. Do not test for
        // an empty `Status::peers` instead: that list is also empty on a master that has just lost
        // the leadership, possibly before the leader loop knows it.
        if self.log.status().voters == [self.node_id] {
            return Ok(false);
        }
        self.log.read_index(token)?;
        Ok(true)
    }

    fn shortage(&self) -> Option<Refusal> {
        self.store.check_disk_space().err().map(Refusal::unavailable)
    }
}

impl Replica {
    /// Opens or creates this master's log, and loads the registry.
    ///
    /// # Errors
    /// The log is damaged, or belongs to another cluster or master.
    pub(crate) fn start(
        store: RegistryStore,
        node: &NodeIdentity,
        campaigns: Campaigns,
        identity: &Identity,
        trusts_network: bool,
    ) -> anyhow::Result<(Self, Registry)> {
        let (registry, applied) = store.load()?;
        let config = log_config(node, campaigns, identity);

        let runtime = tokio::runtime::Handle::current();
        let mut peers = None;
        let (log, events) = Log::start_with(store.store().clone(), &config, applied, |inbox| {
            let connect = move |endpoint| -> ConnectFuture {
                Box::pin(connect_to_peer(endpoint, trusts_network))
            };
            Box::new(peers.insert(Peers::with_connect(inbox, runtime, connect)).clone())
        })?;
        let peers = peers.ok_or_else(|| {
            anyhow::anyhow!(
                "internal error: the replicated log started without creating its connections \
                 to the other masters"
            )
        })?;

        let masters = Masters::new(peers, identity.clone(), node, log.peer_metadata());
        masters.replace(&registry);
        let membership = MembershipRequests::new(log.clone());
        let replica = Self {
            node_id: node.node_id,
            log,
            events,
            store,
            masters,
            membership,
            leader: None,
            stepping_down: false,
        };
        Ok((replica, registry))
    }

    /// Returns whether this master is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        let status = self.log.status();
        status.learners.is_empty()
            && status.voters.iter().all(|voter| *voter == self.node_id)
            && !status.voters.is_empty()
    }

    pub(crate) fn inbox(&self) -> Inbox {
        self.log.inbox()
    }

    pub(crate) fn masters(&self) -> &Masters {
        &self.masters
    }

    pub(crate) fn membership(&self) -> &MembershipRequests {
        &self.membership
    }

    pub(crate) fn store(&self) -> &RegistryStore {
        &self.store
    }

    /// Applies committed entries to the store and to `standby`, the follower's in-memory copy of
    /// the state, until this master is elected. Returns the term. `reload` rebuilds the standby
    /// after a snapshot has replaced the registry.
    pub(crate) async fn follow(
        &mut self,
        standby: &mut Standby,
        reload: impl Fn(&Registry) -> Standby,
        role: &watch::Sender<Role>,
    ) -> Result<u64, ReplicaError> {
        loop {
            self.publish_leader(role);
            // The timeout cannot lose an event, because `recv` is cancel-safe.
            let event = if self.stepping_down {
                tokio::time::timeout(TRANSFER_TIMEOUT, self.events.recv())
                    .await
                    .map_err(|_| ReplicaError::StepDownTimeout)?
            } else {
                self.events.recv().await
            };

            match event {
                Some(LogEvent::Leader { term }) => return Ok(term),
                Some(LogEvent::NotLeader { leader }) => {
                    self.stepping_down = false;
                    self.leader = leader;
                }
                Some(LogEvent::Committed { index, payload, .. }) => {
                    standby.apply(&self.apply(index, &payload)?);
                }
                Some(LogEvent::Restoring { hold }) => hold.release(),
                Some(LogEvent::Restored { .. }) => {
                    let (registry, _) = self.store.load().map_err(ReplicaError::Registry)?;
                    self.masters.replace(&registry);
                    *standby = reload(&registry);
                }
                Some(LogEvent::Dropped { token, reason }) => {
                    self.membership.report_rejection(token, reason);
                }
                Some(LogEvent::Members { voters, learners, .. }) => {
                    self.masters.disconnect_non_members(&voters, &learners);
                    self.membership.members_changed();
                }
                Some(LogEvent::Uncertain { .. } | LogEvent::ReadIndex { .. }) => {}
                Some(LogEvent::Removed) => return Err(ReplicaError::Removed),
                Some(LogEvent::Failed { error }) => return Err(ReplicaError::Log(error)),
                None => return Err(ReplicaError::Ended),
            }
        }
    }

    /// Publishes the leader's address for redirects, or that it is unknown.
    fn publish_leader(&self, role: &watch::Sender<Role>) {
        let address = self.leader.and_then(|leader| self.masters.address(leader));
        role.send_if_modified(|role| match role {
            Role::Following { leader } if *leader == address => false,
            role => {
                *role = Role::Following { leader: address };
                true
            }
        });
    }

    /// Commits the first format, the cluster id and this leader's address, unless the registry
    /// already has them. Returns false if the leadership was lost meanwhile.
    pub(crate) async fn record_leader(
        &mut self,
        standby: &mut Standby,
        node: &NodeIdentity,
    ) -> Result<bool, ReplicaError> {
        check_may_lead(standby.cluster_state().format(), &self.masters.announced_records())?;

        let commands = leader_record_commands(standby.cluster_state(), node);
        if commands.is_empty() {
            return Ok(true);
        }

        let batch = CommandBatch { commands };
        self.log
            .propose(LEADER_RECORD_TOKEN, batch.encode_to_vec())
            .map_err(ReplicaError::Propose)?;

        loop {
            match self.events.recv().await {
                Some(LogEvent::Committed { index, payload, token, .. }) => {
                    standby.apply(&self.apply(index, &payload)?);
                    mezzo_fault_points::hit!("master.start.founded");
                    if token == Some(LEADER_RECORD_TOKEN) {
                        return Ok(true);
                    }
                }
                Some(LogEvent::NotLeader { leader }) => {
                    self.leader = leader;
                    return Ok(false);
                }
                Some(LogEvent::Dropped { token: LEADER_RECORD_TOKEN, .. }) => {
                    self.stepping_down = self.log.status().leading.is_some();
                    return Ok(false);
                }
                Some(LogEvent::Dropped { token, reason }) => {
                    self.membership.report_rejection(token, reason);
                }
                Some(LogEvent::Failed { error }) => return Err(ReplicaError::Log(error)),
                Some(LogEvent::Removed) => return Err(ReplicaError::Removed),
                Some(_) => {}
                None => return Err(ReplicaError::Ended),
            }
        }
    }

    /// Spawns a task that applies committed entries, and notifies the leader loop when an entry
    /// that the loop appended is committed. The returned receiver closes when the leadership is
    /// lost.
    pub(crate) fn lead(
        self,
    ) -> (
        ReplicatedLog,
        mpsc::Receiver<LogNotification>,
        tokio::task::JoinHandle<Result<Self, ReplicaError>>,
    ) {
        let (sender, notifications) = mpsc::channel(NOTIFICATION_QUEUE);
        let log = ReplicatedLog {
            node_id: self.node_id,
            log: self.log.clone(),
            store: self.store.store().clone(),
            next_token: AtomicU64::new(LEADER_RECORD_TOKEN + 1),
        };
        (log, notifications, tokio::spawn(self.apply_and_notify(sender)))
    }

    async fn apply_and_notify(
        mut self,
        notifications: mpsc::Sender<LogNotification>,
    ) -> Result<Self, ReplicaError> {
        loop {
            let notification = match self.events.recv().await {
                Some(LogEvent::Committed { index, payload, token, .. }) => {
                    self.apply(index, &payload)?;
                    token.map(|_| LogNotification::Committed)
                }
                Some(LogEvent::ReadIndex { token, .. }) => {
                    Some(LogNotification::Confirmed { token })
                }
                Some(LogEvent::Members { voters, learners, .. }) => {
                    self.masters.disconnect_non_members(&voters, &learners);
                    self.membership.members_changed();
                    None
                }
                Some(LogEvent::Dropped { token, reason }) if self.membership.owns_token(token) => {
                    self.membership.report_rejection(token, reason);
                    None
                }
                Some(LogEvent::NotLeader { leader }) => {
                    self.leader = leader;
                    return Ok(self);
                }
                // The entry will never be committed, so step down. The responses and events that
                // were held back until its commit are never sent. Clients reconnect and continue
                // from the next leader's state.
                Some(LogEvent::Dropped { reason, .. }) => {
                    tracing::warn!(
                        %reason,
                        "the replicated log dropped a change that this master tried to append; \
                         stepping down as leader"
                    );
                    self.stepping_down = self.log.status().leading.is_some();
                    return Ok(self);
                }
                Some(LogEvent::Removed) => return Err(ReplicaError::Removed),
                Some(LogEvent::Failed { error }) => return Err(ReplicaError::Log(error)),
                // The log is installing a snapshot from another master. Only followers do that, so
                // this master is no longer the leader.
                Some(LogEvent::Restoring { hold }) => {
                    hold.release();
                    return Ok(self);
                }
                Some(
                    LogEvent::Leader { .. }
                    | LogEvent::Uncertain { .. }
                    | LogEvent::Restored { .. },
                ) => None,
                None => return Err(ReplicaError::Ended),
            };

            if let Some(notification) = notification
                && notifications.send(notification).await.is_err()
            {
                // The leader loop has ended, because the master is shutting down or giving up the
                // leadership.
                return Ok(self);
            }
        }
    }

    fn apply(&self, index: u64, payload: &[u8]) -> Result<CommandBatch, ReplicaError> {
        mezzo_fault_points::hit!("master.log.committed");
        let batch = CommandBatch::decode(payload)
            .map_err(|source| ReplicaError::Entry { index, source })?;
        check_known(&batch, self.store.max_format())
            .map_err(|source| ReplicaError::TooNew { index, source })?;
        self.store.apply(index, &batch).map_err(ReplicaError::Registry)?;
        mezzo_fault_points::hit!("master.registry.applied");
        self.log.applied(index);
        self.masters.apply(&batch);
        Ok(batch)
    }

    /// Stops the log and waits until it has released the store.
    #[cfg(test)]
    pub(crate) async fn end(self) {
        let Self { log, mut events, store, masters, membership, .. } = self;
        drop((log, store, masters, membership));
        while events.recv().await.is_some() {}
    }
}

/// Returns the configuration of this master's node of the replicated log.
fn log_config(node: &NodeIdentity, campaigns: Campaigns, identity: &Identity) -> Config {
    let families = REGISTRY.to_vec();
    Config {
        campaigns,
        founders: node.founders(),
        state: Some(StateFamilies { families, applied: (META, APPLIED_KEY) }),
        // Do not limit the size of a snapshot. The registry has no fixed maximum size, because
        // every principal may add records up to its own memory budget. If frameworks or agents grew
        // the registry beyond a limit set here, new and lagging masters could no longer catch up
        // from a snapshot.
        max_snapshot_bytes: u64::MAX,
        metadata: node.record().encode_to_vec(),
        authorization: identity.auth_header().header(),
        ..Config::new(node.node_id)
    }
}

/// Checks that a new leader may write [`OLDEST_FORMAT`] in a cluster that uses `format`. Each
/// format only adds to the earlier formats, so that write is the whole migration.
///
/// A follower cannot check this: the log of an upgraded cluster contains older formats, and only a
/// leader knows that it has applied the whole log.
fn check_may_lead(format: u32, masters: &[MasterRecord]) -> Result<(), ReplicaError> {
    // Setting the format would make such a master exit.
    if format < OLDEST_FORMAT
        && let Some(master) = masters.iter().find(|master| master.format < OLDEST_FORMAT)
    {
        return Err(ReplicaError::PeerTooOld { node_id: master.node_id, format: master.format });
    }
    Ok(())
}

/// Returns the commands with which a new leader records the first format, the cluster id and the
/// masters' addresses. Values that `registry` already has are not written again.
fn leader_record_commands(registry: &Registry, node: &NodeIdentity) -> Vec<Command> {
    let mut kinds = Vec::new();
    if registry.format() < OLDEST_FORMAT {
        kinds.push(Kind::PutFormat(PutFormat { format: OLDEST_FORMAT }));
    }

    let mut counters = registry.counters.clone();
    if counters.cluster_id.is_empty() {
        counters.cluster_id = uuid::Uuid::new_v4().to_string();
    }

    // Update only the node id and the address in this master's record. The core writes the release
    // and the supported format.
    let own_record = MasterRecord {
        node_id: node.node_id,
        address: node.address.clone(),
        ..registry.masters.get(&node.node_id).cloned().unwrap_or_default()
    };
    let mut masters = Vec::new();
    if registry.masters.is_empty() {
        let founder = |(node_id, address): &(u64, String)| MasterRecord {
            node_id: *node_id,
            address: address.clone(),
            ..MasterRecord::default()
        };
        masters.extend(
            node.initial_masters.iter().map(founder).filter(|master| *master != own_record),
        );
    }
    if registry.masters.get(&own_record.node_id) != Some(&own_record) {
        masters.push(own_record);
    }

    let highest = masters.iter().map(|master| master.node_id).max().unwrap_or_default();
    counters.next_master = counters.next_master.max(highest);
    if counters != registry.counters {
        kinds.push(Kind::PutCounters(PutCounters { counters: Some(Counters { ..counters }) }));
    }
    if !masters.is_empty() {
        kinds.push(Kind::PutMasters(PutMasters { masters }));
    }
    kinds.into_iter().map(|kind| Command { command: Some(kind) }).collect()
}

/// Runs a single master until it leads, then returns its registry.
#[cfg(test)]
pub(crate) async fn lead_once(store: RegistryStore) -> Registry {
    lead_once_as(store, NodeIdentity::single_node()).await
}

/// Like [`lead_once`], with the given identity.
#[cfg(test)]
pub(crate) async fn lead_once_as(store: RegistryStore, node: NodeIdentity) -> Registry {
    let (mut replica, registry) =
        Replica::start(store, &node, Campaigns::Automatic, &Identity::default(), false)
            .expect("starts");
    let new_standby = |registry: &Registry| {
        Standby::new(&crate::flags::Flags::from_args(&[]), mezzo_clock::Clock::start(), registry)
    };
    let mut standby = new_standby(&registry);

    let (role, _) = watch::channel(Role::Following { leader: None });
    replica.follow(&mut standby, new_standby, &role).await.expect("leads");
    assert!(
        replica
            .record_leader(&mut standby, &node)
            .await
            .expect("the master should announce itself")
    );

    let (registry, _) = replica.store().load().expect("reads");
    replica.end().await;
    registry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::Log as _;

    /// Starts one master of a raft group of size `masters`, and calls `confirm` without waiting for
    /// an election. Returns whether the master asks raft to confirm its leadership before serving a
    /// read.
    async fn needs_quorum(masters: u64) -> bool {
        let dir = tempfile::tempdir().expect("a directory");
        let store = RegistryStore::open(dir.path()).expect("opens");
        // A thread that closes RocksDB while the process exits would abort it.
        std::mem::forget(store.store().clone());
        let mut node = NodeIdentity::single_node();
        node.initial_masters = (1..=masters).map(|id| (id, format!("127.0.0.1:{id}"))).collect();
        let (replica, _) =
            Replica::start(store, &node, Campaigns::Automatic, &Identity::default(), false)
                .expect("starts");

        // Wait until the log has published its voters.
        while replica.log.status().voters.is_empty() {
            tokio::task::yield_now().await;
        }

        let (log, _notifications, applying) = replica.lead();
        let needs_quorum = log.confirm(1).expect("the log runs");
        applying.abort();
        needs_quorum
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn deposed_leader_does_not_confirm_reads_alone() {
        assert!(needs_quorum(3).await);
        assert!(!needs_quorum(1).await, "a single master should need no confirmation");
    }

    #[test]
    fn master_does_not_lead_cluster_that_is_held_at_an_old_format() {
        let old = OLDEST_FORMAT - 1;
        let unset = Registry::default().format();
        let peer = |format| [MasterRecord { node_id: 2, format, ..MasterRecord::default() }];

        for format in [unset, old] {
            let refusal = check_may_lead(format, &peer(old));
            assert!(
                matches!(refusal, Err(ReplicaError::PeerTooOld { node_id: 2, .. })),
                "{format}"
            );
            check_may_lead(format, &peer(OLDEST_FORMAT)).expect("the leader should migrate");
        }
        check_may_lead(OLDEST_FORMAT, &peer(old)).expect("an old peer should not stop the leader");
    }

    #[test]
    fn master_accepts_snapshot_of_any_size() {
        let config =
            log_config(&NodeIdentity::single_node(), Campaigns::Automatic, &Identity::default());
        assert_eq!(config.max_snapshot_bytes, u64::MAX);
    }
}
