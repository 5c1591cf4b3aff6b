//! A connection to a backend, reserved for one request.

use std::future::poll_fn;
use std::net::Shutdown;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use http::{Method, Request, Response, StatusCode};
use hyper::body::{Body, Frame, Incoming};
use tokio::task::spawn_local;

use crate::balancer::Lease;
use crate::error::ProxyError;
use crate::link::Link;
use crate::record::Record;
use crate::transfer::Transfer;
use crate::tunnel::Tunnel;
use crate::upload::{Upload, poll_complete};

/// A backend's response, with the connection that delivers its body.
pub(crate) type Answer = (Response<Incoming>, Connection);

/// A request that waits for the head of its response.
pub(crate) type Exchange = LocalBoxFuture<'static, Result<Answer, Failure>>;

/// The way in which a request failed.
pub(crate) enum Failure {
    /// The connection was closed before the request left the router.
    Unsent(Upload),
    /// The request may have reached the backend.
    Unanswered,
}

/// Dropping a connection closes it.
pub(crate) struct Connection {
    link: Box<Link>,
    pub(crate) lease: Lease,
    transfer: Rc<Transfer>,
    /// The method of the request, if it has a body.
    upload_method: Option<Method>,
}

impl Connection {
    pub(crate) fn new(link: Box<Link>, lease: Lease, transfer: Rc<Transfer>) -> Self {
        Connection { link, lease, transfer, upload_method: None }
    }

    /// Sends a request.
    pub(crate) fn exchange(mut self, request: Request<Upload>) -> Exchange {
        let has_body = !request.body().is_end_stream();
        self.upload_method = has_body.then(|| request.method().clone());
        let response = self.link.send(request);

        Box::pin(async move {
            let mut response = pin!(response);
            let result = poll_fn(|context| {
                self.link.drive();
                self.poll_with(context, |context| response.poll_unpin(context))
            });
            let mut failure = match result.await {
                Ok(response) => {
                    self.lease.backend.record_response();
                    return Ok((response, self));
                }
                Err(failure) => failure,
            };

            let unsent = failure.take_message().map(Request::into_body);
            tracing::debug!(backend = %self.lease.backend.address(), error = ?failure.into_error(), "could not forward a request");
            // A failed upload may be the client's fault, so it does not count against the backend.
            if (!has_body || unsent.is_some()) && !self.transfer.is_abandoned() {
                self.lease.report_failure();
            }
            Err(unsent.map_or(Failure::Unanswered, Failure::Unsent))
        })
    }

    /// Polls the body of this connection's response.
    pub(crate) fn poll_body(
        &mut self,
        context: &Context<'_>,
        body: &mut Incoming,
    ) -> Poll<Option<Result<Frame<Bytes>, ProxyError>>> {
        let version = self.link.version();
        let frame = self.poll_with(context, |context| {
            poll_complete(body, version, context, ProxyError::Truncated)
        });
        frame.map_err(|error| {
            if self.transfer.is_abandoned() {
                return ProxyError::Incomplete;
            }
            self.lease.report_failure();
            error
        })
    }

    fn poll_with<T>(
        &mut self,
        context: &Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let result = self.link.poll_with(context, |_, context| poll(context));
        // Only the app can decide whether a half-close cancels the request.
        if self.transfer.is_half_closed.get()
            && self.transfer.is_uploaded()
            && self.link.socket.is_flushed()
        {
            self.link.socket.shut_down(Shutdown::Write);
        }
        result
    }

    /// Ends the request after its complete response. An app that has accepted the request early
    /// still gets the body.
    pub(crate) fn release(mut self, status: StatusCode) {
        if self.link.is_busy() {
            self.link.drive();
        }
        if self.link.is_busy() && status.is_success() {
            spawn_local(self.finish_upload());
        } else if self.is_reusable(status) {
            let pool = &self.transfer.client.worker.pool;
            pool.put(&self.lease.backend.endpoint, self.link, self.transfer.active_at());
        }
    }

    fn is_reusable(&self, status: StatusCode) -> bool {
        // Careless servers do not read a refused, redirected or unexpected body, and then take it
        // for the next request.
        let may_be_unread = self
            .upload_method
            .as_ref()
            .is_some_and(|method| !status.is_success() || method.is_safe());
        self.link.is_ready()
            && self.transfer.is_uploaded()
            && !may_be_unread
            && !self.transfer.is_abandoned()
    }

    async fn finish_upload(mut self) {
        let uploaded = poll_fn(|context| {
            self.link.poll_with(context, |link, _| {
                if link.is_busy() { Poll::Pending } else { Poll::Ready(()) }
            })
        });
        tokio::select! {
            biased;
            () = uploaded => {}
            () = self.transfer.aborted() => {}
        }
    }

    pub(crate) fn into_tunnel(mut self, record: Record) -> Option<Tunnel> {
        self.link.end_http();
        let idle_limit = self.transfer.idle_limit.get();
        let permit = self.transfer.take_permit()?;
        let backend = self.link.socket.clone();
        Some(Tunnel { backend, idle_limit, record, lease: self.lease, permit })
    }
}
