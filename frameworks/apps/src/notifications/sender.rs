//! Stores the records of the [`Notifier`], and sends its requests beside the leader's loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_notifications::{
    AllowedNetworks, DeliveryRound, Notifier, RECORD_PREFIX, TargetRecords, Ticket, WebhookRequest,
};
use mezzo_scheduler_shell::Term;
use mezzo_sdk::state::{Batch, Entry, Lease, StateError};
use mezzo_types::Now;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{WebhookError, send};

/// Interval of the attempts to read or write the records that the masters have refused.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum time for which a round waits to read the records again.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for which a heartbeat waits for a leading master. It covers an election.
const MASTER_TIMEOUT: Duration = Duration::from_secs(10);

type SendOutcome = (Ticket, Result<(), WebhookError>);

pub(crate) struct Sender {
    /// Dropping the set ends the requests together with the term.
    requests: JoinSet<()>,
    /// Holds at most one outcome for each request.
    outcomes: mpsc::UnboundedReceiver<SendOutcome>,
    reporter: mpsc::UnboundedSender<SendOutcome>,
    /// Set while records may be unreadable or unstored.
    retry_at_ns: Option<u64>,
}

impl Sender {
    pub(crate) fn new() -> Self {
        let (reporter, outcomes) = mpsc::unbounded_channel();
        Self { requests: JoinSet::new(), outcomes, reporter, retry_at_ns: Some(0) }
    }

    /// Takes the records of notifications out of `entries`.
    pub(crate) fn take_records(entries: &mut Vec<Entry>) -> BTreeMap<String, Vec<u8>> {
        let own = entries.extract_if(.., |entry| entry.key.starts_with(RECORD_PREFIX));
        own.map(|entry| (entry.key, entry.value.into())).collect()
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.retry_at_ns
    }

    /// Sends the news of a round whose journal has been stored.
    pub(crate) async fn finish_round(
        &mut self,
        notifier: &mut Notifier,
        round: DeliveryRound<'_>,
        term: &mut Term,
    ) -> Result<(), StateError> {
        let now = round.now;
        while self.requests.try_join_next().is_some() {}
        while let Ok((ticket, outcome)) = self.outcomes.try_recv() {
            if let Err(error) = &outcome {
                tracing::warn!(%error, "could not notify {}", ticket.target);
            }
            notifier.finish(now, &ticket, outcome.map_err(|error| error.to_string()));
        }

        if self.retry_at_ns.take_if(|time| now.reached(*time)).is_some() {
            notifier.records().refusal = None;
            self.reread(notifier, now, term).await?;
        }

        let requests = notifier.advance(&round);
        match store(notifier.records(), term).await {
            // Ending the term would stop all deployments, and the next leader would fail in the
            // same way. The requests still leave, because silence is worse than a repeated message.
            Err(error @ (StateError::Key(_) | StateError::TooLarge(_))) => {
                if notifier.records().refusal.replace(error.to_string()).is_none() {
                    tracing::error!(%error, "could not store the targets of notifications");
                    self.retry_at_ns = Some(now.plus(RETRY_INTERVAL));
                }
            }
            result => result?,
        }

        for request in requests {
            self.start(request, notifier, term);
        }
        Ok(())
    }

    /// Reads unreadable records again, because a master with the right key may lead by now.
    async fn reread(
        &mut self,
        notifier: &mut Notifier,
        now: Now,
        term: &Term,
    ) -> Result<(), StateError> {
        if notifier.has_unreadable_targets() {
            self.retry_at_ns = Some(now.plus(RETRY_INTERVAL));
            let listing = term.lease.list_including_unreadable(RECORD_PREFIX);
            if let Ok(entries) = timeout(READ_TIMEOUT, listing).await {
                notifier.reread(&Self::take_records(&mut entries?));
            }
        }
        Ok(())
    }

    fn start(&mut self, request: WebhookRequest, notifier: &Notifier, term: &Term) {
        let networks = notifier.networks().clone();
        let lease = term.lease.clone();
        let reporter = self.reporter.clone();
        let wakeup = Arc::clone(&term.wakeup);
        self.requests.spawn(async move {
            let outcome = attempt(&request, &networks, &lease).await;
            if reporter.send((request.ticket, outcome)).is_ok() {
                wakeup.notify_one();
            }
        });
    }
}

async fn attempt(
    request: &WebhookRequest,
    networks: &AllowedNetworks,
    lease: &Lease,
) -> Result<(), WebhookError> {
    // A frozen master keeps its connections open, so only an answer justifies a heartbeat.
    let is_heartbeat = request.message.is_none();
    if is_heartbeat && !matches!(timeout(MASTER_TIMEOUT, lease.get(RECORD_PREFIX)).await, Ok(Ok(_)))
    {
        return Err(WebhookError::NoMaster);
    }
    send(request, networks).await
}

async fn store(records: &mut TargetRecords, term: &mut Term) -> Result<(), StateError> {
    if !records.plain.is_empty() {
        term.persist(Vec::from_iter(records.plain.clone())).await?;
        records.plain.clear();
    }

    if !records.secret.is_empty() && records.refusal.is_none() {
        let mut batch = Batch::new();
        for (key, value) in records.secret.clone() {
            batch = batch.put_encrypted(key, value);
        }
        term.write(batch).await?;
        records.secret.clear();
    }
    Ok(())
}
