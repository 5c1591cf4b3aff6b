//! One term as the leader: the state that is created after the election and dropped at its end.

mod term_parts;

use std::sync::Arc;

use mezzo_access::{Credentials, CurrentAcls, Identity};
use mezzo_clock::Clock;
use mezzo_enrollment::Upkeep;
use mezzo_http_server::{Budget, ConnectionLimiter, Limits};
use mezzo_master_relay::Relay;
use mezzo_master_secrets::MasterKey;
use mezzo_plugins::{Monitor, PolicyPlugin};
use mezzo_proto::v1;
use mezzo_telemetry::{Heartbeat, Timer};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;

use self::term_parts::TermParts;
use crate::api::{self, Readers};
use crate::cluster::node_identity::NodeIdentity;
use crate::cluster::zookeeper::ZooKeeperRegistration;
use crate::flags::Flags;
use crate::leader::Leader;
use crate::leader::handle::Handle;
use crate::master::MasterError;
use crate::registry::replica::{LogNotification, Replica, ReplicatedLog};
use crate::registry::standby::Standby;
use crate::server::Role;

/// State of the master that outlives a single term as the leader.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) flags: Flags,
    pub(crate) clock: Clock,
    pub(crate) node: NodeIdentity,
    /// Start time of this process, in seconds since 1970.
    pub(crate) start_time: f64,
    /// Publishes the follower's copy of the cluster state, which serves stale reads (`?stale`)
    /// while this master does not lead.
    pub(crate) stale_readers: watch::Sender<Readers>,
    pub(crate) limits: Limits,
    pub(crate) budget: Budget,
    pub(crate) limiter: ConnectionLimiter,
    /// Registration in ZooKeeper, with `--zk`.
    pub(crate) zookeeper: Option<ZooKeeperRegistration>,
    /// Duration of the store's syncs.
    pub(crate) syncs: Timer,
    /// Time taken to load the registry.
    pub(crate) fetch: Timer,
    /// Access control lists.
    pub(crate) acls: CurrentAcls,
    pub(crate) plugins: Monitor,
    pub(crate) policy_plugin: Option<PolicyPlugin>,
    pub(crate) identity: Identity,
    /// `None` unless the cluster manages this master's certificate.
    pub(crate) upkeep: Option<Upkeep>,
    pub(crate) secrets_key: Option<MasterKey>,
    /// The credentials that this master accepts.
    pub(crate) credentials: Option<Credentials>,
    /// API routes that do not depend on the term.
    pub(crate) static_routes: Routes,
}

/// The loop, API and background tasks of one term. [`Leadership::run`] starts serving.
pub(crate) struct Leadership {
    leader: Leader<ReplicatedLog>,
    notifications: mpsc::Receiver<LogNotification>,
    applying: JoinHandle<Result<Replica, crate::registry::replica::ReplicaError>>,
    helpers: Vec<AbortOnDrop>,
    api: axum::Router,
    relay: Relay,
    drivers: api::v0::Drivers,
}

impl Leadership {
    /// Prepares this master to lead in `term`. Builds the leader loop and the API from `standby`,
    /// which holds the committed state.
    pub(crate) async fn begin(
        shared: &SharedState,
        replica: Replica,
        standby: Standby,
        term: u64,
    ) -> Result<Self, MasterError> {
        let SharedState { flags, clock, node, .. } = shared;
        let info = master_info(flags, node, &standby.cluster_state().counters.cluster_id);
        let (takeover, view, metrics) = standby.lead(term, info.clone());

        let (statistics, statistics_receiver) = watch::channel(takeover.core.statistics());
        let (handle, inbox) = Handle::new();
        let parts = TermParts {
            shared,
            info,
            elected_time: clock.now().unix_secs_f64(),
            handle,
            view: view.clone(),
            statistics: statistics_receiver,
            metrics,
            registry: replica.store().clone(),
            masters: replica.masters().clone(),
            membership: replica.membership().clone(),
        };
        let meters = parts.register_metrics();

        let web = parts.web_source();
        let context = parts.api_context(&takeover.frameworks.state, &web);
        let relay = context.relay.clone();
        let drivers = Arc::clone(&context.drivers);
        let authority = context.authority.clone();
        let api = api::router(context, shared.static_routes.clone()).await;
        let api = api::next_leader::announce_term(api, &parts.masters.cluster_id(), term);

        let helpers = parts.spawn_helpers(web, authority);
        let (log, notifications, applying) = replica.lead();
        let leader = Leader::begin(takeover, *clock, log, view, statistics, inbox, meters)
            .map_err(MasterError::Leader)?
            .with_acls(shared.acls.clone());
        Ok(Self { leader, notifications, applying, helpers, api, relay, drivers })
    }

    /// Serves until the leadership is lost or `stop` is set, then returns the replica.
    pub(crate) async fn run(
        self,
        role: &watch::Sender<Role>,
        heartbeat: Heartbeat,
        stop: watch::Receiver<bool>,
    ) -> Result<Replica, MasterError> {
        let Self { leader, notifications, applying, helpers, api, relay, drivers } = self;

        // Run the loop in its own task, because the calling task may poll many other futures.
        let leading = tokio::spawn(leader.run(notifications, heartbeat, stop.clone()));
        role.send_replace(Role::Leading(api, relay.clone(), drivers));
        let outcome = leading.await;

        // From here on, new requests are told that no leader is known. Open streams were already
        // closed when the loop ended.
        role.send_replace(Role::Following { leader: None });
        relay.close();
        drop(helpers);

        match outcome {
            // The process is stopping, so abort the task that applies committed entries instead of
            // waiting for it.
            Ok(Ok(())) if *stop.borrow() => {
                applying.abort();
                Err(MasterError::Stopped)
            }
            Ok(Ok(())) => match applying.await {
                Ok(replica) => replica.map_err(|error| MasterError::Leader(error.into())),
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

/// Builds the `MasterInfo` that frameworks and leader detectors see.
pub(crate) fn master_info(flags: &Flags, node: &NodeIdentity, cluster_id: &str) -> v1::MasterInfo {
    use v1::master_info::capability::Type::{AgentDraining, AgentUpdate, QuotaV2};
    let advertised = node.advertised;
    // Mesos takes the bytes of the IPv4 address in network order, and reads them as a little-endian
    // integer.
    let ip = match advertised.ip() {
        std::net::IpAddr::V4(ip) => u32::from_le_bytes(ip.octets()),
        std::net::IpAddr::V6(_) => 0,
    };

    v1::MasterInfo {
        id: cluster_id.to_owned(),
        ip,
        port: u32::from(advertised.port()),
        pid: Some(format!("master@{advertised}")),
        hostname: Some(node.hostname.clone()),
        version: Some(api::MESOS_VERSION.to_owned()),
        address: Some(v1::Address {
            hostname: Some(node.hostname.clone()),
            ip: Some(advertised.ip().to_string()),
            port: i32::from(advertised.port()),
        }),
        capabilities: [AgentUpdate, AgentDraining, QuotaV2]
            .map(|kind| v1::master_info::Capability { r#type: Some(kind as i32) })
            .to_vec(),
        domain: flags.domain.clone(),
    }
}
