//! Requests to the service scheduler, and the import of its journal.
//!
//! The leader keeps one request for new entries open. It stores the entries, which keep their ids,
//! together with the source's sequence. A failover of either scheduler therefore neither loses nor
//! repeats an entry. The count of a service's problem arrives with the problem's end.
//!
//! The scheduler calls as its own principal, which needs `view_services`. While the service
//! scheduler is missing, the imported problems stay open.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, StatusCode};
use mezzo_access::{Identity, SchedulerKind, dial};
use mezzo_apps_core::{Input, WaitingTask};
use mezzo_journal::{Page, Report, SubjectKind};
use mezzo_scheduler_shell::{DispatchError, JOURNAL_WAIT, Replica};
use mezzo_sdk::{Master, OperatorError, SchedulerSearchError, scheduler_address};
use mezzo_telemetry::chain;
use mezzo_types::{Backoff, Pauses};
use serde::de::DeserializeOwned;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

use crate::leader::Handle;

/// Time for an answer, which may first wait for an entry.
const TIMEOUT: Duration = JOURNAL_WAIT.saturating_add(Duration::from_secs(5));

/// Maximum size of an answer; enough for the statuses of all services.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// Pauses between the searches for the service scheduler. Many clusters have no such scheduler.
const PAUSES: Pauses =
    Pauses { first: Duration::from_millis(500), longest: Duration::from_secs(30) };

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceSchedulerError {
    #[error("could not list the frameworks")]
    Frameworks(#[from] OperatorError),
    #[error(transparent)]
    Search(#[from] SchedulerSearchError),
    #[error("the connection to the service scheduler failed")]
    Connection(#[from] io::Error),
    #[error("no answer arrived in time")]
    Timeout(#[from] Elapsed),
    #[error(
        "the service scheduler refuses the app scheduler; let its principal log in there, and allow it `view_services`"
    )]
    Denied,
    #[error("the service scheduler responded with {0}")]
    Status(StatusCode),
    #[error("could not parse the service scheduler's answer")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Import(#[from] DispatchError),
}

/// A client that opens a connection for each request.
pub(crate) struct ServiceScheduler {
    identity: Identity,
    address: String,
}

impl ServiceScheduler {
    /// Returns `None` if the cluster has no service scheduler.
    pub(crate) async fn find(
        replica: &Replica,
        master: &Master,
    ) -> Result<Option<Self>, ServiceSchedulerError> {
        let identity = replica.identity.clone();
        let frameworks = timeout(TIMEOUT, master.frameworks()).await??;
        match scheduler_address(SchedulerKind::SERVICES, &frameworks, &identity) {
            Err(SchedulerSearchError::Missing(_)) => Ok(None),
            address => Ok(Some(Self { identity, address: address? })),
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<T, ServiceSchedulerError> {
        match timeout(TIMEOUT, self.exchange(path)).await?? {
            (StatusCode::OK, body) => Ok(serde_json::from_slice(&body)?),
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
                Err(ServiceSchedulerError::Denied)
            }
            (status, _) => Err(ServiceSchedulerError::Status(status)),
        }
    }

    async fn exchange(&self, path: &str) -> io::Result<(StatusCode, Bytes)> {
        let mut request = Request::get(path).header(HOST, &self.address);
        if let Some(credential) = self.identity.auth_header().header() {
            request = request.header(AUTHORIZATION, credential);
        }
        let request = request.body(String::new()).map_err(io::Error::other)?;

        // Any framework can announce an address, so the certificate must name the scheduler.
        let SchedulerKind { server, certificate_name, default_port, .. } = *SchedulerKind::SERVICES;
        let name = format!("{certificate_name}:{default_port}");
        let mut connection = self.identity.http1(server, &name, dial(&self.address).await?).await?;

        let response = connection.send_request(request).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body = to_bytes(Body::new(body), ANSWER_BYTES_MAX).await.map_err(io::Error::other)?;
        Ok((head.status, body))
    }
}

/// Returns the tasks of services that wait for offers.
pub(crate) async fn waiting_tasks(
    replica: &Replica,
    master: &Master,
) -> Result<Vec<WaitingTask>, ServiceSchedulerError> {
    match ServiceScheduler::find(replica, master).await? {
        Some(scheduler) => scheduler.get("/v1/demands").await,
        None => Ok(Vec::new()),
    }
}

/// Imports the service scheduler's entries as they appear. Cancel-safe.
pub(crate) async fn import_journal(replica: &Replica, leader: &Handle) -> Infallible {
    let mut backoff = Backoff::without_jitter(PAUSES);
    loop {
        let outcome = follow(replica, leader, &mut backoff).await;
        let pause = backoff.next_delay();

        // A short interruption is a failover.
        if let Err(error) = outcome
            && pause >= PAUSES.longest
        {
            tracing::warn!(error = %chain(&error), "could not import the events of services");
        }
        sleep(pause).await;
    }
}

/// Returns `Ok` only if there is no service scheduler.
async fn follow(
    replica: &Replica,
    leader: &Handle,
    backoff: &mut Backoff,
) -> Result<(), ServiceSchedulerError> {
    let Some(source) = ServiceScheduler::find(replica, &leader.master).await? else {
        return Ok(());
    };
    let mut cursor = leader.read(|state| state.core.journal().import_cursor()).await?;

    loop {
        let mut page: Page = source.get(&format!("/v1/journal?wait=true&after={cursor}")).await?;
        backoff.reset();
        cursor = page.cursor;

        page.entries.retain(|entry| entry.subject.kind == SubjectKind::Service);
        if !page.entries.is_empty() {
            let importing = leader.in_round(move |state| {
                for entry in page.entries {
                    state.core.handle(state.now(), Input::Journal(Report::Import(entry)));
                }
            });
            importing.await?;
        }
    }
}
