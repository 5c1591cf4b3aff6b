//! This master's part in the replicated log: what was committed is applied to the store, in order, whether it
//! leads or follows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mezzo_access::{Identity, connect_to_peer};
use mezzo_master_core::{Registry, TooNew, check_known};
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    Command, CommandBatch, Counters, MasterRecord, PutCounters, PutMasters,
};
use mezzo_replicated_log::grpc::{Connecting, Peers};
use mezzo_replicated_log::{Campaigns, Config, Events, Inbox, Log, LogEvent, StateFamilies};
use mezzo_store::Store;
use prost::Message;
use tokio::sync::{mpsc, watch};

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::Orders;
use crate::cluster::node_identity::Seat;
use crate::leader;
use crate::registry::standby::Standby;
use crate::registry::store::{APPLIED_KEY, META, REGISTRY, RegistryError, RegistryStore};
use crate::server::Role;

/// Commits that may wait for the loop.
const NOTICES: usize = 4096;
/// The proposal by which a leader introduces the cluster and itself. The loop's are counted from 1.
const INTRODUCTION: u64 = 0;
/// Raft gives a handing over up after the election timeout, which is up to two seconds.
const HANDING_OVER: Duration = Duration::from_secs(4);

/// What the loop is told of the log, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The oldest entry of this leader that was not committed yet is.
    Committed,
    /// Whoever asked with this token was leading when it asked.
    Confirmed { token: u64 },
}

/// Why a master takes no further part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error(
        "this master was taken out of the cluster; its work directory is of no use any more: delete it, and have it \
         join anew (`mezzo master join`) if it is wanted back"
    )]
    Removed,
    #[error("the lead could not be handed over, nor kept: it starts again")]
    Stranded,
    #[error("the replicated log failed")]
    Log(#[source] mezzo_replicated_log::LogError),
    #[error("the replicated log ended")]
    Ended,
    #[error("entry {index} of the log cannot be read: is it of a newer release?")]
    Entry {
        index: u64,
        #[source]
        source: prost::DecodeError,
    },
    #[error(
        "this master is too old for entry {index} of the log, and stops rather than pass over it; install the release that \
         the other masters have"
    )]
    TooNew {
        index: u64,
        #[source]
        source: TooNew,
    },
    #[error("could not propose who leads")]
    Propose(#[source] mezzo_replicated_log::ProposeError),
    #[error("could not apply what was committed")]
    Registry(#[source] RegistryError),
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Member {
    node_id: u64,
    log: Log,
    events: Events,
    store: RegistryStore,
    masters: Masters,
    orders: Orders,
    /// Who leads, if this one does not and it is known.
    leader: Option<u64>,
    /// It stopped leading before the log said so.
    stranded: bool,
}

/// The appending end of the log.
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
        // The only voter leads as long as it lives. That there are no peers says nothing: who has lost the lead, and has yet
        // to hear of it here, has none either.
        if self.log.status().voters == [self.node_id] {
            return Ok(false);
        }
        self.log.read_index(token)?;
        Ok(true)
    }

    fn shortage(&self) -> Option<String> {
        self.store.check_room().err().map(|shortage| shortage.to_string())
    }
}

impl Member {
    /// Opens this master's log, or begins one, and what was applied of it.
    ///
    /// # Errors
    /// The store holds another cluster's or another master's log, or a damaged one.
    pub(crate) fn start(
        store: RegistryStore,
        seat: &Seat,
        campaigns: Campaigns,
        identity: &Identity,
        trusts_network: bool,
    ) -> anyhow::Result<(Self, Registry)> {
        let (registry, applied) = store.load()?;
        let families = REGISTRY.to_vec();
        let config = Config {
            campaigns,
            founders: seat.founders(),
            state: Some(StateFamilies { families, applied: (META, APPLIED_KEY) }),
            about: seat.record().encode_to_vec(),
            authorization: identity.introduction().header(),
            ..Config::new(seat.node_id)
        };
        let runtime = tokio::runtime::Handle::current();
        let mut peers = None;
        let (log, events) = Log::start_with(store.store().clone(), &config, applied, |inbox| {
            let connect = move |endpoint| -> Connecting {
                Box::pin(connect_to_peer(endpoint, trusts_network))
            };
            Box::new(peers.insert(Peers::connecting_by(inbox, runtime, connect)).clone())
        })?;
        let peers = peers.ok_or_else(|| anyhow::anyhow!("the log made no use of its transport"))?;
        let masters = Masters::new(peers, identity.clone(), seat, log.heard());
        masters.replace(&registry);
        let orders = Orders::new(log.clone());
        let (node_id, leader, stranded) = (seat.node_id, None, false);
        Ok((Self { node_id, log, events, store, masters, orders, leader, stranded }, registry))
    }

    /// Whether nobody else has a vote.
    pub(crate) fn is_alone(&self) -> bool {
        let log = self.log.status();
        log.learners.is_empty()
            && log.voters.iter().all(|voter| *voter == self.node_id)
            && !log.voters.is_empty()
    }

    pub(crate) fn inbox(&self) -> Inbox {
        self.log.inbox()
    }

    pub(crate) fn masters(&self) -> &Masters {
        &self.masters
    }

    pub(crate) fn orders(&self) -> &Orders {
        &self.orders
    }

    pub(crate) fn store(&self) -> &RegistryStore {
        &self.store
    }

    /// Applies what others commit, to `standby` too, until this master leads; returns the term. `reload` makes another
    /// standby of a registry that has taken the place of this one's.
    pub(crate) async fn follow(
        &mut self,
        standby: &mut Standby,
        reload: impl Fn(&Registry) -> Standby,
        role: &watch::Sender<Role>,
    ) -> Result<u64, MemberError> {
        loop {
            self.tell_leader(role);
            // Cancel-safe, as the events are.
            let event = match self.stranded {
                false => self.events.recv().await,
                true => tokio::time::timeout(HANDING_OVER, self.events.recv())
                    .await
                    .map_err(|_| MemberError::Stranded)?,
            };
            match event {
                Some(LogEvent::Leader { term }) => return Ok(term),
                Some(LogEvent::NotLeader { leader }) => {
                    self.stranded = false;
                    self.leader = leader;
                }
                Some(LogEvent::Committed { index, payload, .. }) => {
                    standby.apply(&self.apply(index, &payload)?);
                }
                Some(LogEvent::Restoring { hold }) => hold.release(),
                Some(LogEvent::Restored { .. }) => {
                    let (registry, _) = self.store.load().map_err(MemberError::Registry)?;
                    self.masters.replace(&registry);
                    *standby = reload(&registry);
                }
                Some(LogEvent::Dropped { token, reason }) => self.orders.refused(token, reason),
                Some(LogEvent::Members { voters, learners, .. }) => {
                    self.masters.keep_members(&voters, &learners);
                    self.orders.members_changed();
                }
                Some(LogEvent::Uncertain { .. } | LogEvent::ReadIndex { .. }) => {}
                Some(LogEvent::Removed) => return Err(MemberError::Removed),
                Some(LogEvent::Failed { error }) => return Err(MemberError::Log(error)),
                None => return Err(MemberError::Ended),
            }
        }
    }

    /// Where callers are sent: nowhere while the leader, or where it is, is not known.
    fn tell_leader(&self, role: &watch::Sender<Role>) {
        let address = self.leader.and_then(|leader| self.masters.address(leader));
        role.send_if_modified(|role| match role {
            Role::Following { leader } if *leader == address => false,
            role => {
                *role = Role::Following { leader: address };
                true
            }
        });
    }

    /// The first leader of a cluster gives it its identity, and every leader sees to it that the others know where it
    /// is. Commits that, if there is anything new; false if the lead was lost meanwhile.
    pub(crate) async fn introduce(
        &mut self,
        standby: &mut Standby,
        seat: &Seat,
    ) -> Result<bool, MemberError> {
        let commands = introduction(standby.rest(), seat);
        if commands.is_empty() {
            return Ok(true);
        }
        let batch = CommandBatch { commands };
        self.log.propose(INTRODUCTION, batch.encode_to_vec()).map_err(MemberError::Propose)?;
        loop {
            match self.events.recv().await {
                Some(LogEvent::Committed { index, payload, token, .. }) => {
                    standby.apply(&self.apply(index, &payload)?);
                    mezzo_fault_points::hit!("master.start.founded");
                    if token == Some(INTRODUCTION) {
                        return Ok(true);
                    }
                }
                Some(LogEvent::NotLeader { leader }) => {
                    self.leader = leader;
                    return Ok(false);
                }
                Some(LogEvent::Dropped { token: INTRODUCTION, .. }) => {
                    self.stranded = self.log.status().leading.is_some();
                    return Ok(false);
                }
                Some(LogEvent::Dropped { token, reason }) => self.orders.refused(token, reason),
                Some(LogEvent::Failed { error }) => return Err(MemberError::Log(error)),
                Some(LogEvent::Removed) => return Err(MemberError::Removed),
                Some(_) => {}
                None => return Err(MemberError::Ended),
            }
        }
    }

    /// Applies what is committed to the store and tells the loop of what is its own, until the lead is lost. The
    /// receiver ends then.
    pub(crate) fn lead(
        self,
    ) -> (ReplicatedLog, mpsc::Receiver<Notice>, tokio::task::JoinHandle<Result<Self, MemberError>>)
    {
        let (sender, notices) = mpsc::channel(NOTICES);
        let log = ReplicatedLog {
            node_id: self.node_id,
            log: self.log.clone(),
            store: self.store.store().clone(),
            next_token: AtomicU64::new(INTRODUCTION + 1),
        };
        (log, notices, tokio::spawn(self.apply_and_tell(sender)))
    }

    async fn apply_and_tell(mut self, notices: mpsc::Sender<Notice>) -> Result<Self, MemberError> {
        loop {
            let notice = match self.events.recv().await {
                Some(LogEvent::Committed { index, payload, token, .. }) => {
                    self.apply(index, &payload)?;
                    token.map(|_| Notice::Committed)
                }
                Some(LogEvent::ReadIndex { token, .. }) => Some(Notice::Confirmed { token }),
                Some(LogEvent::Members { voters, learners, .. }) => {
                    self.masters.keep_members(&voters, &learners);
                    self.orders.members_changed();
                    None
                }
                Some(LogEvent::Dropped { token, reason }) if self.orders.is_one(token) => {
                    self.orders.refused(token, reason);
                    None
                }
                Some(LogEvent::NotLeader { leader }) => {
                    self.leader = leader;
                    return Ok(self);
                }
                // What was promised on it is not sent; the next leader's state is what holds.
                Some(LogEvent::Dropped { reason, .. }) => {
                    tracing::warn!(%reason, "an entry was dropped: the lead ends");
                    self.stranded = self.log.status().leading.is_some();
                    return Ok(self);
                }
                Some(LogEvent::Removed) => return Err(MemberError::Removed),
                Some(LogEvent::Failed { error }) => return Err(MemberError::Log(error)),
                // It is told of followers only.
                Some(LogEvent::Restoring { hold }) => {
                    hold.release();
                    return Ok(self);
                }
                Some(
                    LogEvent::Leader { .. }
                    | LogEvent::Uncertain { .. }
                    | LogEvent::Restored { .. },
                ) => None,
                None => return Err(MemberError::Ended),
            };
            if let Some(notice) = notice
                && notices.send(notice).await.is_err()
            {
                // The loop has ended: with the process, or before it follows.
                return Ok(self);
            }
        }
    }

    fn apply(&self, index: u64, payload: &[u8]) -> Result<CommandBatch, MemberError> {
        mezzo_fault_points::hit!("master.log.committed");
        let batch =
            CommandBatch::decode(payload).map_err(|source| MemberError::Entry { index, source })?;
        check_known(&batch, self.store.known())
            .map_err(|source| MemberError::TooNew { index, source })?;
        self.store.apply(index, &batch).map_err(MemberError::Registry)?;
        mezzo_fault_points::hit!("master.registry.applied");
        self.log.applied(index);
        self.masters.apply(&batch);
        Ok(batch)
    }

    /// Ends the log and waits until it has let go of the store.
    #[cfg(test)]
    pub(crate) async fn end(self) {
        let Self { log, mut events, store, masters, orders, .. } = self;
        drop((log, store, masters, orders));
        while events.recv().await.is_some() {}
    }
}

/// What `registry` lacks of the cluster's identity and of where this master is.
fn introduction(registry: &Registry, seat: &Seat) -> Vec<Command> {
    let mut kinds = Vec::new();
    let mut counters = registry.counters.clone();
    if counters.cluster_id.is_empty() {
        counters.cluster_id = uuid::Uuid::new_v4().to_string();
    }
    // What it says of itself beyond that is written down once all masters know such records.
    let own = MasterRecord {
        node_id: seat.node_id,
        address: seat.address.clone(),
        ..registry.masters.get(&seat.node_id).cloned().unwrap_or_default()
    };
    let mut masters = Vec::new();
    if registry.masters.is_empty() {
        let founder = |(node_id, address): &(u64, String)| MasterRecord {
            node_id: *node_id,
            address: address.clone(),
            ..MasterRecord::default()
        };
        masters.extend(seat.founded.iter().map(founder).filter(|master| *master != own));
    }
    if registry.masters.get(&own.node_id) != Some(&own) {
        masters.push(own);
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

/// A master that leads alone for a moment: what it found in the store, or founded.
#[cfg(test)]
pub(crate) async fn lead_once(store: RegistryStore) -> Registry {
    lead_once_at(store, Seat::alone()).await
}

/// The same in another seat.
#[cfg(test)]
pub(crate) async fn lead_once_at(store: RegistryStore, seat: Seat) -> Registry {
    let (mut member, registry) =
        Member::start(store, &seat, Campaigns::OnItsOwn, &Identity::default(), false)
            .expect("starts");
    let standby = |registry: &Registry| {
        Standby::new(&crate::flags::Flags::of(&[]), crate::clock::Clock::start(), registry)
    };
    let mut own = standby(&registry);
    let (role, _) = watch::channel(Role::Following { leader: None });
    member.follow(&mut own, standby, &role).await.expect("leads");
    assert!(member.introduce(&mut own, &seat).await.expect("introduces itself"));
    let (registry, _) = member.store().load().expect("reads");
    member.end().await;
    registry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::Log as _;

    /// Whether a read by one of so many masters, none of which leads, is put to the log.
    async fn asks(masters: u64) -> bool {
        let dir = tempfile::tempdir().expect("a directory");
        let store = RegistryStore::open(dir.path()).expect("opens");
        let mut seat = Seat::alone();
        seat.founded = (1..=masters).map(|id| (id, format!("127.0.0.1:{id}"))).collect();
        let (member, _) =
            Member::start(store, &seat, Campaigns::OnItsOwn, &Identity::default(), false)
                .expect("starts");
        // Its log has told who votes.
        while member.log.status().voters.is_empty() {
            tokio::task::yield_now().await;
        }
        let (log, _notices, applying) = member.lead();
        let asks = log.confirm(1).expect("the log runs");
        applying.abort();
        asks
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_master_that_has_lost_the_lead_does_not_vouch_for_what_it_shows() {
        assert!(asks(3).await);
        assert!(!asks(1).await, "nobody else can lead");
    }
}
