//! One term in the lead: everything that is made when it begins and dropped when it ends.

use std::sync::Arc;

use mezzo_access::Lists;
use mezzo_http_server::{Budget, ConnectionLimiter, Limits};
use mezzo_proto::v1;
use mezzo_telemetry::{Heartbeat, Timer};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::access::agent_keys::AgentKeys;
use crate::api::{self, Context, Readers};
use crate::clock::Clock;
use crate::cluster::membership;
use crate::cluster::node_identity::Seat;
use crate::cluster::versions;
use crate::cluster::zookeeper::Presence;
use crate::flags::Flags;
use crate::leader::Leader;
use crate::leader::handle::Handle;
use crate::master::MasterError;
use crate::metrics::{self, Meters};
use crate::registry::replica::{Member, Notice, ReplicatedLog};
use crate::registry::standby::Standby;
use crate::server::Role;
use crate::view::MasterFacts;

/// What is the same in every term.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) flags: Flags,
    pub(crate) clock: Clock,
    pub(crate) seat: Seat,
    /// Of this process.
    pub(crate) start_time: f64,
    /// What others may read while this master follows.
    pub(crate) copy: watch::Sender<Readers>,
    pub(crate) limits: Limits,
    pub(crate) budget: Budget,
    pub(crate) gate: ConnectionLimiter,
    /// Where tools of Mesos look for the leader, if there is such a place.
    pub(crate) presence: Option<Presence>,
    /// How long the store's syncs take.
    pub(crate) syncs: Timer,
    /// How long it took to read the registry.
    pub(crate) fetch: Timer,
    /// What callers may do.
    pub(crate) lists: Lists,
    /// Of the API.
    pub(crate) lasting: Routes,
}

/// What answers and decides in one term. It serves once it [runs](Leadership::run).
pub(crate) struct Leadership {
    leader: Leader<ReplicatedLog>,
    notices: mpsc::Receiver<Notice>,
    applying: JoinHandle<Result<Member, crate::registry::replica::MemberError>>,
    helpers: Vec<AbortOnDrop>,
    api: axum::Router,
}

impl Leadership {
    /// Begins the term from what is committed.
    pub(crate) async fn begin(
        setting: &Setting,
        member: Member,
        standby: Standby,
        term: u64,
    ) -> Result<Self, MasterError> {
        let Setting { flags, clock, seat, .. } = setting;
        let info = master_info(flags, seat, &standby.rest().counters.cluster_id);
        let (core, view, metrics) = standby.lead(term, info.clone());

        let (statistics, seen) = watch::channel(core.statistics());
        metrics.show_timer("registrar/state_fetch_ms", &setting.fetch);
        metrics::register(&metrics, seen.clone(), *clock);
        metrics::register_store(&metrics, member.store().store(), &setting.syncs);
        let orders = member.orders().clone();
        metrics::register_registry(&metrics, member.store().clone());
        metrics::register_log(&metrics, &orders);
        let not_shared_fairly = flags.allocation.fair_sharing_excluded_resource_names.clone();
        metrics::register_view(&metrics, view.clone(), seen, not_shared_fairly);
        let (handle, inbox) = Handle::new();
        metrics::register_queues(&metrics, handle.queues());
        let meters = Meters::new(&metrics);
        metrics::register_port(&metrics, setting.gate.clone());
        let told = Arc::new(flags.told());
        let elected_time = clock.now().unix_secs_f64();
        let (masters, introducing) = (member.masters().clone(), handle.clone());
        let context = Context {
            handle: handle.clone(),
            limits: setting.limits,
            budget: setting.budget.clone(),
            decisions: view.decisions().clone(),
            readers: Readers::new(view.clone(), handle),
            metrics,
            masters: masters.clone(),
            orders: orders.clone(),
            agent_keys: AgentKeys::default(),
            store: member.store().store().clone(),
            master_facts: Arc::new(MasterFacts {
                version: api::MESOS_VERSION.to_owned(),
                start_time: setting.start_time,
                elected_time,
                info: info.clone(),
                cluster: flags.cluster.clone(),
                flags: Arc::clone(&told),
            }),
            master_info: Arc::new(info),
            start_time: setting.start_time,
            elected_time,
            flags: told,
        };
        let api = api::router(context, setting.lasting.clone()).await;
        let helpers = vec![
            AbortOnDrop(tokio::spawn(view.clone().pass_on())),
            AbortOnDrop(tokio::spawn(versions::pass_on(masters.clone(), introducing))),
            AbortOnDrop(tokio::spawn(membership::keep(masters, orders))),
        ];
        let (log, notices, applying) = member.lead();
        let leader = Leader::begin(core, *clock, log, view, statistics, inbox, meters)
            .map_err(MasterError::Leader)?
            .judging_by(setting.lists.clone());
        Ok(Self { leader, notices, applying, helpers, api })
    }

    /// Serves until the lead is lost or `stop` is asked for; gives the member back.
    pub(crate) async fn run(
        self,
        role: &watch::Sender<Role>,
        heartbeat: Heartbeat,
        stop: watch::Receiver<bool>,
    ) -> Result<Member, MasterError> {
        let Self { leader, notices, applying, helpers, api } = self;
        // A task of its own: what polls this one may poll much else.
        let leading = tokio::spawn(leader.run(notices, heartbeat, stop.clone()));
        role.send_replace(Role::Leading(api));
        let led = leading.await;
        // Whoever asks from now on is told that nobody leads yet; streams have ended with the loop.
        role.send_replace(Role::Following { leader: None });
        drop(helpers);
        match led {
            // The process ends, and nothing is waited for.
            Ok(Ok(())) if *stop.borrow() => {
                applying.abort();
                Err(MasterError::Stopped)
            }
            Ok(Ok(())) => match applying.await {
                Ok(member) => member.map_err(|error| MasterError::Leader(error.into())),
                Err(error) => Err(MasterError::Leader(error.into())),
            },
            Ok(Err(error)) => Err(MasterError::Leader(error)),
            Err(error) => Err(MasterError::Leader(error.into())),
        }
    }
}

/// A task that ends when this is dropped.
#[derive(Debug)]
pub(crate) struct AbortOnDrop(pub(crate) JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What frameworks, and tools that look for the leader, are told of this master.
pub(crate) fn master_info(flags: &Flags, seat: &Seat, cluster_id: &str) -> v1::MasterInfo {
    use v1::master_info::capability::Type::{AgentDraining, AgentUpdate, QuotaV2};
    let reached = seat.reached;
    // Mesos stores the IPv4 address as the bytes lie in memory: network order read little-endian.
    let ip = match reached.ip() {
        std::net::IpAddr::V4(ip) => u32::from_le_bytes(ip.octets()),
        std::net::IpAddr::V6(_) => 0,
    };
    v1::MasterInfo {
        id: cluster_id.to_owned(),
        ip,
        port: u32::from(reached.port()),
        pid: Some(format!("master@{reached}")),
        hostname: Some(seat.hostname.clone()),
        version: Some(api::MESOS_VERSION.to_owned()),
        address: Some(v1::Address {
            hostname: Some(seat.hostname.clone()),
            ip: Some(reached.ip().to_string()),
            port: i32::from(reached.port()),
        }),
        capabilities: [AgentUpdate, AgentDraining, QuotaV2]
            .map(|kind| v1::master_info::Capability { r#type: Some(kind as i32) })
            .to_vec(),
        domain: flags.domain.clone(),
    }
}
