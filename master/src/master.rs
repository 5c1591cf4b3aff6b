//! [`run`]: starts the master, then alternates between follower and leader until shutdown.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::{BoxFuture, OptionFuture};
use mezzo_access::{
    AclsFlag, Caller, DirectoryError, create_owner_writable, protected_directory,
    warn_unless_private,
};
use mezzo_clock::Clock;
use mezzo_discovery::ZooKeeperUrl;
use mezzo_enrollment::{Directory, Upkeep, register_expiry, with_users};
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share};
use mezzo_master_core::Registry;
use mezzo_master_relay::Follower;
use mezzo_master_secrets::check_key;
use mezzo_plugins::{Monitor, PolicyPlugin, monitored_acls};
use mezzo_store::WriteError;
use mezzo_telemetry::{Heartbeat, Metrics, Timer};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::access::local_callers;
use crate::api;
use crate::api::next_leader::NextLeader;
use crate::cluster::full_disk;
use crate::cluster::membership_requests::MembershipRequests;
use crate::cluster::node_identity::NodeIdentity;
use crate::cluster::zookeeper::ZooKeeperRegistration;
use crate::flags::access::Access;
use crate::flags::{Election, Flags};
use crate::leader::leadership::{AbortOnDrop, Leadership, SharedState, master_info};
use crate::metrics;
use crate::registry::oldest_format;
use crate::registry::replica::{Replica, ReplicaError};
use crate::registry::standby::Standby;
use crate::registry::store::{RegistryError, RegistryStore, store_path};
use crate::server::{Dispatcher, Role};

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
    #[error(
        "could not listen on {address}: check with `ss -ltnp` whether another program uses the \
         port, or choose another --port"
    )]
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
    // (docs/decisions/0002-two-profiles.md).
    Box::pin(start_and_serve(flags, heartbeat, ready, shutdown))
}

async fn start_and_serve(
    flags: Flags,
    heartbeat: impl Fn() -> Heartbeat,
    ready: impl FnOnce(SocketAddr),
    mut shutdown: BoxFuture<'static, ()>,
) -> Result<(), MasterError> {
    if !flags.ip.is_loopback()
        && !flags.insecure
        && !flags.access.authenticates_all_writes(&flags.identity)
    {
        return Err(MasterError::NotLoopback(flags.ip));
    }
    let has_peers = flags.initial_cluster.len() > 1 || !flags.join.is_empty();
    let is_encrypted = flags.identity.tls_ca.is_some() && !flags.access.allow_plaintext;
    if has_peers && !is_encrypted && !flags.ip.is_loopback() && !flags.insecure {
        return Err(MasterError::UnencryptedSecret);
    }
    let zookeeper_url = zookeeper_url(&flags, is_encrypted)?;
    let access = flags.access.access(&flags.identity, has_peers);
    let access = access.map_err(|error| MasterError::Access(error.into()))?;
    let Access { authenticator, acceptor, identity, credentials } = access;
    let upkeep = Upkeep::start(&flags.identity, &identity)
        .map_err(|error| MasterError::Access(error.into()))?;
    let plugins = Monitor::default();
    let acls = monitored_acls(flags.access.acls.as_ref(), &plugins);
    let policy_socket = flags.allocation.allocation_policy.as_ref();
    let policy_plugin = policy_socket.map(|socket| PolicyPlugin::new(socket, &plugins));
    if let Some(AclsFlag::Authorizer(socket)) = &flags.access.acls {
        // Wait for the authorizer's first ACLs before listening. Frameworks retry a failed
        // connection, but would give up if they were denied.
        tracing::info!(
            socket = %socket.display(),
            "waiting for the authorizer plugin to send its ACLs before the master starts \
             listening"
        );
        let mut first_acls = acls.clone();
        // `shutdown` is awaited again later, and a completed future must not be polled again. That
        // is safe, because this function returns if `shutdown` completes here.
        tokio::select! {
            () = first_acls.changed() => {}
            () = &mut shutdown => return Ok(()),
        }
    }
    let acls = with_users(acls, upkeep.as_ref());
    if let Some(upkeep) = &upkeep {
        tokio::select! {
            () = upkeep.valid_certificate() => {}
            () = &mut shutdown => return Ok(()),
        }
    }
    protected_directory(&flags.work_dir, create_owner_writable)
        .map_err(|source| MasterError::WorkDir { path: flags.work_dir.clone(), source })?;
    let clock = Clock::start();
    let start_time = clock.now().unix_secs_f64();

    // Agents would trust a second cluster with the same CA. Check before the store is created,
    // because a restore needs an empty directory.
    let enrolled = Directory::of(&flags.identity);
    let needs_registry =
        flags.join.is_empty() && enrolled.as_ref().is_some_and(|own| !own.is_new_cluster());
    if needs_registry && is_missing_or_empty(&store_path(&flags.work_dir)) {
        return Err(MasterError::RegistryLost(flags.work_dir.clone()));
    }
    let registry_error = |source| MasterError::Registry { path: flags.work_dir.clone(), source };
    oldest_format::check_store(&flags.work_dir)
        .map_err(|too_old| registry_error(RegistryError::TooOld(too_old)))?;
    let store = RegistryStore::open_up_to(&flags.work_dir, flags.format());
    let store = store.map_err(registry_error)?;
    let disk_store = store.store().clone();
    // Bind the port first, so that this master never stores or announces an address on which it
    // cannot listen.
    let address = SocketAddr::new(flags.ip, flags.port);
    let listen_error = |source| MasterError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    mezzo_fault_points::hit!("master.start.bound");

    let node = NodeIdentity::determine(&flags, &identity, &disk_store, address).await;
    let node = node.map_err(|error| MasterError::Log(error.into()))?;
    let sync_timer = Timer::new();
    let fetch_timer = Timer::new();
    let observer = sync_timer.clone();
    disk_store.observe_syncs(move |duration| observer.observe(duration));
    let fetch_timing = fetch_timer.start();
    let campaigns = flags.election.campaigns();
    let trusts_network = flags.insecure;
    let (replica, registry) = Replica::start(store, &node, campaigns, &identity, trusts_network)
        .map_err(MasterError::Log)?;
    drop(fetch_timing);
    enrolled
        .iter()
        .try_for_each(Directory::mark_started)
        .map_err(|error| MasterError::Log(error.into()))?;
    let standby = Standby::new(&flags, clock, &registry);
    drop(registry);
    let secrets_key = flags.access.read_secrets_key(enrolled.as_ref());
    if let Err(error) = check_key(standby.framework_state(), secrets_key.clone()) {
        tracing::error!(%error, "this master cannot decrypt the stored secrets");
    }

    let (role, role_receiver) = watch::channel(Role::Following { leader: None });
    let metrics = Arc::new(Metrics::new());
    metrics::register_follower(&metrics, clock);
    register_expiry(&metrics, &identity);
    metrics::register_store(&metrics, &disk_store, &sync_timer);
    metrics::register_log(&metrics, replica.membership());
    let open_files = mezzo_http_server::raise_open_files();
    let connection_limit =
        mezzo_http_server::connection_limit_for(open_files, Share::ThreeQuarters);
    let limiter = ConnectionLimiter::new(
        connection_limit,
        flags.access.authenticates_all_writes(&flags.identity),
    );
    metrics::register_connections(&metrics, limiter.clone());
    let limits = Limits {
        peer: flags.peer_timeout,
        is_one_way: mezzo_v0::is_message,
        single_user: flags.single_user,
        ..Limits::new(connection_limit)
    };
    let budget = Budget::new(MEMORY_BYTES);
    let (stale_readers, stale_readers_receiver) = watch::channel(standby.readers());
    let dispatcher =
        Dispatcher::new(role_receiver, metrics, disk_store.clone(), stale_readers_receiver);
    let next_leader = NextLeader::new(replica.masters().clone(), replica.membership().clone());
    let router = dispatcher.router(replica.inbox(), next_leader);
    let router =
        Caller::add_middleware(router, acls.clone(), api::endpoint, api::GUARDED_ENDPOINTS);
    let router = local_callers::guard(router);
    let router = match authenticator {
        Some(authenticator) => authenticator.wrap(router),
        None => router,
    };
    let router = crate::relay::add_middleware(router, role.subscribe(), Follower::new(&identity));
    let router =
        api::v0::add_middleware(router, role.subscribe(), flags.access.serves_v0(&flags.identity));
    let port_limiter = limiter.clone();
    let memory_budget = budget.clone();
    let page_rules = flags.page_rules();
    let serving = mezzo_http_server::serve(
        listener,
        router,
        limits,
        port_limiter,
        memory_budget,
        acceptor,
        page_rules,
    );
    // At shutdown, open connections are dropped, not drained. Frameworks and agents reconnect to
    // the next leader.
    let _serving = AbortOnDrop(tokio::spawn(async move { match serving.await {} }));

    let cluster_id = &standby.cluster_state().counters.cluster_id;
    let zookeeper =
        register_in_zookeeper(&flags, zookeeper_url, &node, cluster_id, replica.membership())?;
    let shared = SharedState {
        zookeeper,
        flags,
        clock,
        node,
        start_time,
        stale_readers,
        limits,
        budget,
        limiter,
        syncs: sync_timer,
        fetch: fetch_timer,
        acls,
        plugins,
        policy_plugin,
        identity,
        credentials,
        upkeep,
        secrets_key,
        static_routes: api::static_routes().map_err(MasterError::Api)?,
    };
    let mut ready = Some(ready);
    if !replica.is_alone() {
        tracing::info!(
            %address,
            node_id = shared.node.node_id,
            "this master is serving as a member of a cluster with several masters"
        );
        ready.take().into_iter().for_each(|ready| ready(address));
    }
    let (stop, stopped) = watch::channel(false);
    let outcome = {
        let terms = run_terms(&shared, replica, standby, &role, heartbeat, stopped, || {
            ready.take().into_iter().for_each(|ready| ready(address));
        });
        tokio::pin!(terms);
        // Cancel-safe: `terms` is pinned and is awaited to completion in both arms.
        tokio::select! {
            outcome = &mut terms => outcome,
            () = &mut shutdown => {
                // Stop the leader loop. That closes all streams, so frameworks and agents notice
                // the shutdown immediately.
                stop.send_replace(true);
                terms.await
            }
        }
    };
    if let Some(zookeeper) = shared.zookeeper {
        zookeeper.close().await;
    }
    match (outcome, disk_store.failure()) {
        (Err(MasterError::Stopped), _) | (Ok(()), _) => Ok(()),
        (Err(_), Some(failure @ WriteError::Reopen { .. })) => Err(MasterError::Restart(failure)),
        (outcome, _) => outcome,
    }
}

fn is_missing_or_empty(directory: &Path) -> bool {
    match directory.read_dir() {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Reads and validates `--zk`. `is_encrypted` is true if this master accepts only TLS connections.
fn zookeeper_url(flags: &Flags, is_encrypted: bool) -> Result<Option<ZooKeeperUrl>, MasterError> {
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
    if url.user().is_none() && !is_encrypted {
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
        shared.zookeeper.iter().for_each(|zookeeper| zookeeper.set_leading(true));
        replica = leadership.run(role, heartbeat(), stopped.clone()).await?;
        shared.zookeeper.iter().for_each(|zookeeper| zookeeper.set_leading(false));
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
