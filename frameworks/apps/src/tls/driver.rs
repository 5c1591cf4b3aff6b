//! Stores the records of [`Certificates`], and runs its jobs beside the leader's loop.

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_certificates::{CertificateJob, Certificates, JobOutcome, RECORD_PREFIX};
use mezzo_apps_model::Timestamp;
use mezzo_router_protocol::CertificateUpdate;
use mezzo_scheduler_shell::Term;
use mezzo_sdk::Master;
use mezzo_sdk::state::{Batch, Entry, StateError};
use mezzo_sdk::v1::secrets::KeyState;
use mezzo_telemetry::chain;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::{load_secret, order, revocation};

/// Interval of the checks whether the masters can store records again.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum time for which a round waits for the state of the masters' key.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Driver {
    /// Dropping the set ends the jobs together with the term.
    jobs: JoinSet<()>,
    /// Holds at most one outcome for each job.
    outcomes: mpsc::UnboundedReceiver<JobOutcome>,
    sender: mpsc::UnboundedSender<JobOutcome>,
    /// Set while the core is suspended for a reason that can end within this term.
    next_check: Option<Instant>,
}

impl Driver {
    /// Takes the records of certificates out of `entries`.
    pub(crate) fn restore(
        entries: &mut Vec<Entry>,
        disk_shortage: Option<&str>,
    ) -> (Driver, Certificates) {
        let mut core = Certificates::default();
        let mut key_problem = None;
        for entry in entries.extract_if(.., |entry| entry.key.starts_with(RECORD_PREFIX)) {
            core.restore(entry.key, &entry.value);
            key_problem = key_problem.or(entry.unreadable);
        }
        if let Some(first) = core.unreadable_records().first() {
            tracing::error!(first, key_problem, "could not read some records of certificates");
        }

        let next_check = (key_problem.is_some() && disk_shortage.is_none()).then(Instant::now);
        core.set_suspension(disk_shortage.map(str::to_owned).or(key_problem));

        let (sender, outcomes) = mpsc::unbounded_channel();
        (Driver { jobs: JoinSet::new(), outcomes, sender, next_check }, core)
    }

    pub(crate) fn deadline(&self, core: &Certificates, now: Timestamp) -> Instant {
        self.next_check.unwrap_or_else(|| Instant::now() + core.poll_timeout(now))
    }

    /// Carries out the effects of a round, and returns the updates for the routers.
    pub(crate) async fn finish_round(
        &mut self,
        core: &mut Certificates,
        now: Timestamp,
        term: &mut Term,
    ) -> Result<Vec<CertificateUpdate>, StateError> {
        while self.jobs.try_join_next().is_some() {}
        while let Ok(outcome) = self.outcomes.try_recv() {
            core.handle(now, outcome);
        }

        if self.next_check.is_some_and(|time| time <= Instant::now()) {
            self.try_resume(core, term).await?;
        }

        let updates = core.handle_timeout(now);
        match store(core, now, term).await {
            // Ending the term would stop all apps' deployments, and the next leader would fail in
            // the same way.
            Err(error @ (StateError::Key(_) | StateError::TooLarge(_))) => {
                tracing::error!(%error, "could not store certificates");
                core.set_suspension(Some(error.to_string()));
                self.next_check = Some(Instant::now() + CHECK_INTERVAL);
            }
            result => result?,
        }

        while let Some(job) = core.poll_job() {
            self.start(job, term);
        }
        Ok(updates)
    }

    fn start(&mut self, job: CertificateJob, term: &Term) {
        let master = term.master.clone();
        let sender = self.sender.clone();
        let wakeup = Arc::clone(&term.wakeup);
        self.jobs.spawn(async move {
            if sender.send(run(job, &master).await).is_ok() {
                wakeup.notify_one();
            }
        });
    }

    /// Ends the suspension unless the leading master has the wrong key. Records that stay
    /// unreadable have a lost key.
    async fn try_resume(&mut self, core: &mut Certificates, term: &Term) -> Result<(), StateError> {
        let answer = timeout(CHECK_TIMEOUT, term.master.secrets_status()).await;
        if !matches!(answer, Ok(Ok(status)) if status.key() == KeyState::Ready) {
            self.next_check = Some(Instant::now() + CHECK_INTERVAL);
            return Ok(());
        }

        for entry in term.lease.list_including_unreadable(RECORD_PREFIX).await? {
            if core.unreadable_records().contains(&entry.key) {
                core.restore(entry.key, &entry.value);
            }
        }

        core.set_suspension(None);
        self.next_check = None;
        Ok(())
    }
}

async fn store(core: &mut Certificates, now: Timestamp, term: &mut Term) -> Result<(), StateError> {
    loop {
        let mut batch = Batch::new();
        for (key, value) in core.unstored() {
            batch = match value {
                Some(value) => batch.put_encrypted(key, value),
                None => batch.delete(key),
            };
        }
        if batch.is_empty() {
            return Ok(());
        }

        match term.write(batch).await {
            Ok(()) => core.mark_stored(),
            Err(error @ StateError::TooLarge(_)) => {
                tracing::warn!(%error, "the masters refused a record of a certificate");
                if !core.mark_refused(now, error.to_string()) {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

async fn run(job: CertificateJob, master: &Master) -> JobOutcome {
    match job {
        CertificateJob::Open { host, account } => order::open(host, &account).await,
        CertificateJob::Finish { host, account, order } => {
            order::finish(host, &account, &order).await
        }
        CertificateJob::Revoke { host, account, pem } => {
            revocation::revoke(host, account.as_ref(), pem).await
        }
        CertificateJob::Load(id) => match load_secret(master, &id).await {
            Ok(copy) => JobOutcome::Loaded { id, copy },
            Err(error) => JobOutcome::LoadFailed { id, message: chain(&error).to_string() },
        },
    }
}
