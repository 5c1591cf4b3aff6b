//! The gRPC channel to a plugin.

use std::io;
use std::path::Path;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use nix::unistd::geteuid;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

/// Connect timeout. It is short because plugins are local.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keepalive interval and timeout. A hung plugin is detected within twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Returns a channel that connects on first use and reconnects when needed.
pub(crate) fn channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let dial = tower::service_fn(move |_: http::Uri| {
        let socket = socket.clone();
        async move { connect(&socket).await.map(TokioIo::new) }
    });
    // tonic requires a URI, but `dial` ignores it and connects to the Unix socket. The URI only fills the `:scheme` and
    // `:authority` headers.
    Endpoint::from_static("http://plugin")
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(dial)
}

async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket).await?;
    let (peer_uid, own_uid) = (stream.peer_cred()?.uid(), geteuid().as_raw());
    if peer_uid != 0 && peer_uid != own_uid {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("the plugin runs as user {peer_uid}, but must run as root or user {own_uid}"),
        ));
    }
    Ok(stream)
}
