//! [`run`]: starts the master, then alternates between follower and leader until shutdown.

mod access_control;
mod api_server;
mod storage;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use futures::future::{BoxFuture, OptionFuture};
use mezzo_access::{
    DirectoryError, create_owner_writable, protected_directory, warn_unless_private,
};
use mezzo_clock::Clock;
use mezzo_discovery::ZooKeeperUrl;
use mezzo_enrollment::{Upkeep, register_expiry};
use mezzo_master_core::Registry;
use mezzo_plugins::{Monitor, PolicyPlugin};
use mezzo_store::WriteError;
use mezzo_telemetry::{Heartbeat, Metrics};
use tokio::net::TcpListener;
use tokio::sync::watch;

use self::access_control::AccessControl;
use self::api_server::ApiServer;
use self::storage::Storage;
use crate::api;
use crate::cluster::full_disk;
use crate::cluster::membership_requests::MembershipRequests;
use crate::cluster::node_identity::NodeIdentity;
use crate::cluster::zookeeper::ZooKeeperRegistration;
use crate::flags::{Election, Flags};
use crate::leader::leadership::{AbortOnDrop, Leadership, SharedState, master_info};
use crate::metrics;
use crate::registry::replica::{Replica, ReplicaError};
use crate::registry::standby::Standby;
use crate::registry::store::RegistryError;
use crate::server::Role;

/// Reason why a master could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    #[error(
        "refusing to listen on {0} without authentication, because any caller could start tasks; \
         set --credentials or --tls-ca, listen on 127.0.0.1, or pass --insecure if the network \
         is trusted"
    )]
    NotLoopback(IpAddr),
    #[error(
        "without TLS the masters would send the secret in their --credential to each other \
         unencrypted, and an eavesdropper could act as a master; give the masters certificates \
         (`mezzo certs master`), or pass --insecure if the network and all users of these machines \
         are trusted"
    )]
    UnencryptedSecret,
    #[error("invalid authentication settings")]
    Access(#[source] anyhow::Error),
    #[error("could not use {path} as work directory; choose another with --work-dir")]
    WorkDir {
        path: PathBuf,
        #[source]
        source: DirectoryError,
    },
    #[error(
        "refusing to start a second, empty cluster: this master belongs to an existing cluster, but {0} \
         has no registry; correct --work-dir, run `mezzo log restore`, or run `mezzo cluster reset`, \
         which first lists what is lost, and join again"
    )]
    RegistryLost(PathBuf),
    #[error("could not open the registry in {path}")]
    Registry {
        path: PathBuf,
        #[source]
        source: RegistryError,
    },
    #[error("could not start the replicated log")]
    Log(#[source] anyhow::Error),
    #[error("could not listen on {address}: {}", mezzo_access::listen_advice(.source, "--port"))]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("--election=zookeeper needs --zk with the URL of ZooKeeper")]
    NoZooKeeper,
    #[error("invalid --zk")]
    ZooKeeper(#[source] anyhow::Error),
    #[error(
        "refusing to use --zk without a password while TLS is not required, because anyone who \
         reaches ZooKeeper could pose as the leader and receive credentials; use \
         zk://USER:PASSWORD@HOST:PORT/PATH on all masters, or give the masters certificates \
         (`mezzo certs master`) and omit --allow-plaintext"
    )]
    NoZooKeeperPassword,
    #[error(
        "cannot publish the address {0} in ZooKeeper (--zk), because clients cannot connect to \
         it; set a reachable address with --advertise-ip"
    )]
    Unreachable(IpAddr),
    #[error("could not set up the API")]
    Api(#[source] anyhow::Error),
    #[error(
        "the master failed while it was the leader; all acknowledged changes are safe in the \
         replicated log"
    )]
    Leader(#[source] anyhow::Error),
    #[error(
        "the master failed while it was a follower; all acknowledged changes are safe in the \
         replicated log"
    )]
    Follower(#[source] anyhow::Error),
    #[error(
        "this master must stop leading, but raft did not change the leadership in time; \
         restarting the master to give up the leadership"
    )]
    StepDownTimeout,
    /// Internal signal for a requested shutdown; [`run`] returns `Ok` instead.
    #[error("the master was stopped")]
    Stopped,
    #[error(
        "restarting the master to reopen its store after a write error; all acknowledged changes \
         are safe in the replicated log"
    )]
    Restart(#[source] WriteError),
}

/// Runs a master until `shutdown` resolves. `heartbeat` creates the sender of systemd watchdog
/// pings; it is called each time the master starts to follow or to lead. `ready` is called once
/// with the listening address. A single master calls it after becoming the leader, and a master
/// with peers calls it as soon as it serves requests.
///
/// # Errors
/// See [`MasterError`].
pub fn run(
    flags: Flags,
    heartbeat: Box<dyn Fn() -> Heartbeat + Send + Sync>,
    ready: Box<dyn FnOnce(SocketAddr) + Send>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), MasterError>> {
    // The boxes make rustc compile this daemon once, in its own crate
    // (docs/develop/decisions.md).
    Box::pin(start_and_serve(flags, heartbeat, ready, shutdown))
}

async fn start_and_serve(
    flags: Flags,
    heartbeat: impl Fn() -> Heartbeat,
    ready: impl FnOnce(SocketAddr),
    mut shutdown: BoxFuture<'static, ()>,
) -> Result<(), MasterError> {
    check_exposure(&flags)?;
    let zookeeper_url = zookeeper_url(&flags)?;

    let plugins = Monitor::default();
    let mut access = AccessControl::load(&flags, &plugins)?;
    let policy_socket = flags.allocation.allocation_policy.as_ref();
    let policy_plugin = policy_socket.map(|socket| PolicyPlugin::new(socket, &plugins));
    // `shutdown` is awaited again later, and a completed future must not be polled again. That
    // is safe, because this function returns if `shutdown` completes here.
    tokio::select! {
        biased;
        () = access.finish_loading(&flags) => {}
        () = &mut shutdown => return Ok(()),
    }

    protected_directory(&flags.work_dir, create_owner_writable)
        .map_err(|source| MasterError::WorkDir { path: flags.work_dir.clone(), source })?;
    let clock = Clock::start();
    let start_time = clock.now().unix_secs_f64();
    let storage = Storage::open(&flags)?;

    // Bind the port first, so that this master never stores or announces an address on which it
    // cannot listen.
    let (listener, address) = listen(&flags).await?;
    mezzo_fault_points::hit!("master.start.bound");
    let node = NodeIdentity::determine(&flags, &access.identity, storage.store(), address).await;
    let node = node.map_err(|error| MasterError::Log(error.into()))?;

    let (replica, standby) = storage.recover(&flags, clock, &node, &access.identity)?;
    let secrets_key = storage.secrets_key(&flags, &standby);

    let metrics = Metrics::new();
    metrics::register_follower(&metrics, clock);
    register_expiry(&metrics, &access.identity);
    storage.register_metrics(&metrics, &replica);
    let server = ApiServer::start(&flags, listener, &access, &replica, &standby, metrics);

    let cluster_id = &standby.cluster_state().counters.cluster_id;
    let zookeeper =
        register_in_zookeeper(&flags, zookeeper_url, &node, cluster_id, replica.membership())?;

    let shared = SharedState {
        zookeeper,
        flags,
        clock,
        node,
        start_time,
        stale_readers: server.stale_readers,
        limits: server.limits,
        budget: server.budget,
        limiter: server.limiter,
        syncs: storage.syncs.clone(),
        fetch: storage.fetch.clone(),
        acls: access.acls,
        plugins,
        policy_plugin,
        identity: access.identity,
        credentials: access.credentials,
        upkeep: access.upkeep,
        secrets_key,
        static_routes: api::static_routes().map_err(MasterError::Api)?,
    };
    let on_leading = announce_readiness(&shared.node, &replica, address, ready);
    let (stop, stopped) = watch::channel(false);
    let terms = run_terms(&shared, replica, standby, &server.role, heartbeat, stopped, on_leading);
    let outcome = run_until_shutdown(terms, &mut shutdown, &stop).await;

    if let Some(zookeeper) = shared.zookeeper {
        zookeeper.close().await;
    }
    match (outcome, storage.store().failure()) {
        (Err(MasterError::Stopped), _) | (Ok(()), _) => Ok(()),
        (Err(_), Some(failure @ WriteError::Reopen { .. })) => Err(MasterError::Restart(failure)),
        (outcome, _) => outcome,
    }
}

/// Refuses to expose an unprotected master to the network, unless `--insecure` is set.
fn check_exposure(flags: &Flags) -> Result<(), MasterError> {
    if flags.ip.is_loopback() || flags.insecure {
        return Ok(());
    }

    if !flags.access.authenticates_all_writes(&flags.identity) {
        return Err(MasterError::NotLoopback(flags.ip));
    }
    if has_peers(flags) && !requires_tls(flags) {
        return Err(MasterError::UnencryptedSecret);
    }
    Ok(())
}

fn has_peers(flags: &Flags) -> bool {
    flags.initial_cluster.len() > 1 || !flags.join.is_empty()
}

fn requires_tls(flags: &Flags) -> bool {
    flags.identity.tls_ca.is_some() && !flags.access.allow_plaintext
}

/// Binds the master's port. Returns the listener and its actual address.
async fn listen(flags: &Flags) -> Result<(TcpListener, SocketAddr), MasterError> {
    let address = SocketAddr::new(flags.ip, flags.port);
    let listen_error = |source| MasterError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    Ok((listener, address))
}

/// Reads and validates `--zk`.
fn zookeeper_url(flags: &Flags) -> Result<Option<ZooKeeperUrl>, MasterError> {
    let Some(text) = &flags.zk else {
        return match flags.election {
            Election::Raft => Ok(None),
            Election::Zookeeper => Err(MasterError::NoZooKeeper),
        };
    };

    let url =
        ZooKeeperUrl::from_flag(text).map_err(|error| MasterError::ZooKeeper(error.into()))?;
    if let Some(path) = url.password_file(text) {
        warn_unless_private(&path);
    }

    if url.user().is_none() && !requires_tls(flags) {
        // `--insecure` does not waive the ZooKeeper password. Every master that has remote peers
        // and no TLS needs that flag anyway, so the check would never apply to those masters.
        if flags.access.can_authenticate() {
            return Err(MasterError::NoZooKeeperPassword);
        }
        tracing::warn!(
            "--zk has no password and TLS is off, so anyone who reaches ZooKeeper can pose as the \
             leader and become root on the agents; use zk://USER:PASSWORD@… and --tls-ca"
        );
    }
    Ok(Some(url))
}

/// Registers this master in ZooKeeper, if `url` is set.
fn register_in_zookeeper(
    flags: &Flags,
    url: Option<ZooKeeperUrl>,
    node: &NodeIdentity,
    cluster_id: &str,
    membership: &MembershipRequests,
) -> Result<Option<ZooKeeperRegistration>, MasterError> {
    let Some(url) = url else { return Ok(None) };
    if node.advertised.ip().is_unspecified() {
        return Err(MasterError::Unreachable(node.advertised.ip()));
    }

    let info = master_info(flags, node, cluster_id);
    Ok(Some(ZooKeeperRegistration::start(
        flags.election,
        url,
        flags.zk_session_timeout,
        &info,
        membership,
    )))
}

/// Calls `ready` now if this master has peers. A single master is ready once it leads, and reports
/// that through the returned callback.
fn announce_readiness<F: FnOnce(SocketAddr)>(
    node: &NodeIdentity,
    replica: &Replica,
    address: SocketAddr,
    ready: F,
) -> impl FnMut() + use<F> {
    let mut ready = Some(ready);
    let mut announce = move || {
        if let Some(ready) = ready.take() {
            ready(address);
        }
    };

    if !replica.is_alone() {
        tracing::info!(
            %address,
            node_id = node.node_id,
            "this master is serving as a member of a cluster with several masters"
        );
        announce();
    }
    announce
}

/// Runs `terms` to completion, and sets `stop` when `shutdown` resolves.
async fn run_until_shutdown(
    terms: impl Future<Output = Result<(), MasterError>>,
    shutdown: impl Future<Output = ()>,
    stop: &watch::Sender<bool>,
) -> Result<(), MasterError> {
    tokio::pin!(terms);
    // Cancel-safe: `terms` is pinned and is awaited to completion in both arms.
    tokio::select! {
        outcome = &mut terms => outcome,
        () = shutdown => {
            // Stop the leader loop. That closes all streams, so frameworks and agents notice
            // the shutdown immediately.
            stop.send_replace(true);
            terms.await
        }
    }
}

/// Alternates between follower and leader until `stopped` is set or an error occurs.
async fn run_terms(
    shared: &SharedState,
    mut replica: Replica,
    mut standby: Standby,
    role: &watch::Sender<Role>,
    heartbeat: impl Fn() -> Heartbeat,
    mut stopped: watch::Receiver<bool>,
    mut on_leading: impl FnMut(),
) -> Result<(), MasterError> {
    let _disk_watch = AbortOnDrop(tokio::spawn(full_disk::watch(
        replica.store().store().clone(),
        replica.masters().clone(),
        replica.membership().clone(),
    )));

    loop {
        let following = follow(shared, &mut replica, &mut standby, role, heartbeat(), &mut stopped);
        let Some(term) = following.await? else { return Err(MasterError::Stopped) };
        mezzo_fault_points::hit!("master.start.recovered");

        let introduced = replica.record_leader(&mut standby, &shared.node).await;
        if !introduced.map_err(|error| MasterError::Leader(error.into()))? {
            continue;
        }

        let leadership = Leadership::begin(shared, replica, standby, term).await?;
        mezzo_fault_points::hit!("master.start.leading");
        tracing::info!(
            term,
            address = shared.node.address,
            "this master is now leading and serving requests"
        );
        on_leading();
        if let Some(zookeeper) = &shared.zookeeper {
            zookeeper.set_leading(true);
        }

        replica = leadership.run(role, heartbeat(), stopped.clone()).await?;
        if let Some(zookeeper) = &shared.zookeeper {
            zookeeper.set_leading(false);
        }

        tracing::warn!(term, "this master lost the leadership and is now a follower");
        standby = reload_standby(shared, &replica).await?;
        shared.stale_readers.send_replace(standby.readers());
    }
}

/// Rebuilds the hot standby (a follower's in-memory copy of the state) from the store, after this
/// master has lost the leadership. While the master led, it had no standby and applied committed
/// entries only to the store.
async fn reload_standby(shared: &SharedState, replica: &Replica) -> Result<Standby, MasterError> {
    let store = replica.store().clone();
    let flags = shared.flags.clone();
    let clock = shared.clock;
    let load_standby = move || {
        let (registry, _) = store.load()?;
        Ok(Standby::new(&flags, clock, &registry))
    };

    match tokio::task::spawn_blocking(load_standby).await {
        Ok(standby) => standby.map_err(|source| MasterError::Registry {
            path: shared.flags.work_dir.clone(),
            source,
        }),
        Err(error) => Err(MasterError::Follower(error.into())),
    }
}

/// Runs this master as a follower until it is elected. Returns the term in which it leads, or
/// `None` at shutdown.
async fn follow(
    shared: &SharedState,
    replica: &mut Replica,
    standby: &mut Standby,
    role: &watch::Sender<Role>,
    mut heartbeat: Heartbeat,
    stopped: &mut watch::Receiver<bool>,
) -> Result<Option<u64>, MasterError> {
    let reload = |registry: &Registry| {
        let standby = Standby::new(&shared.flags, shared.clock, registry);
        shared.stale_readers.send_replace(standby.readers());
        standby
    };
    let following = replica.follow(standby, reload, role);
    let rosters = OptionFuture::from(shared.upkeep.as_ref().map(Upkeep::follow));
    tokio::pin!(following, rosters);

    loop {
        // Cancel-safe: `following` is pinned outside the loop, so it keeps its progress when
        // another arm completes first. The other arms lose nothing when they are cancelled.
        tokio::select! {
            biased;
            () = heartbeat.due() => {}
            term = &mut following => {
                let term = term.map_err(|error| match error {
                    ReplicaError::StepDownTimeout => MasterError::StepDownTimeout,
                    other => MasterError::Follower(other.into()),
                });
                return term.map(Some);
            }
            Some(never) = &mut rosters => match never {},
            // Also stop if the sender of `stopped` was dropped.
            _ = stopped.wait_for(|stop| *stop) => return Ok(None),
        }
    }
}
