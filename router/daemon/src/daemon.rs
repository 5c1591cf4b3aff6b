//! The life of a router, from its stored routes to the end of its drain: [`Daemon`].

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::Identity;
use mezzo_discovery::Detector;
use mezzo_router::{Config, Protocol, Router};
use mezzo_router_protocol::RouterInfo;
use mezzo_telemetry::Metrics;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::certificates::Certificates;
use crate::comparisons::Comparisons;
use crate::listeners::Listeners;
use crate::node::Node;
use crate::reports::{self, Reports};
use crate::routes::Routes;
use crate::store::{self, Store};
use crate::{Locator, RouterError, Sockets, challenges, follower, metrics};

/// Time for which a start or a stop waits for each step that it can do without.
const PATIENCE: Duration = Duration::from_secs(1);

/// Interval of the attempts to bind a port that is in use. The kernel does not signal when the port
/// is free.
const BIND_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a [`Daemon`].
pub struct Settings {
    /// The name or address at which clients reach the router.
    pub name: String,
    /// True if `mezzo routes` should advise moving the router out of the scheduler's process.
    pub is_embedded: bool,
    /// See [`RouterInfo::admin_address`].
    pub admin_address: Option<String>,
    /// The address of TCP routes.
    pub ip: IpAddr,
    pub http: Vec<TcpListener>,
    pub https: Option<TcpListener>,
    /// The source of the sockets of TCP routes.
    pub sockets: Sockets,
    /// The daemon sets `https_port`, `challenges` and `refuses_loopback`.
    pub config: Config,
    /// The value of `--master`. Backends may be on loopback only if the masters are.
    pub masters: String,
    pub identity: Identity,
    pub locator: Locator,
    /// The directory of the stored routes; `None` to store nothing.
    pub work_dir: Option<PathBuf>,
    pub drain_timeout: Duration,
}

/// A router that follows the leading app scheduler.
pub struct Daemon {
    node: Arc<Node>,
    identity: Identity,
    locator: Locator,
    /// Maximum time for which the first clients wait for a leader's routes.
    leader_wait: Duration,
    drain_timeout: Duration,
}

impl Daemon {
    /// Loads the stored routes, and adds the router's metrics to `registry`.
    ///
    /// # Errors
    /// The router's threads cannot be started.
    pub fn new(settings: Settings, registry: &Metrics) -> Result<Daemon, RouterError> {
        let info = describe(&settings).map_err(RouterError::Start)?;
        let Settings { ip, http, https, sockets, identity, locator, drain_timeout, .. } = settings;
        let certificates = Arc::new(Certificates::default());
        let (leader, leaders) = watch::channel(None);
        let challenges = Some(challenges::hook(Arc::clone(&certificates), leaders));
        let refuses_loopback =
            !Detector::parse(&settings.masters).is_ok_and(|masters| masters.is_on_loopback());
        let config =
            Config { https_port: info.https_port, challenges, refuses_loopback, ..settings.config };
        let router = Router::start(config.clone()).map_err(RouterError::Start)?;

        let store = Store::new(settings.work_dir.as_deref());
        let stored = store.load();
        let leader_wait = match stored {
            // Clients wait in the backlog instead of getting 404.
            None => Duration::MAX,
            Some(_) if sockets.is_restart() => Duration::ZERO,
            // The file may be so old that other apps have taken the ports of its backends.
            Some(_) => PATIENCE,
        };
        let stored = stored.unwrap_or_default();
        certificates.install(&router, stored.certificates);

        let mut web = Vec::from_iter(http.into_iter().map(|socket| (socket, Protocol::Http)));
        web.extend(https.map(|socket| (socket, Protocol::Https)));
        let node = Arc::new(Node {
            info,
            limits: config.limits,
            routes: Mutex::new(Routes::new(router.clone(), stored.apps)),
            listeners: Mutex::new(Listeners::new(router.clone(), ip, web, sockets)),
            comparisons: Comparisons::new(router.clone()),
            router,
            certificates,
            store,
            reports: Reports::new(),
            leader,
            gets_no_certificates: false.into(),
        });
        metrics::register(registry, Arc::clone(&node), config.access_log);
        Ok(Daemon { node, identity, locator, leader_wait, drain_timeout })
    }

    /// Returns the router that forwards the traffic.
    pub fn router(&self) -> &Router {
        &self.node.router
    }

    pub(crate) fn node(&self) -> Arc<Node> {
        Arc::clone(&self.node)
    }

    /// Serves until `shutdown` resolves, and then finishes the open requests. Calls `closed` as
    /// soon as another process can take over the ports and the stored routes.
    ///
    /// # Errors
    /// A listening socket is unusable. Outages of masters and schedulers are no errors.
    pub async fn run(
        self,
        shutdown: impl Future<Output = ()>,
        closed: impl FnOnce(),
    ) -> Result<(), RouterError> {
        let life = async {
            tokio::select! {
                Err(error) = self.serve() => return Err(RouterError::Start(error)),
                () = shutdown => {}
            }

            self.close().await;
            closed();
            if timeout(self.drain_timeout, self.node.router.drain()).await.is_err() {
                let connections = self.node.router.totals().connections;
                tracing::warn!(
                    connections,
                    "closing the connections that have outlasted the drain"
                );
            }
            Ok(())
        };

        // A draining router still follows the leader, which then does not stop the backends of its
        // requests.
        let following = Box::pin(follower::follow(&self.node, &self.locator, &self.identity));
        tokio::select! {
            outcome = life => outcome?,
            never = following => match never {},
        }

        // Without this report, the leader notices the router's silence.
        let _ = timeout(PATIENCE, reports::send_last(&self.node)).await;
        Ok(())
    }

    async fn serve(&self) -> io::Result<Infallible> {
        let node = &self.node;
        let mut leaders = node.leader.subscribe();
        if timeout(self.leader_wait, leaders.wait_for(Option::is_some)).await.is_err() {
            tracing::info!("serving the stored routes until the app scheduler answers");
        }
        node.listeners.lock().accept()?;

        let binding = async {
            loop {
                node.update_tcp_ports();
                sleep(BIND_INTERVAL).await;
            }
        };
        tokio::select! {
            never = binding => never,
            never = store::keep_saved(node) => Ok(never),
        }
    }

    async fn close(&self) {
        let has_routes = self.node.listeners.lock().is_accepting();
        if has_routes && timeout(PATIENCE, store::save(&self.node)).await.is_err() {
            tracing::warn!("could not store the latest routes in time, because the disk is slow");
        }
        let open = self.node.listeners.lock().stop();
        futures::future::join_all(open.into_iter().map(|listening| listening.close())).await;
        self.node.reports.start_draining();
    }
}

fn describe(settings: &Settings) -> io::Result<RouterInfo> {
    let port = |socket: &TcpListener| socket.local_addr().map(|address| address.port());
    Ok(RouterInfo {
        name: settings.name.clone(),
        http_ports: settings.http.iter().map(port).collect::<io::Result<_>>()?,
        https_port: settings.https.as_ref().map(port).transpose()?,
        embedded: settings.is_embedded,
        admin_address: settings.admin_address.clone(),
    })
}
