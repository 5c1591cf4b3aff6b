//! Connections to a plugin.
//!
//! The agent hides the socket's directory from tasks, and therefore refuses a socket directly in
//! `/run`. Running tasks can see a directory that the plugin has recreated, so the socket's
//! permissions must also keep their users out.

use std::io;
use std::path::Path;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use mezzo_types::{Backoff, Pauses};
use nix::unistd::geteuid;
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};

use crate::health::shortened;

/// Connect timeout. It is short because plugins are local.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keepalive interval and timeout. A hung plugin is detected within twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Initial and maximum delay of [`RetryTimer`]. The maximum is well below the default timeout of a
/// call, so that a waiting launch finds a plugin that has restarted.
const PAUSES: Pauses =
    Pauses { first: Duration::from_millis(10), longest: Duration::from_millis(500) };

/// The `:scheme` and `:authority` of all requests.
pub(crate) static ORIGIN: LazyLock<http::Uri> =
    LazyLock::new(|| http::Uri::from_static("http://plugin"));

/// Returns a channel that connects on first use and reconnects when needed.
pub(crate) fn channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let dial = tower::service_fn(move |_: http::Uri| {
        let socket = socket.clone();
        async move { connect(&socket).await.map(TokioIo::new) }
    });
    Endpoint::from(ORIGIN.clone())
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(dial)
}

async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket).await?;
    let peer_uid = stream.peer_cred()?.uid();
    let own_uid = geteuid().as_raw();
    if peer_uid != 0 && peer_uid != own_uid {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("the plugin runs as user {peer_uid}, but must run as root or user {own_uid}"),
        ));
    }
    Ok(stream)
}

/// A single HTTP/2 connection, which closes when its last clone and its last call are dropped.
///
/// A [`Channel`] would hide a plugin's restart by reconnecting. This connection also sends no
/// pings, because gRPC servers in Python, Go and Java disconnect a client that pings an idle
/// stream.
#[derive(Clone, Debug)]
pub(crate) struct Connection(SendRequest<Body>);

impl Connection {
    /// Connects without waiting for the plugin to respond. The returned task ends when the
    /// connection closes.
    pub(crate) async fn open(socket: &Path) -> io::Result<(Self, JoinHandle<()>)> {
        let stream = TokioIo::new(connect(socket).await?);
        let (sender, driver) =
            http2::handshake(TokioExecutor::new(), stream).await.map_err(io::Error::other)?;
        // The calls in progress report an error of the connection.
        Ok((Connection(sender), tokio::spawn(async { drop(driver.await) })))
    }
}

impl tower::Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// Delays between attempts to reach a plugin. The delay doubles, unless the last attempt lasted for
/// a while.
pub(crate) struct RetryTimer {
    backoff: Backoff,
    attempt_started: Instant,
}

impl RetryTimer {
    pub(crate) fn new() -> Self {
        RetryTimer { backoff: Backoff::without_jitter(PAUSES), attempt_started: Instant::now() }
    }

    pub(crate) async fn wait(&mut self) {
        if self.attempt_started.elapsed() > PAUSES.longest {
            self.backoff.reset();
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
        self.attempt_started = Instant::now();
    }
}

/// Returns the start of an error's message, or its code if it has no message.
pub(crate) fn status_text(status: &Status) -> String {
    match status.message() {
        "" => format!("{:?}", status.code()),
        message => shortened(message),
    }
}
