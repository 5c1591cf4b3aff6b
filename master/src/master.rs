//! [`run`]: start-up in order, then leading and following in turn until the end.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use mezzo_access::{AclsFlag, Caller};
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share};
use mezzo_master_core::Registry;
use mezzo_replicated_log_election::ZooKeeperUrl;
use mezzo_store::WriteError;
use mezzo_telemetry::{Heartbeat, Metrics, Timer};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::access::local_callers;
use crate::api;
use crate::clock::Clock;
use crate::cluster::membership_requests::Orders;
use crate::cluster::node_identity::Seat;
use crate::cluster::zookeeper::Presence;
use crate::flags::access::Access;
use crate::flags::{Election, Flags};
use crate::leader::leadership::{AbortOnDrop, Leadership, Setting, master_info};
use crate::metrics;
use crate::registry::replica::{Member, MemberError};
use crate::registry::standby::Standby;
use crate::registry::store::{RegistryError, RegistryStore};
use crate::server::{Front, Role};

/// Why a master could not start or go on. Each names what to do.
#[derive(Debug, thiserror::Error)]
pub enum MasterError {
    #[error(
        "refusing to listen on {0}: anybody could start tasks; give --credentials or --tls-ca, listen on 127.0.0.1, or give \
         --insecure if the network is trusted"
    )]
    NotLoopback(IpAddr),
    #[error(
        "masters on several machines show each other a secret, and whoever learns it is a master: give them certificates \
         (`mezzo certs master`), or give --insecure if the network and all users of these machines are trusted"
    )]
    SecretOnTheNetwork,
    #[error("it is not clear who may talk to this master")]
    Access(#[source] anyhow::Error),
    #[error("could not create the work directory {path}: choose another with --work-dir")]
    WorkDir {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not open the registry in {path}")]
    Registry {
        path: PathBuf,
        #[source]
        source: RegistryError,
    },
    #[error("could not start the replicated log")]
    Log(#[source] anyhow::Error),
    #[error(
        "could not listen on {address}: another program does, such as another master; `ss -ltnp` names it, or choose another --port"
    )]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("--election=zookeeper needs --zk, which says where the masters' order is")]
    NoZooKeeper,
    #[error("--zk cannot be used")]
    ZooKeeper(#[source] anyhow::Error),
    #[error(
        "--zk would tell others to look for this master at {0}: name its address with --advertise-ip"
    )]
    Unreachable(IpAddr),
    #[error("could not set up the API")]
    Api(#[source] anyhow::Error),
    #[error("the master stopped leading: nothing was promised that is not in the log")]
    Leader(#[source] anyhow::Error),
    #[error("the master cannot follow any more: nothing was promised that is not in the log")]
    Follower(#[source] anyhow::Error),
    #[error("the lead could neither be handed over nor kept; the master starts again")]
    Stranded,
    /// Not told to anybody: it is what was asked for.
    #[error("the master was stopped")]
    Stopped,
    #[error(
        "the master cannot go on with this store; it starts again, and nothing was promised that is not in the log"
    )]
    StartAgain(#[source] WriteError),
}

/// Runs a master until `shutdown` resolves. `heartbeat` makes the signs of life of its main loop, one after another.
/// `ready` gets the address it serves on: once it leads, or serves as one of several.
///
/// # Errors
/// See [`MasterError`]; each is one sentence with the next step, sources below it.
pub async fn run(
    flags: Flags,
    heartbeat: impl Fn() -> Heartbeat,
    ready: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<(), MasterError> {
    if !flags.ip.is_loopback() && !flags.insecure && !flags.access.is_closed(&flags.identity) {
        return Err(MasterError::NotLoopback(flags.ip));
    }
    let has_peers = flags.initial_cluster.len() > 1 || !flags.join.is_empty();
    let is_encrypted = flags.identity.tls_ca.is_some() && !flags.access.allow_plaintext;
    if has_peers && !is_encrypted && !flags.ip.is_loopback() && !flags.insecure {
        return Err(MasterError::SecretOnTheNetwork);
    }
    let access = flags.access.access(&flags.identity, has_peers);
    let access = access.map_err(|error| MasterError::Access(error.into()))?;
    let Access { doors, acceptor, identity } = access;
    let lists = mezzo_plugins::lists(flags.access.acls.as_ref());
    tokio::pin!(shutdown);
    if let Some(AclsFlag::Authorizer(socket)) = &flags.access.acls {
        // Frameworks that are refused do not come back; those that find nobody do.
        tracing::info!(socket = %socket.display(), "waiting for the authorizer's first word");
        let mut first = lists.clone();
        // Neither is polled again after the other has won but `shutdown`, which then has not ended.
        tokio::select! {
            () = first.changed() => {}
            () = &mut shutdown => return Ok(()),
        }
    }
    std::fs::create_dir_all(&flags.work_dir)
        .map_err(|source| MasterError::WorkDir { path: flags.work_dir.clone(), source })?;
    let clock = Clock::start();
    let start_time = clock.now().unix_secs_f64();

    let registry_error = |source| MasterError::Registry { path: flags.work_dir.clone(), source };
    let store = RegistryStore::open_up_to(&flags.work_dir, flags.format());
    let store = store.map_err(registry_error)?;
    let disk = store.store().clone();
    // The port is taken before anything is promised on it.
    let address = SocketAddr::new(flags.ip, flags.port);
    let listen_error = |source| MasterError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(listen_error)?;
    let address = listener.local_addr().map_err(listen_error)?;
    mezzo_fault_points::hit!("master.start.bound");

    let seat = Seat::take(&flags, &identity, &disk, address).await;
    let seat = seat.map_err(|error| MasterError::Log(error.into()))?;
    let (syncs, fetch) = (Timer::new(), Timer::new());
    let observer = syncs.clone();
    disk.observe_syncs(move |duration| observer.observe(duration));
    let fetching = fetch.start();
    let (campaigns, trusts_network) = (flags.election.campaigns(), flags.insecure);
    let (member, registry) = Member::start(store, &seat, campaigns, &identity, trusts_network)
        .map_err(MasterError::Log)?;
    drop(fetching);
    let standby = Standby::new(&flags, clock, &registry);
    drop(registry);

    let (role, seen) = watch::channel(Role::Following { leader: None });
    let metrics = Arc::new(Metrics::new());
    metrics::register_idle(&metrics, clock);
    metrics::register_store(&metrics, &disk, &syncs);
    metrics::register_log(&metrics, member.orders());
    let open_files = mezzo_http_server::raise_open_files();
    let connections = mezzo_http_server::connections_beside(open_files, Share::Most);
    let gate = ConnectionLimiter::new(connections, flags.access.is_closed(&flags.identity));
    metrics::register_port(&metrics, gate.clone());
    let limits = Limits { peer: flags.peer_timeout, ..Limits::new(connections) };
    let budget = Budget::new(MEMORY_BYTES);
    let (copy, copies) = watch::channel(standby.readers());
    let front = Front::new(seen, metrics, disk.clone(), copies, budget.clone());
    let router = front.router(member.inbox());
    let router = Caller::before(router, lists.clone(), api::endpoint, api::GUARDED);
    let router = local_callers::guard(router);
    let router = match doors {
        Some(doors) => doors.before(router),
        None => router,
    };
    let (port, memory, pages) = (gate.clone(), budget.clone(), flags.page_rules());
    let serving = mezzo_http_server::serve(listener, router, limits, port, memory, acceptor, pages);
    // Connections that are open at the end are dropped, not drained: frameworks and agents reconnect to
    // whoever leads next.
    let _serving = AbortOnDrop(tokio::spawn(async move { match serving.await {} }));

    let cluster_id = &standby.rest().counters.cluster_id;
    let presence = presence(&flags, &seat, cluster_id, member.orders())?;
    let setting = Setting {
        presence,
        flags,
        clock,
        seat,
        start_time,
        copy,
        limits,
        budget,
        gate,
        syncs,
        fetch,
        lists,
        lasting: api::lasting().map_err(MasterError::Api)?,
    };
    let mut ready = Some(ready);
    if !member.is_alone() {
        tracing::info!(%address, node_id = setting.seat.node_id, "serving as one of several masters");
        ready.take().into_iter().for_each(|ready| ready(address));
    }
    let (stop, stopped) = watch::channel(false);
    let outcome = {
        let terms = terms(&setting, member, standby, &role, heartbeat, stopped, || {
            ready.take().into_iter().for_each(|ready| ready(address));
        });
        tokio::pin!(terms);
        // Both arms are cancel-safe in that nothing is polled again after, but for the terms' own end.
        tokio::select! {
            outcome = &mut terms => outcome,
            () = &mut shutdown => {
                // Ends the loop, which ends every stream: peers see the end of the connection at once.
                stop.send_replace(true);
                terms.await
            }
        }
    };
    if let Some(presence) = setting.presence {
        presence.close().await;
    }
    match (outcome, disk.failure()) {
        (Err(MasterError::Stopped), _) | (Ok(()), _) => Ok(()),
        (Err(_), Some(failure @ WriteError::Reopen { .. })) => {
            Err(MasterError::StartAgain(failure))
        }
        (outcome, _) => outcome,
    }
}

/// What shows this master in ZooKeeper, if there is one.
fn presence(
    flags: &Flags,
    seat: &Seat,
    cluster_id: &str,
    orders: &Orders,
) -> Result<Option<Presence>, MasterError> {
    let Some(text) = &flags.zk else {
        return match flags.election {
            Election::Raft => Ok(None),
            Election::Zookeeper => Err(MasterError::NoZooKeeper),
        };
    };
    if seat.reached.ip().is_unspecified() {
        return Err(MasterError::Unreachable(seat.reached.ip()));
    }
    let url = ZooKeeperUrl::of_flag(text).map_err(|error| MasterError::ZooKeeper(error.into()))?;
    let info = master_info(flags, seat, cluster_id);
    Ok(Some(Presence::start(flags.election, url, flags.zk_session_timeout, &info, orders)))
}

/// Follows and leads in turn; ends when `stopped` says so, or with the reason why it cannot go on.
async fn terms(
    setting: &Setting,
    mut member: Member,
    mut standby: Standby,
    role: &watch::Sender<Role>,
    heartbeat: impl Fn() -> Heartbeat,
    mut stopped: watch::Receiver<bool>,
    mut leads: impl FnMut(),
) -> Result<(), MasterError> {
    loop {
        let following = follow(setting, &mut member, &mut standby, role, heartbeat(), &mut stopped);
        let Some(term) = following.await? else { return Err(MasterError::Stopped) };
        mezzo_fault_points::hit!("master.start.recovered");
        let introduced = member.introduce(&mut standby, &setting.seat).await;
        if !introduced.map_err(|error| MasterError::Leader(error.into()))? {
            continue;
        }
        let leadership = Leadership::begin(setting, member, standby, term).await?;
        mezzo_fault_points::hit!("master.start.leading");
        tracing::info!(term, address = setting.seat.address, "leading and serving");
        leads();
        setting.presence.iter().for_each(|presence| presence.leads(true));
        member = leadership.run(role, heartbeat(), stopped.clone()).await?;
        setting.presence.iter().for_each(|presence| presence.leads(false));
        tracing::warn!(term, "another master leads, or will: this one follows");
        standby = reread(setting, &member).await?;
        setting.copy.send_replace(standby.readers());
    }
}

/// What the store holds, after a term in which only that was kept up to date.
async fn reread(setting: &Setting, member: &Member) -> Result<Standby, MasterError> {
    let (store, flags, clock) = (member.store().clone(), setting.flags.clone(), setting.clock);
    let read = move || {
        let (registry, _) = store.load()?;
        Ok(Standby::new(&flags, clock, &registry))
    };
    match tokio::task::spawn_blocking(read).await {
        Ok(standby) => standby.map_err(|source| MasterError::Registry {
            path: setting.flags.work_dir.clone(),
            source,
        }),
        Err(error) => Err(MasterError::Follower(error.into())),
    }
}

/// Follows until it leads, and returns in which term; `None` when it is to stop.
async fn follow(
    setting: &Setting,
    member: &mut Member,
    standby: &mut Standby,
    role: &watch::Sender<Role>,
    mut heartbeat: Heartbeat,
    stopped: &mut watch::Receiver<bool>,
) -> Result<Option<u64>, MasterError> {
    let reload = |registry: &Registry| {
        let standby = Standby::new(&setting.flags, setting.clock, registry);
        setting.copy.send_replace(standby.readers());
        standby
    };
    let following = member.follow(standby, reload, role);
    tokio::pin!(following);
    loop {
        // `following` goes on where it was; the others lose nothing.
        tokio::select! {
            biased;
            () = heartbeat.due() => {}
            term = &mut following => {
                let term = term.map_err(|error| match error {
                    MemberError::Stranded => MasterError::Stranded,
                    other => MasterError::Follower(other.into()),
                });
                return term.map(Some);
            }
            // An error: nobody can stop it any more, and it ends, too.
            _ = stopped.wait_for(|stop| *stop) => return Ok(None),
        }
    }
}
