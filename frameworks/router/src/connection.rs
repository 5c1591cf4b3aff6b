//! A connection to a backend, reserved for one request.

use std::io;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http1::{Builder, SendRequest};
use mezzo_net::start_http1_with;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{BUFFER_BYTES, CONNECT_TIMEOUT};
use crate::probe::contact_of;
use crate::table::Lease;

/// The client's body, or an empty body, which can be sent repeatedly.
pub(crate) type RequestBody = Either<Incoming, Empty<Bytes>>;

/// A backend's response, with the lease that must last until the body has ended.
pub(crate) type Answer = (Response<Incoming>, Lease);

/// The way in which a request failed.
pub(crate) enum Failure {
    /// The connection was closed before the request left the router.
    Unsent(RequestBody),
    /// The request may have reached the backend.
    Unanswered,
}

pub(crate) struct Connection {
    pub(crate) lease: Lease,
    pub(crate) sender: SendRequest<RequestBody>,
}

impl Connection {
    /// Connects to the lease's backend, and records the outcome in the backend's health.
    pub(crate) async fn open(lease: Lease) -> io::Result<Connection> {
        let connecting = TcpStream::connect(lease.backend.address.as_str());
        // A timeout is not recorded, because a probe has a newer verdict by then.
        let connected = timeout(CONNECT_TIMEOUT, connecting).await?;
        lease.backend.update(|health| health.record(contact_of(&connected)));
        let stream = connected?;
        stream.set_nodelay(true)?;
        let mut options = Builder::new();
        options.max_buf_size(BUFFER_BYTES).preserve_header_case(true);
        let sender = start_http1_with(&options, stream).await?;
        Ok(Connection { lease, sender })
    }

    /// Sends a request, and waits for the head of its response. Dropping the future closes the connection.
    pub(crate) async fn exchange(self, request: Request<RequestBody>) -> Result<Answer, Failure> {
        let Connection { lease, mut sender } = self;
        let has_body = matches!(request.body(), Either::Left(_));
        let mut failure = match sender.try_send_request(request).await {
            Ok(response) => {
                lease.backend.pool.recycle(sender);
                return Ok((response, lease));
            }
            Err(failure) => failure,
        };
        let unsent = failure.take_message().map(Request::into_body);
        tracing::debug!(backend = %lease.backend.address, error = ?failure.into_error(), "could not forward a request");
        // A failed upload may be the client's fault, so it does not count against the backend.
        if !has_body || unsent.is_some() {
            lease.report_failure();
        }
        Err(unsent.map_or(Failure::Unanswered, Failure::Unsent))
    }
}
