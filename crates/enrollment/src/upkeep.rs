//! The background work of a daemon: it renews the certificate, follows the roster, and stores the
//! roster.
//!
//! A renewal needs only the key, so a machine or a whole cluster that was off returns by itself
//! after its certificates have expired. A clock may be an hour behind the masters' clock, or two
//! thirds of the lifetime ahead. The CA's own certificate lasts ten years and is valid from 1970,
//! so a wrong clock during its creation does no lasting harm.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use mezzo_access::{CurrentAcls, Identity, IdentityFlags, Roster};
use mezzo_telemetry::{Metrics, chain};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::api::{HEARTBEAT, REPORT_PATH, ROSTER_PATH};
use crate::enroll::request_renewal;
use crate::transport::{RESPONSE_BYTES_MAX, Transport, Trust};
use crate::validity::is_valid_at;
use crate::{Ca, Directory, Enrollment, EnrollmentError, Holder};

/// Initial and maximum delay after a failure. The delay doubles each time.
const RETRY_INITIAL: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(3);
/// Interval at which a daemon compares its certificate with the clock, which may be set at any
/// time.
const VALIDITY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, EnrollmentError>;

/// Exports the expiry of a daemon's certificate, whichever CA has issued it.
pub fn register_expiry(metrics: &Metrics, identity: &Identity) {
    let identity = identity.clone();
    metrics.source(move |readings| {
        if let Some(expiry) = identity.certificate_expiry() {
            readings.gauge("tls/certificate_expiry_timestamp_seconds", expiry as f64);
        }
    });
}

/// Adds the permissions of the cluster's users to the ACLs of an enrolled daemon.
pub fn with_users(acls: CurrentAcls, upkeep: Option<&Upkeep>) -> CurrentAcls {
    match upkeep {
        Some(upkeep) => acls.with_users(upkeep.daemon.identity.roster().users()),
        None => acls,
    }
}

/// The background work of an enrolled daemon. Dropping it ends the work.
#[derive(Debug)]
pub struct Upkeep {
    daemon: Arc<Daemon>,
    _tasks: JoinSet<Infallible>,
}

#[derive(Debug)]
struct Daemon {
    directory: Directory,
    enrollment: Enrollment,
    identity: Identity,
    ca: Option<Arc<Ca>>,
    is_renewed: watch::Sender<bool>,
}

impl Upkeep {
    /// Loads the stored roster into `identity`, and starts the work. Returns `None` if the cluster
    /// does not manage the certificate in `flags`. A master must also run [`follow`](Self::follow)
    /// while it does not lead.
    ///
    /// # Errors
    /// A file in the certificate's directory is missing or invalid.
    pub fn start(flags: &IdentityFlags, identity: &Identity) -> Result<Option<Self>> {
        let Some(directory) = Directory::of(flags) else { return Ok(None) };

        let enrollment = directory.enrollment()?;
        let identity = identity.clone();
        let is_master = enrollment.subject.holder == Holder::Master;
        let ca = if is_master { Some(Arc::new(directory.ca()?)) } else { None };

        identity.roster().replace(&directory.roster()?);
        let rosters = identity.roster().subscribe();
        let is_renewed = watch::Sender::new(false);
        let daemon = Arc::new(Daemon { directory, enrollment, identity, ca, is_renewed });

        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&daemon).keep_renewed());
        tasks.spawn(Arc::clone(&daemon).keep_stored(rosters));
        if !is_master {
            tasks.spawn(Arc::clone(&daemon).follow());
        }
        Ok(Some(Self { daemon, _tasks: tasks }))
    }

    pub fn enrollment(&self) -> &Enrollment {
        &self.daemon.enrollment
    }

    /// Returns the CA, if the daemon is a master.
    pub fn ca(&self) -> Option<&Arc<Ca>> {
        self.daemon.ca.as_ref()
    }

    /// Waits for the first renewal, if the certificate is not valid now or is about to expire.
    /// Cancel-safe.
    pub async fn valid_certificate(&self) {
        let Daemon { directory, enrollment, is_renewed, .. } = &*self.daemon;
        let now = SystemTime::now();
        let soon = now + enrollment.renewal_interval();
        if !directory.is_valid_at(now) || !directory.is_valid_at(soon) {
            is_renewed.subscribe().wait_for(|is_renewed| *is_renewed).await.ok();
        }
    }

    /// Follows the leader's roster until the future is dropped.
    pub async fn follow(&self) -> Infallible {
        Arc::clone(&self.daemon).follow().await
    }
}

impl Daemon {
    /// Renews at the start, and then at intervals of the monotonic clock. A wrong date thus cannot
    /// postpone a renewal. Renews early if a correction of the clock has made the certificate
    /// invalid.
    async fn keep_renewed(self: Arc<Self>) -> Infallible {
        loop {
            let mut retry = Retry::new("renew the certificate");
            let certificate = loop {
                match self.renew().await {
                    Ok(certificate) => break certificate,
                    Err(error) => retry.pause(error).await,
                }
            };
            tracing::info!(holder = ?self.enrollment.subject.holder, "renewed the certificate");
            self.is_renewed.send_replace(true);

            timeout(self.enrollment.renewal_interval(), wait_until_invalid(&certificate))
                .await
                .ok();
        }
    }

    /// Stores a new certificate, and returns it.
    async fn renew(&self) -> Result<String> {
        let Self { directory, enrollment, identity, .. } = self;
        let certificate = match &self.ca {
            // A master signs its own certificate, because masters with expired certificates could
            // not elect a leader.
            Some(ca) => {
                let key = directory.renewal_request()?.verify()?;
                ca.issue(&enrollment.subject, &key, enrollment.lifetime())?
            }
            None => request_renewal(directory, identity).await?.certificate,
        };

        let copy = certificate.clone();
        self.write(move |directory| directory.save_certificate(&copy)).await?;
        Ok(certificate)
    }

    /// Stores each roster, so that a daemon that starts during an outage of the masters still knows
    /// the revocations.
    async fn keep_stored(self: Arc<Self>, mut rosters: watch::Receiver<Arc<Roster>>) -> Infallible {
        while rosters.changed().await.is_ok() {
            let mut retry = Retry::new("store the users and revocations");
            loop {
                let roster = Arc::clone(&rosters.borrow_and_update());
                match self.write(move |directory| directory.save_roster(&roster)).await {
                    Ok(()) => break,
                    Err(error) => retry.pause(error).await,
                }
            }
        }
        std::future::pending().await
    }

    async fn write(
        &self,
        write: impl FnOnce(&Directory) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let directory = self.directory.clone();
        let path = self.directory.path().to_owned();
        let written = spawn_blocking(move || write(&directory)).await;
        written.map_err(|error| EnrollmentError::Write { path, source: io::Error::other(error) })?
    }

    async fn follow(self: Arc<Self>) -> Infallible {
        let mut retry = Retry::new("get the users and revocations from the masters");
        loop {
            let Err(error) = self.read_rosters(&mut retry).await;
            retry.pause(error).await;
        }
    }

    /// Opens the leader's stream of rosters. A restored master first gets this daemon's roster,
    /// which may be the last record of a removal.
    async fn open_rosters(&self) -> Result<Incoming> {
        let transport =
            Transport::new(Trust::Identity(self.identity.clone()), &self.directory.masters()?)?;
        let own = self.identity.roster().snapshot();
        match transport.open(ROSTER_PATH, &own.version).await {
            Err(EnrollmentError::Refused { status: StatusCode::PRECONDITION_REQUIRED, .. }) => {}
            outcome => return outcome,
        }

        match transport.call_once::<()>(REPORT_PATH, &*own).await {
            // Repeating such a report is futile, and this daemon must learn of new revocations.
            Err(EnrollmentError::Refused {
                status: StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE,
                message,
            }) => tracing::warn!(reason = message, "the restored master refused the stored roster"),
            outcome => outcome?,
        }
        transport.open(ROSTER_PATH, &()).await
    }

    async fn read_rosters(&self, retry: &mut Retry) -> Result<Infallible> {
        let mut body = self.open_rosters().await?;

        let mut line = Vec::new();
        while line.len() <= RESPONSE_BYTES_MAX {
            let frame = timeout(3 * HEARTBEAT, body.frame()).await.ok().flatten();
            let frame =
                frame.ok_or(EnrollmentError::NoLeader)?.map_err(EnrollmentError::response)?;
            for part in frame.into_data().unwrap_or_default().split_inclusive(|byte| *byte == b'\n')
            {
                line.extend_from_slice(part);
                if line.ends_with(b"\n") {
                    self.apply(std::mem::take(&mut line).trim_ascii())?;
                    *retry = Retry::new(retry.action);
                }
            }
        }

        Err(EnrollmentError::response("the list of users and revocations is too large"))
    }

    fn apply(&self, line: &[u8]) -> Result<()> {
        if !line.is_empty() {
            let roster = serde_json::from_slice(line).map_err(EnrollmentError::response)?;
            self.identity.roster().replace(&roster);
        }
        Ok(())
    }
}

async fn wait_until_invalid(certificate: &str) {
    sleep(VALIDITY_CHECK_INTERVAL).await;
    while is_valid_at(certificate, SystemTime::now()) {
        sleep(VALIDITY_CHECK_INTERVAL).await;
    }
    tracing::warn!("the certificate is not valid at this machine's time; renewing it");
}

/// Exponential backoff. Logs each new error once, but no error that passes as quickly as an
/// election.
struct Retry {
    action: &'static str,
    delay: Duration,
    logged: String,
}

impl Retry {
    fn new(action: &'static str) -> Self {
        Self { action, delay: RETRY_INITIAL, logged: String::new() }
    }

    async fn pause(&mut self, error: EnrollmentError) {
        if self.delay == RETRY_MAX && self.logged != error.to_string() {
            tracing::warn!(error = %chain(&error), "could not {}; retrying", self.action);
            self.logged = error.to_string();
        }
        sleep(self.delay).await;
        self.delay = RETRY_MAX.min(2 * self.delay);
    }
}
