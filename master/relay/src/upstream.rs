//! Connections to other servers, and the filters for what passes through them.

use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt;
use http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use mezzo_access::Identity;
use tokio::time::timeout;

use crate::RelayError;
use crate::error::Cause;

/// Timeout for name resolution and all handshakes together.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of an agent's response that the master reads ahead of the caller.
pub(crate) const BUFFER_BYTES: u32 = 128 << 10;

/// Runs `attempt` with a timeout. While the cluster migrates to TLS, repeats a failed attempt
/// without TLS.
pub(crate) async fn connect<T, F: Future<Output = Result<T, Cause>>>(
    identity: &Identity,
    attempt: impl Fn(Identity) -> F,
) -> Result<T, Cause> {
    let attempts = async {
        match (attempt(identity.clone()).await, identity.plaintext_fallback()) {
            (Err(_), Some(plaintext)) => attempt(plaintext).await,
            (result, _) => result,
        }
    };
    timeout(CONNECT_TIMEOUT, attempts).await?
}

/// Returns a copy of the named headers.
pub(crate) fn only(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| names.contains(&name.as_str()));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns a request with the method, path, query and body of `request`, and only the named
/// headers.
pub(crate) fn stripped(request: Request, names: &[&str]) -> Request {
    let (head, body) = request.into_parts();
    let mut request = Request::new(body);
    *request.method_mut() = head.method;
    *request.uri_mut() = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
    *request.headers_mut() = only(&head.headers, names);
    request
}

/// Makes an untrusted response safe to serve from the master's origin: it cannot run scripts, set
/// cookies, redirect the browser or ask for a password.
pub(crate) fn inert(response: Response) -> Response {
    let (head, body) = response.into_parts();
    let claimed = head.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let harmless = ["application/json", "text/event-stream"];
    let kind = harmless.into_iter().find(|kind| claimed.starts_with(kind.as_bytes()));

    let mut response = Response::new(body);
    *response.status_mut() = match head.status {
        StatusCode::UNAUTHORIZED => StatusCode::FORBIDDEN,
        status if status.is_informational() || status.is_redirection() => StatusCode::BAD_GATEWAY,
        status => status,
    };

    let headers = [
        (CONTENT_TYPE, kind.unwrap_or("application/octet-stream")),
        (CONTENT_DISPOSITION, "attachment"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
    ];
    response
        .headers_mut()
        .extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Returns a body that keeps `guard` for as long as it exists.
pub(crate) fn holding(body: Body, guard: impl Send + 'static) -> Body {
    Body::new(body.map_frame(move |frame| {
        let _held = &guard;
        frame
    }))
}

/// Returns a body that fails when `end` resolves, so that the reader does not take a partial file
/// for a whole file.
pub(crate) fn until(mut body: Body, end: impl Future<Output = ()> + Send + 'static) -> Body {
    if body.is_end_stream() {
        return body;
    }
    let mut end = Box::pin(end.fuse());
    Body::new(StreamBody::new(futures::stream::poll_fn(move |context| {
        match end.poll_unpin(context) {
            Poll::Ready(()) => Poll::Ready(Some(Err(axum::Error::new(RelayError::Interrupted)))),
            Poll::Pending => std::pin::Pin::new(&mut body).poll_frame(context),
        }
    })))
}
