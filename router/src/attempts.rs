//! Sends a request, and repeats it if that cannot make it take effect twice.
//!
//! A request reaches at most two backends, so a request that crashes its backend spares the others.
//! A response that has begun is not repeated.

use std::collections::HashSet;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Request;
use http::request::Parts;
use http::uri::Authority;
use hyper::body::Body;
use tokio::time::{Instant, timeout};

use crate::alarm::Alarm;
use crate::balancer::Lease;
use crate::connection::{Answer, Connection, Exchange, Failure};
use crate::dial::dial;
use crate::error::ProxyError;
use crate::health::Rank;
use crate::hold::hold;
use crate::limits::{ATTEMPTS_MAX, DELIVERIES_MAX, PROBE_INTERVAL, RESPONSE_PATIENCE};
use crate::link::Link;
use crate::socket::Socket;
use crate::table::Entry;
use crate::transfer::Transfer;
use crate::upload::Upload;

/// The attempts to get a response to one request. The rare steps are boxed, to keep each request's
/// future small.
pub(crate) struct Attempts<'a> {
    route: &'a Entry,
    transfer: &'a Rc<Transfer>,
    patience: &'a mut Alarm,
    head: &'a Parts,
    /// Empty if the request has no body, or if an attempt has taken the body.
    body: Upload,
    is_repeatable: bool,
    attempts: usize,
    /// Number of the attempts that may have reached a backend.
    deliveries: usize,
    /// The backends of the stalled attempts.
    silent: HashSet<Authority>,
}

enum Outcome {
    Answered(Answer),
    Failed,
    /// The backend went silent. The attempt stays open, because an overloaded backend fails probes
    /// too, and may still answer first.
    Stalled(Exchange),
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(
        route: &'a Entry,
        transfer: &'a Rc<Transfer>,
        patience: &'a mut Alarm,
        head: &'a Parts,
        body: Upload,
    ) -> Self {
        let is_repeatable = body.is_end_stream() && head.method.is_idempotent();
        Attempts {
            route,
            transfer,
            patience,
            head,
            body,
            is_repeatable,
            attempts: 0,
            deliveries: 0,
            silent: HashSet::new(),
        }
    }

    /// Returns the first response. The caller limits the time.
    pub(crate) async fn run(&mut self) -> Result<Answer, ProxyError> {
        let stalled = match self.attempt().await? {
            Outcome::Answered(answer) => return Ok(answer),
            Outcome::Failed => None,
            Outcome::Stalled(exchange) => Some(exchange),
        };
        Box::pin(self.repeat(FuturesUnordered::from_iter(stalled))).await
    }

    async fn repeat(
        &mut self,
        mut stalled: FuturesUnordered<Exchange>,
    ) -> Result<Answer, ProxyError> {
        while self.may_repeat() {
            let outcome = tokio::select! {
                Some(answer) = first_answer(&mut stalled) => return Ok(answer),
                outcome = self.attempt() => outcome,
            };
            match outcome {
                Ok(Outcome::Answered(answer)) => return Ok(answer),
                Ok(Outcome::Failed) => {}
                Ok(Outcome::Stalled(exchange)) => stalled.push(exchange),
                Err(error) if stalled.is_empty() => return Err(error),
                // A replacement of the silent backend may soon join the route.
                Err(_) => {
                    if let Ok(Some(answer)) =
                        timeout(PROBE_INTERVAL, first_answer(&mut stalled)).await
                    {
                        return Ok(answer);
                    }
                }
            }
        }

        first_answer(&mut stalled).await.ok_or(ProxyError::Backend)
    }

    fn may_repeat(&self) -> bool {
        // A backend may have acted on a request that it has not answered.
        let deliveries_max = if self.is_repeatable { DELIVERIES_MAX } else { 1 };
        self.deliveries < deliveries_max && self.attempts < ATTEMPTS_MAX
    }

    /// Sends the request once. Fails if no backend accepts a connection, or if the client has given
    /// up.
    async fn attempt(&mut self) -> Result<Outcome, ProxyError> {
        let now = Instant::now();
        let lease = self.route.balancer.lease(&self.silent, now);
        let pooled = lease.as_ref().ok().and_then(|lease| self.reuse(lease, now));
        let (lease, link, sent_at) = match pooled {
            Some(link) => (lease?, link, now),
            None => {
                let (lease, link) = Box::pin(self.open(lease)).await?;
                (lease, link, Instant::now())
            }
        };

        self.attempts += 1;
        self.deliveries += 1;
        let backend = Arc::clone(&lease.backend);
        let connection = Connection::new(link, lease, Rc::clone(self.transfer));
        let mut exchange =
            connection.exchange(Request::from_parts(self.head.clone(), mem::take(&mut self.body)));

        // Only a repeatable request stops waiting when the backend's machine goes silent.
        let silence = async {
            self.patience.until(|| sent_at + RESPONSE_PATIENCE).await;
            Box::pin(backend.silence()).await;
            self.is_repeatable
        };
        let result = tokio::select! {
            biased;
            result = &mut exchange => result,
            true = silence => {
                self.silent.insert(backend.address().clone());
                return Ok(Outcome::Stalled(exchange));
            }
        };

        let Entry { key, tally, .. } = self.route;
        let count = |status| tally.count(key, backend.address(), self.head.uri.path(), status);
        match result {
            Ok(answer) => {
                count(answer.0.status());
                return Ok(Outcome::Answered(answer));
            }
            Err(Failure::Unsent(body)) => {
                self.body = body;
                self.deliveries -= 1;
            }
            Err(Failure::Unanswered) if self.transfer.is_abandoned() => {
                return Err(ProxyError::Incomplete);
            }
            Err(Failure::Unanswered) => count(ProxyError::Backend.status()),
        }
        Ok(Outcome::Failed)
    }

    fn reuse(&self, lease: &Lease, now: Instant) -> Option<Box<Link>> {
        // A pooled connection to a dead machine looks open, so a repetition insists on a new
        // connection.
        if self.attempts > 0 || lease.rank >= Rank::Doubted {
            return None;
        }
        let link = self.transfer.client.worker.pool.take(
            &lease.backend.endpoint,
            self.head.version,
            now,
        )?;
        // A request that has only one attempt is worth a system call.
        (self.is_repeatable || link.socket.is_quiet()).then_some(link)
    }

    async fn open(
        &self,
        first: Result<Lease, ProxyError>,
    ) -> Result<(Lease, Box<Link>), ProxyError> {
        let dialing = async { dial(&self.route.balancer, first?, self.silent.clone()).await };
        let (lease, socket) = match dialing.await {
            Err(error) if self.silent.is_empty() => Box::pin(self.wait_for_backend(error)).await?,
            result => result?,
        };
        let link = Link::start(socket, self.head.version, &self.transfer.client).await;
        Ok((lease, link.map_err(|_| ProxyError::Backend)?))
    }

    async fn wait_for_backend(&self, error: ProxyError) -> Result<(Lease, Socket), ProxyError> {
        let transfer = self.transfer;
        let connection = tokio::select! {
            biased;
            result = hold(transfer.client.shared(), self.route, transfer.active_at(), error) => {
                result?
            }
            // Clients that have left must not fill the queue, and they look like clients that only
            // half-close.
            () = transfer.half_closed() => {
                return Err(ProxyError::NotStarted(
                    "the client has closed its side of the connection",
                ));
            }
        };

        // The app gets the full time for its response.
        transfer.start_phase();
        Ok(connection)
    }
}

/// Returns `None` once all stalled attempts have failed. Cancel-safe.
async fn first_answer(stalled: &mut FuturesUnordered<Exchange>) -> Option<Answer> {
    loop {
        if let Ok(answer) = stalled.next().await? {
            return Some(answer);
        }
    }
}
