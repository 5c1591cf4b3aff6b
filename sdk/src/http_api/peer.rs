//! One HTTP/1.1 connection to a server.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use mezzo_access::dial;
use mezzo_discovery::Address;
use tokio::time::timeout;

use crate::endpoint::{CONNECT_TIMEOUT, MAX_MESSAGE_BYTES, Target};
use crate::error::ConnectError;
use crate::http_api::Encoding;

/// Maximum size of an error body. A longer body is replaced by the status code's reason phrase.
const MAX_ERROR_BODY_BYTES: usize = 64 << 10;

/// Sends requests on one connection, one after the other.
pub(crate) type Sender = hyper::client::conn::http1::SendRequest<Full<Bytes>>;

/// The error of [`http_body_util::Limited`]: the connection broke, or the body is too long.
type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A server and the encoding to use with it.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) target: Target,
    pub(crate) encoding: Encoding,
}

impl Peer {
    /// Opens a connection. It lives until the sender and every body received over it are dropped.
    pub(crate) async fn dial(&self) -> Result<Sender, ConnectError> {
        let unreachable = |source| self.target.not_connected(source);
        let connecting = timeout(CONNECT_TIMEOUT, dial(&self.target.address)).await;
        let stream = match connecting {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(unreachable(error.into())),
            Err(elapsed) => return Err(unreachable(elapsed.into())),
        };

        let Target { server, address, identity } = &self.target;
        match timeout(CONNECT_TIMEOUT, identity.http1(*server, address, stream)).await {
            Ok(sender) => sender.map_err(|error| unreachable(error.into())),
            Err(elapsed) => Err(unreachable(elapsed.into())),
        }
    }

    /// Builds a GET request.
    pub(crate) fn get_request(&self, uri: http::Uri) -> Request<Full<Bytes>> {
        let mut request = self.request("/", Bytes::new());
        *request.method_mut() = Method::GET;
        *request.uri_mut() = uri;
        request
    }

    /// Builds a POST request with an encoded message as its body.
    pub(crate) fn request(&self, path: &'static str, message: Bytes) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(message));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = http::Uri::from_static(path);

        let mime = HeaderValue::from_static(self.encoding.mime());
        let headers = request.headers_mut();
        if let Ok(host) = HeaderValue::from_str(&self.target.address) {
            headers.insert(header::HOST, host);
        }
        headers.insert(header::CONTENT_TYPE, mime.clone());
        headers.insert(header::ACCEPT, mime);
        if let Some(authorization) = self.target.identity.auth_header().header() {
            headers.insert(header::AUTHORIZATION, authorization);
        }

        request
    }
}

/// The response to a POST request. Its body has not been read yet.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) code: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Incoming,
}

impl From<http::Response<Incoming>> for Reply {
    fn from(response: http::Response<Incoming>) -> Self {
        let (parts, body) = response.into_parts();
        Reply { code: parts.status, headers: parts.headers, body }
    }
}

impl Reply {
    /// Returns the target if the response is a redirect.
    pub(crate) fn redirect_target(&self) -> Option<Address> {
        if !self.code.is_redirection() {
            return None;
        }
        Address::from_location(self.headers.get(header::LOCATION)?.to_str().ok()?)
    }

    /// Reads the whole body.
    pub(crate) async fn bytes(self) -> Result<Bytes, BodyError> {
        collect(self.body, MAX_MESSAGE_BYTES).await
    }

    /// Reads the body as an error message.
    pub(crate) async fn error_message(self) -> String {
        let code = self.code;
        let body = collect(self.body, MAX_ERROR_BODY_BYTES).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&body).trim().to_owned();
        if text.is_empty() {
            return code.canonical_reason().unwrap_or("no reason given").to_owned();
        }
        text
    }
}

async fn collect(body: Incoming, limit: usize) -> Result<Bytes, BodyError> {
    let collected = http_body_util::Limited::new(body, limit).collect().await;
    collected.map(http_body_util::Collected::to_bytes)
}
