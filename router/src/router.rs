//! The handle through which routes are served and changed.

use std::io;
use std::net::TcpListener;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::available_parallelism;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_rustls::rustls::ServerConfig;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::admission::Admission;
use crate::capacity::Capacity;
use crate::health::Rank;
use crate::overload::{Overload, Overloads};
use crate::table::Table;
use crate::tls::Certificates;
use crate::worker::WorkerThread;
use crate::{
    Activity, BrokenPath, Certificate, Config, InvalidCertificate, InvalidRoute, Listening,
    Protocol, ResponseKind, Route, RouteKey, Statistics, Totals, listener, test_request,
};

/// A running proxy. Clones share it, and dropping the last clone closes all listeners and
/// connections.
#[derive(Clone, Debug)]
pub struct Router {
    shared: Arc<Shared>,
    _stop: Arc<DropGuard>,
}

/// The state that all threads use.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) table: Table,
    certificates: Arc<Certificates>,
    pub(crate) tls: Arc<ServerConfig>,
    pub(crate) admission: Admission,
    pub(crate) capacity: Capacity,
    pub(crate) overloads: Overloads,
    pub(crate) workers: Vec<WorkerThread>,
    /// The first worker's runtime, which also accepts connections and probes backends.
    pub(crate) runtime: Handle,
    pub(crate) draining: CancellationToken,
    /// The listeners and connections for which a drain waits.
    pub(crate) tasks: TaskTracker,
    pub(crate) failed_handshakes: AtomicU64,
    pub(crate) unrouted_requests: AtomicU64,
}

impl Router {
    /// Starts the worker threads of a router without routes and listeners.
    ///
    /// # Errors
    /// The process has run out of threads or file descriptors.
    pub fn start(mut config: Config) -> io::Result<Self> {
        config.limits = config.limits.clamped();

        let stop = CancellationToken::new();
        let stop_guard = stop.clone().drop_guard();
        let threads = config.threads.or_else(|| available_parallelism().ok());
        let workers = (0..threads.map_or(1, NonZeroUsize::get))
            .map(|index| WorkerThread::start(index, stop.child_token()))
            .collect::<io::Result<Vec<_>>>()?;
        let runtime = workers[0].runtime.clone();

        let certificates = Arc::<Certificates>::default();
        let connections = config.limits.connections;
        let shared = Arc::new(Shared {
            table: Table::new(runtime.clone(), config.connector()),
            tls: certificates.server_config().map_err(io::Error::other)?,
            certificates,
            admission: Admission::new(connections),
            capacity: Capacity::new(connections),
            overloads: Overloads::default(),
            config,
            workers,
            runtime: runtime.clone(),
            draining: CancellationToken::new(),
            tasks: TaskTracker::new(),
            failed_handshakes: AtomicU64::new(0),
            unrouted_requests: AtomicU64::new(0),
        });

        if let Some(age_max) = shared.config.limits.table_age {
            let shared = Arc::clone(&shared);
            runtime.spawn(async move { shared.table.supervise(age_max).await });
        }
        Ok(Router { shared, _stop: Arc::new(stop_guard) })
    }

    /// Accepts clients until the result is dropped. Other descriptors of the same socket stay
    /// usable afterwards.
    ///
    /// # Errors
    /// The socket cannot be registered for events.
    pub fn serve(&self, listener: TcpListener, protocol: Protocol) -> io::Result<Listening> {
        listener::start(&self.shared, listener, protocol)
    }

    /// Adds or replaces a route. The route keeps its statistics, and a backend that stays keeps its
    /// health.
    ///
    /// # Errors
    /// The host, the path or a backend is malformed. The previous route then keeps serving.
    pub fn set(&self, key: &RouteKey, route: &Route) -> Result<(), InvalidRoute> {
        self.shared.table.set(key, route)
    }

    /// Returns whether `backend` has an IP address to which the router never connects.
    pub fn forbids(&self, backend: &str) -> bool {
        backend.parse().is_ok_and(|address| !self.shared.config.connector().allows(address))
    }

    /// Sets which backends of a route may have ended unnoticed. The router probes them each second,
    /// and uses them while they accept. After one refusal, a backend gets no request until it is no
    /// longer suspect, because another app may take its port.
    pub fn set_suspects(&self, key: &RouteKey, is_suspect: impl Fn(&str) -> bool) {
        let Some(route) = self.shared.table.get(key) else { return };
        for backend in route.balancer.backends() {
            backend.update(|health| health.set_suspect(is_suspect(backend.address().as_str())));
        }
    }

    /// Returns whether a route has a backend that accepts connections, as far as the router knows.
    pub fn reaches(&self, key: &RouteKey) -> bool {
        let Some(route) = self.shared.table.get(key) else { return false };
        let now = Instant::now();
        let backends = route.balancer.backends();
        backends.iter().filter_map(|backend| backend.rank(now)).any(|rank| rank < Rank::Doubted)
    }

    /// Removes a route. Its requests in progress continue.
    pub fn remove(&self, key: &RouteKey) {
        self.shared.table.remove(key);
    }

    /// Sets the certificate for a host name. A wildcard certificate must be set for each of its
    /// hosts.
    ///
    /// # Errors
    /// The certificate does not cover `name`, or it is outside its dates and would replace a valid
    /// certificate. The previous certificate then keeps serving.
    pub fn set_certificate(
        &self,
        name: &str,
        certificate: &Certificate,
    ) -> Result<(), InvalidCertificate> {
        self.shared.certificates.set(name, certificate, SystemTime::now())
    }

    /// Removes the certificate that was set for `name`. Open connections continue.
    pub fn remove_certificate(&self, name: &str) {
        self.shared.certificates.remove(name);
    }

    /// Declares that the routes are up to date. After
    /// [`Limits::table_age`](crate::Limits::table_age) without this call, the router probes all
    /// backends as if they were suspect.
    pub fn confirm(&self) {
        self.shared.table.confirm();
    }

    /// Returns the time since the routes were last confirmed.
    pub fn table_age(&self) -> Duration {
        self.shared.table.age()
    }

    /// Waits until a backend has no request in progress, for any route. Use a timeout, because a
    /// WebSocket or a TCP connection counts as a request for as long as it is open.
    pub fn idle(&self, backend: &str) -> impl Future<Output = ()> + Send + use<> {
        let endpoint =
            backend.parse().ok().and_then(|address| self.shared.table.endpoint(&address));
        async move {
            if let Some(endpoint) = endpoint {
                endpoint.idle().await;
            }
        }
    }

    /// Returns the statistics of the routes that have had a request, in no particular order.
    pub fn statistics(&self) -> Vec<(RouteKey, Statistics)> {
        self.shared.table.statistics()
    }

    /// Returns the routes that have a request in progress, or had one since the previous call or
    /// about a second before. Idle routes add nothing to the cost.
    pub fn take_activity(&self) -> Vec<Activity> {
        self.shared.table.active.take(Instant::now())
    }

    /// Returns the numbers of a route's responses since the previous call. The route counts its
    /// responses only after a call with `keeps_counting`.
    pub fn take_responses(&self, key: &RouteKey, keeps_counting: bool) -> Vec<(ResponseKind, u64)> {
        self.shared.table.get(key).map(|route| route.tally.take(keeps_counting)).unwrap_or_default()
    }

    /// Sends a `GET` of a route's path to one of its backends. The request counts in no statistics.
    /// Returns `None` if the route has no such backend, or the backend must get no request.
    pub async fn test(&self, key: &RouteKey, backend: &str) -> Option<StatusCode> {
        let RouteKey::Http { host, path } = key else { return None };
        let route = self.shared.table.get(key)?;
        let backend = route.balancer.backends().into_iter().find(|own| own.address() == backend)?;
        backend.rank(Instant::now())?;

        let options = *route.options.read();
        Some(test_request::get(&backend, host, path, options).await)
    }

    /// Waits until an [on-demand](Route::on_demand) route gets a request after being idle, or
    /// begins to hold requests. [`take_activity`](Self::take_activity) then includes the route.
    /// Cancel-safe.
    pub async fn demanded(&self) {
        self.shared.table.active.announced().await;
    }

    /// Returns the numbers that belong to no route.
    pub fn totals(&self) -> Totals {
        Totals {
            connections: self
                .shared
                .workers
                .iter()
                .map(|worker| worker.connections.load(Relaxed))
                .sum(),
            failed_handshakes: self.shared.failed_handshakes.load(Relaxed),
            unrouted_requests: self.shared.unrouted_requests.load(Relaxed),
            ..self.shared.overloads.totals()
        }
    }

    /// Returns the ways in which the router has lacked room in the last ten seconds, gravest first.
    pub fn overloads(&self) -> Vec<Overload> {
        self.shared.overloads.recent(Instant::now())
    }

    /// Returns the backends to which connects have failed for two seconds, gravest first. Suspect
    /// and unconfirmed backends are left out.
    pub fn broken_paths(&self) -> Vec<BrokenPath> {
        self.shared.table.broken_paths()
    }

    /// Stops accepting, asks the clients to reconnect, and waits for the last connection to end.
    /// Use a timeout, because WebSockets, streams and TCP connections stay open.
    pub async fn drain(&self) {
        self.shared.draining.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
        if let Some(log) = &self.shared.config.access_log {
            log.flush().await;
        }
    }
}
