//! One backend of a route, and the task that probes it while its health is in question.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};

use http::uri::Authority;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::RouteKey;
use crate::broken_path::FailingRoutes;
use crate::connector::Connector;
use crate::endpoint::Endpoint;
use crate::health::{Contact, Health, Process, Rank};
use crate::limits::{
    CLOSE_PATIENCE, CLOSE_TIMEOUT, CONNECT_STAGGER, PROBE_INTERVAL, RESPONSE_PATIENCE,
    ROUTINE_PROBES_MAX,
};
use crate::probe::{contact_of, probe, reaction};

/// Lasts until it has left its route and its requests have ended.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) endpoint: Arc<Endpoint>,
    route: Arc<RouteKey>,
    health: watch::Sender<Health>,
    probes: Arc<Probes>,
}

/// The resources that the probes of all backends share.
#[derive(Debug)]
pub(crate) struct Probes {
    runtime: Handle,
    connector: Connector,
    routine_permits: Semaphore,
    pub(crate) failing_routes: FailingRoutes,
}

impl Probes {
    pub(crate) fn new(runtime: Handle, connector: Connector) -> Self {
        Probes {
            runtime,
            connector,
            routine_permits: Semaphore::new(ROUTINE_PROBES_MAX),
            failing_routes: FailingRoutes::default(),
        }
    }
}

impl Backend {
    pub(crate) fn new(
        endpoint: Arc<Endpoint>,
        route: Arc<RouteKey>,
        probes: Arc<Probes>,
    ) -> Arc<Self> {
        Arc::new(Backend { endpoint, route, health: watch::Sender::default(), probes })
    }

    pub(crate) fn address(&self) -> &Authority {
        &self.endpoint.address
    }

    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        self.probes.connector.connect(self.address()).await
    }

    pub(crate) fn rank(&self, now: Instant) -> Option<Rank> {
        self.health.borrow().rank(now)
    }

    pub(crate) fn path_failure(&self, now: Instant) -> Option<Contact> {
        self.health.borrow().path_failure(now)
    }

    pub(crate) fn has_accepted(&self) -> bool {
        self.health.borrow().has_accepted
    }

    pub(crate) fn is_stuck(&self, now: Instant) -> bool {
        self.health.borrow().is_stuck(now)
    }

    /// Changes the health, and starts probing if the new health calls for that.
    pub(crate) fn update(self: &Arc<Self>, change: impl FnOnce(&mut Health)) {
        let mut needs_monitor = false;
        self.health.send_if_modified(|health| {
            let before = *health;
            change(health);
            needs_monitor = health.needs_probe() && !health.is_monitored;
            health.is_monitored |= needs_monitor;
            *health != before
        });

        if needs_monitor {
            let probes = Arc::clone(&self.probes);
            self.probes.runtime.spawn(monitor(
                Arc::downgrade(self),
                self.health.subscribe(),
                probes,
            ));
        }
    }

    /// Makes requests prefer other backends until a probe has decided.
    pub(crate) fn doubt(self: &Arc<Self>) {
        self.update(|health| {
            health.record(Contact::Unknown);
            health.is_probe_requested = true;
        });
    }

    /// Notes that the process has begun a response.
    pub(crate) fn record_response(self: &Arc<Self>) {
        // Most responses change nothing, and should not take the write lock.
        if self.health.borrow().process != Process::Responsive {
            self.update(|health| health.process = Process::Responsive);
        }
    }

    /// Probes the backend while a response is overdue. Completes when the backend's machine is
    /// frozen or does not answer. A refusal does not count, because a server that shuts down closes
    /// its port before it finishes its requests.
    pub(crate) async fn silence(self: &Arc<Self>) {
        let mut health = self.health.subscribe();
        let mut patience = RESPONSE_PATIENCE;
        loop {
            self.update(Health::record_overdue);
            patience *= 2;
            if timeout(patience, health.wait_for(Health::is_silent)).await.is_ok() {
                return;
            }
        }
    }
}

/// Probes a backend once. At the end of the interval, [`Backend::update`] starts the next monitor
/// if necessary.
async fn monitor(backend: Weak<Backend>, mut health: watch::Receiver<Health>, probes: Arc<Probes>) {
    // The second arm also completes when the backend is gone.
    let permit = tokio::select! {
        permit = probes.routine_permits.acquire() => permit.ok(),
        _ = health.wait_for(|health| health.is_probe_requested || !health.needs_probe()) => None,
    };

    let start = Instant::now();
    if let Some(backend) = backend.upgrade()
        && health.borrow().needs_probe()
    {
        backend.update(|health| health.is_probe_requested = false);
        let connected = probe(&backend).await;
        let contact = contact_of(&connected);
        tracing::debug!(backend = %backend.address(), ?contact, "probed a backend");
        backend.update(|health| health.record_probe(contact, start));
        if contact.is_failure() {
            probes.failing_routes.insert(&backend.route);
        }

        if let Ok(stream) = connected
            && health.borrow().needs_watch()
        {
            backend.update(|health| health.is_watched = true);
            probes.runtime.spawn(watch_process(Arc::downgrade(&backend), health.clone(), stream));
        }
    }

    sleep_until(start + CONNECT_STAGGER).await;
    drop(permit);
    sleep_until(start + PROBE_INTERVAL).await;
    if let Some(backend) = backend.upgrade() {
        backend.update(|health| health.is_monitored = false);
    }
}

/// Marks a process as unresponsive until it reacts to a probe or answers a request. One connection
/// serves for the whole wait, because further probes would fill the accept queue of a busy server.
async fn watch_process(
    backend: Weak<Backend>,
    mut health: watch::Receiver<Health>,
    probe: TcpStream,
) {
    let update = |change: fn(&mut Health)| {
        if let Some(backend) = backend.upgrade() {
            backend.update(change);
        }
    };
    // The second arm also completes when the backend is gone.
    let mut sign_of_life = pin!(async {
        tokio::select! {
            () = reaction(probe) => update(|health| health.process = Process::Responsive),
            _ = health.wait_for(|health| health.process == Process::Responsive) => {}
        }
    });

    if timeout(CLOSE_PATIENCE, &mut sign_of_life).await.is_err() {
        update(|health| health.process = Process::Unresponsive);
        timeout(CLOSE_TIMEOUT, sign_of_life).await.ok();
    }
    update(|health| health.is_watched = false);
}
