//! The router's own `GET` of a route's path, which shows how a backend would answer a visitor.

use std::error::Error;

use bytes::Bytes;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use mezzo_net::start_http1;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::forwarded;
use crate::limits::{TEST_BODY_BYTES_MAX, TEST_TIMEOUT};
use crate::table::Options;

/// Returns the status that a visitor would get, which may be the router's 502 or 504.
pub(crate) async fn get(backend: &Backend, host: &str, path: &str, options: Options) -> StatusCode {
    let response = match timeout(TEST_TIMEOUT, send(backend, host, path, options)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => {
            tracing::debug!(backend = %backend.address(), error, "a test request has failed");
            return StatusCode::BAD_GATEWAY;
        }
        Err(_) => return StatusCode::GATEWAY_TIMEOUT,
    };

    // Many servers log an error if a client leaves in the middle of a response.
    let (head, body) = response.into_parts();
    tokio::spawn(timeout(TEST_TIMEOUT, Limited::new(body, TEST_BODY_BYTES_MAX).collect()));
    head.status
}

async fn send(
    backend: &Backend,
    host: &str,
    path: &str,
    options: Options,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let stream = backend.connect().await?;
    let request = Request::builder()
        .header(USER_AGENT, "mezzo-release-check")
        .header(ACCEPT, "*/*")
        .header(&forwarded::FOR, stream.local_addr()?.ip().to_string())
        .header(&forwarded::HOST, host)
        .header(&forwarded::PROTO, if options.requires_tls { "https" } else { "http" });

    if options.is_grpc {
        let request = request.uri(format!("http://{host}{path}")).body(Empty::<Bytes>::new())?;
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        return Ok(sender.send_request(request).await?);
    }

    let request = request.uri(path).header(HOST, host).body(Empty::<Bytes>::new())?;
    Ok(start_http1(stream).await?.send_request(request).await?)
}
