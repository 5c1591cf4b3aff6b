//! The client's end of an HTTP/1.1 connection.

use std::error::Error;
use std::io;

use hyper::body::Body;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Bytes of a response that a connection reads ahead. A proxy holds that much for each slow caller.
const BUFFER_BYTES: usize = 128 << 10;

type BoxError = Box<dyn Error + Send + Sync>;

/// A body that the task of a connection can send.
pub trait RequestBody: Body<Data: Send, Error: Into<BoxError>> + Send + 'static {}

impl<B: Body<Data: Send, Error: Into<BoxError>> + Send + 'static> RequestBody for B {}

/// Starts HTTP/1.1 on `stream`. The connection lasts until the sender and all responses are
/// dropped.
///
/// # Errors
/// hyper cannot set up the connection.
pub async fn start_http1<B: RequestBody>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<SendRequest<B>> {
    start_http1_with(Builder::new().max_buf_size(BUFFER_BYTES), stream).await
}

/// Like [`start_http1`], but with the caller's options.
///
/// # Errors
/// See [`start_http1`].
pub async fn start_http1_with<B: RequestBody>(
    options: &Builder,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> io::Result<SendRequest<B>> {
    let (sender, connection) =
        options.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // Pending requests and bodies report the connection's errors.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}
