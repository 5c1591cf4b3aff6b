//! Serves HTTP/1 on a client's connection for as long as the connection is busy.

use std::cell::Cell;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::client::Client;
use crate::download::Download;
use crate::limits::{BUFFER_BYTES, BUFFER_RELEASE_DELAY, HALF_CLOSE_DELAY};
use crate::proxy;
use crate::socket::Socket;
use crate::transfer::{Transfer, UploadState};

/// The reason why hyper no longer needs to run.
enum End {
    Idle,
    Finished,
}

/// The deadlines of a connection.
struct Watchdog<'a> {
    client: &'a Client,
    socket: &'a Socket,
    started_at: Instant,
    alarm: Alarm,
    /// Detects the short silence after which the buffers are freed, or a half-close is passed on.
    pause: Alarm,
}

/// Serves requests. Returns `Continue` if the connection is idle, which frees hyper's buffers until
/// the next request.
pub(crate) async fn serve(client: &Rc<Client>, socket: &Socket) -> io::Result<ControlFlow<()>> {
    socket.set_batch(Some(client.worker.batch.clone()));
    let websocket = &Cell::new(None);
    let service = service_fn(|request: Request<Incoming>| {
        proxy::respond(Transfer::start(client, request.version()), request).map(|mut response| {
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                websocket.set(response.body_mut().take_tunnel());
            } else {
                announce_close(&mut response);
            }
            Ok::<_, Infallible>(response)
        })
    });

    let header_bytes = client.config().limits.header_bytes;
    let mut connection = Builder::new()
        .header_read_timeout(None)
        .half_close(true)
        .max_header_size(header_bytes)
        .max_buf_size(header_bytes.max(BUFFER_BYTES))
        .preserve_header_case(true)
        .serve_connection(TokioIo::new(socket.clone()), service);

    let mut watchdog = Watchdog {
        client,
        socket,
        started_at: Instant::now(),
        alarm: Alarm::default(),
        pause: Alarm::default(),
    };
    let end = client.supervise(|context| {
        let Poll::Ready(result) = connection.poll_unpin(context) else {
            return watchdog.poll(context);
        };
        if let Err(error) = result {
            tracing::debug!(address = %client.address(), %error, "could not serve a request");
        }
        Poll::Ready(Ok(End::Finished))
    });
    let end = end.await.inspect_err(|_| socket.abort())?;

    // hyper may have read bytes that belong to the next request or to the tunnel.
    socket.put_back(&connection.into_parts().read_buf);
    match (end, websocket.take()) {
        (End::Idle, _) => return Ok(ControlFlow::Continue(())),
        (End::Finished, Some(tunnel)) => {
            Box::pin(tunnel.run(socket.clone(), &client.config().limits)).await?;
        }
        (End::Finished, None) => socket.linger().await,
    }
    Ok(ControlFlow::Break(()))
}

/// Tells the client if it must not send another request on this connection.
fn announce_close(response: &mut Response<Download>) {
    let transfer = response.body().transfer();
    let version = transfer.version;
    let ends_by_close =
        version == Version::HTTP_10 && response.body().size_hint().exact().is_none();
    // Without `100 Continue`, the next bytes could be the body or a new request.
    let is_ambiguous = matches!(transfer.upload.get(), UploadState::Withheld | UploadState::Failed);
    let client = &transfer.client;
    let is_unwanted = client.worker.draining.is_cancelled() || client.has_had_its_turn();
    if ends_by_close || is_ambiguous || is_unwanted {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        // For an HTTP/1.0 client, hyper would otherwise add `keep-alive`.
        *response.version_mut() = version;
    }
}

impl Watchdog<'_> {
    /// Decides whether the connection ends. An error leads to a reset.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<End>> {
        let written_at = self.socket.written_at().max(self.started_at);
        if let Some(idle_since) = self.client.idle_since() {
            ready!(self.pause.poll(context, idle_since.max(written_at) + BUFFER_RELEASE_DELAY));
            if self.socket.is_flushed() {
                return Poll::Ready(Ok(End::Idle));
            }
        }

        let aborted = match self.client.latest_transfer() {
            Some(transfer) if transfer.is_truncated.get() && self.socket.is_flushed() => {
                // HTTP/1.0 has no chunks, so only a reset shows that a body is incomplete.
                return Poll::Ready(match transfer.version {
                    Version::HTTP_10 => Err(ErrorKind::UnexpectedEof.into()),
                    _ => Ok(End::Finished),
                });
            }
            Some(transfer) => {
                let active_at = transfer.active_at().max(written_at);
                if self.pause.poll(context, active_at + HALF_CLOSE_DELAY).is_ready() {
                    self.detect_close(context, &transfer)?;
                }
                transfer.poll_aborted(context, &mut self.alarm)
            }
            None => self.alarm.poll(context, written_at + self.client.config().limits.idle),
        };
        aborted.map(|()| Err(ErrorKind::TimedOut.into()))
    }

    /// Looks for the end of the input, because hyper does not read while it waits for a response.
    fn detect_close(&self, context: &mut Context<'_>, transfer: &Transfer) -> io::Result<()> {
        if !transfer.is_half_closed.get()
            && self.socket.unread().is_empty()
            && let Poll::Ready(has_input) = self.socket.poll_read_ahead(context)?
        {
            transfer.is_half_closed.set(!has_input);
            context.waker().wake_by_ref();
        }
        Ok(())
    }
}
