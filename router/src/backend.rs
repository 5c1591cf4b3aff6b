//! One backend of a route, and the task that probes it while its health is in question.

use std::io;
use std::sync::{Arc, Weak};

use http::uri::Authority;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::connector::Connector;
use crate::endpoint::Endpoint;
use crate::health::{Contact, Health, Rank};
use crate::limits::{CONNECT_STAGGER, PROBE_INTERVAL, RESPONSE_PATIENCE, ROUTINE_PROBES_MAX};
use crate::probe::probe;

/// Lasts until it has left its route and its requests have ended.
#[derive(Debug)]
pub(crate) struct Backend {
    pub(crate) endpoint: Arc<Endpoint>,
    health: watch::Sender<Health>,
    probes: Arc<Probes>,
}

/// The resources that the probes of all backends share.
#[derive(Debug)]
pub(crate) struct Probes {
    runtime: Handle,
    connector: Connector,
    routine_permits: Semaphore,
}

impl Probes {
    pub(crate) fn new(runtime: Handle, connector: Connector) -> Self {
        Probes { runtime, connector, routine_permits: Semaphore::new(ROUTINE_PROBES_MAX) }
    }
}

impl Backend {
    pub(crate) fn new(endpoint: Arc<Endpoint>, probes: Arc<Probes>) -> Arc<Self> {
        Arc::new(Backend { endpoint, health: watch::Sender::default(), probes })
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

    /// Probes the backend while a response is overdue. Completes when the backend's machine does
    /// not answer. A refusal does not count, because a server that shuts down closes its port
    /// before it finishes its requests.
    pub(crate) async fn silence(self: &Arc<Self>) {
        let mut health = self.health.subscribe();
        let mut patience = RESPONSE_PATIENCE;
        loop {
            self.update(|health| health.is_probe_requested = true);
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
        let contact = probe(&backend).await;
        tracing::debug!(backend = %backend.address(), ?contact, "probed a backend");
        backend.update(|health| health.record(contact));
    }

    sleep_until(start + CONNECT_STAGGER).await;
    drop(permit);
    sleep_until(start + PROBE_INTERVAL).await;
    if let Some(backend) = backend.upgrade() {
        backend.update(|health| health.is_monitored = false);
    }
}
