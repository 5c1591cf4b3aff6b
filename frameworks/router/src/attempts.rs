//! Sends a request, and repeats it if that cannot make it take effect twice.

use std::collections::HashSet;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use http::Request;
use http::request::Parts;
use http::uri::Authority;
use http_body_util::{Either, Empty};
use hyper::body::{Body, Incoming};
use tokio::time::timeout;

use crate::connection::{Answer, Failure};
use crate::dial::dial;
use crate::limits::{ATTEMPTS_MAX, PROBE_INTERVAL};
use crate::proxy::ProxyError;
use crate::table::Table;

/// An attempt whose backend went silent. It stays open, because an overloaded backend fails probes too, and may still
/// answer first.
type Stalled = BoxFuture<'static, Result<Answer, Failure>>;

/// The attempts to get a response to one request.
pub(crate) struct Attempts<'a> {
    table: &'a Table,
    host: &'a str,
    head: &'a Parts,
    /// `None` if the request has no body, or if an attempt has taken the body.
    body: Option<Incoming>,
    is_repeatable: bool,
    remaining: usize,
    /// The backends of the stalled attempts.
    silent: HashSet<Authority>,
}

enum Outcome {
    Answered(Answer),
    Failed,
    Stalled(Stalled),
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(table: &'a Table, host: &'a str, head: &'a Parts, body: Incoming) -> Self {
        let body = (!body.is_end_stream()).then_some(body);
        let is_repeatable = body.is_none() && head.method.is_idempotent();
        Attempts {
            table,
            host,
            head,
            body,
            is_repeatable,
            remaining: ATTEMPTS_MAX,
            silent: HashSet::new(),
        }
    }

    /// Returns the first response. The caller limits the time.
    pub(crate) async fn run(mut self) -> Result<Answer, ProxyError> {
        let mut stalled = FuturesUnordered::new();
        while self.remaining > 0 {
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

    /// Sends the request once. Fails if no backend accepts a connection.
    async fn attempt(&mut self) -> Result<Outcome, ProxyError> {
        // A pooled connection to a dead machine looks open, so a repetition insists on a new connection.
        let may_reuse = self.remaining == ATTEMPTS_MAX;
        let connection = dial(self.table, self.host, &self.silent, may_reuse).await?;
        self.remaining -= 1;
        let backend = Arc::clone(&connection.lease.backend);
        let body = self.body.take().map_or(Either::Right(Empty::new()), Either::Left);
        let mut exchange =
            Box::pin(connection.exchange(Request::from_parts(self.head.clone(), body)));
        let result = tokio::select! {
            biased;
            result = &mut exchange => result,
            () = backend.silence() => {
                if self.is_repeatable {
                    self.silent.insert(backend.address.clone());
                    return Ok(Outcome::Stalled(exchange));
                }
                exchange.await
            }
        };
        match result {
            Ok(answer) => return Ok(Outcome::Answered(answer)),
            Err(Failure::Unsent(Either::Left(body))) => self.body = Some(body),
            Err(Failure::Unanswered) if !self.is_repeatable => self.remaining = 0,
            Err(_) => {}
        }
        Ok(Outcome::Failed)
    }
}

/// Returns `None` once all stalled attempts have failed. Cancel-safe.
async fn first_answer(stalled: &mut FuturesUnordered<Stalled>) -> Option<Answer> {
    loop {
        if let Ok(answer) = stalled.next().await? {
            return Some(answer);
        }
    }
}
