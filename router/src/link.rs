//! HTTP/1.1 or HTTP/2 on a socket to a backend.
//!
//! A link carries one request at a time, also with HTTP/2. The long streams of one client thus
//! cannot use up the backend's limit on streams, or its window, at the expense of other clients.

use std::io;
use std::net::Shutdown;
use std::task::{Context, Poll, ready};

use futures::future::Either;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use tokio::task::spawn_local;

use crate::client::Client;
use crate::limits::{BUFFER_BYTES, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::socket::Socket;
use crate::subtask::Subtask;
use crate::upload::Upload;

pub(crate) struct Link {
    pub(crate) socket: Socket,
    sender: Sender,
    /// The I/O of an open HTTP/1.1 link, which runs in the request's task. HTTP/2 has its own
    /// tasks.
    driver: Option<http1::Connection<TokioIo<Socket>, Upload>>,
    subtask: Subtask,
}

enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(http2::SendRequest<Upload>),
}

#[derive(Clone)]
struct LocalExecutor;

impl Link {
    pub(crate) async fn start(
        socket: Socket,
        version: Version,
        client: &Client,
    ) -> io::Result<Box<Link>> {
        let header_bytes = client.config().limits.header_bytes;
        socket.defer_write_errors();
        let stream = TokioIo::new(socket.clone());

        let (sender, driver) = if version == Version::HTTP_2 {
            // gRPC servers disconnect a client that sends frequent pings.
            socket.enable_keepalive()?;
            let handshake = http2::Builder::new(LocalExecutor)
                .max_header_list_size(header_bytes as u32)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_send_buf_size(BUFFER_BYTES)
                .handshake(stream);
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            spawn_local(connection);
            (Sender::Http2(sender), None)
        } else {
            socket.set_batch(Some(client.worker.batch.clone()));
            let handshake = http1::Builder::new()
                .max_header_size(header_bytes)
                .max_buf_size(header_bytes.max(BUFFER_BYTES))
                .preserve_header_case(true)
                .handshake(stream);
            let (sender, connection) = handshake.await.map_err(io::Error::other)?;
            (Sender::Http1(sender), Some(connection))
        };

        Ok(Box::new(Link { socket, sender, driver, subtask: Subtask::new() }))
    }

    pub(crate) fn version(&self) -> Version {
        match self.sender {
            Sender::Http1(_) => Version::HTTP_11,
            Sender::Http2(_) => Version::HTTP_2,
        }
    }

    /// Queues a request. Its response and the response's body make progress only in
    /// [`Self::poll_with`].
    #[expect(clippy::result_large_err, reason = "the error returns the request for a retry")]
    pub(crate) fn send(
        &mut self,
        mut request: Request<Upload>,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Request<Upload>>>> + use<>
    {
        match &mut self.sender {
            Sender::Http1(sender) => {
                Upload::relay_continue(&mut request);
                Either::Left(sender.try_send_request(request))
            }
            Sender::Http2(sender) => Either::Right(sender.try_send_request(request)),
        }
    }

    /// Performs the link's I/O until `poll` is ready.
    pub(crate) fn poll_with<T>(
        &mut self,
        context: &Context<'_>,
        mut poll: impl FnMut(&Self, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        loop {
            if let Poll::Ready(value) = poll(self, &mut self.subtask.context()) {
                return Poll::Ready(value);
            }
            ready!(self.subtask.poll_woken(context));
            self.drive();
        }
    }

    /// Handles the events that have arrived, such as the end of the connection.
    pub(crate) fn drive(&mut self) {
        // The response or its body reports an error of the connection.
        if self.subtask.take_wake()
            && let Some(driver) = &mut self.driver
            && driver.poll_without_shutdown(&mut self.subtask.context()).is_ready()
        {
            self.end_http();
        }
    }

    /// Frees the socket for a tunnel.
    pub(crate) fn end_http(&mut self) {
        if let Some(driver) = self.driver.take() {
            self.socket.put_back(&driver.into_parts().read_buf);
        }
    }

    /// Returns whether the link can take a request.
    pub(crate) fn is_ready(&self) -> bool {
        match &self.sender {
            Sender::Http1(sender) => sender.is_ready() && self.socket.is_flushed(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }

    /// Returns whether an HTTP/1.1 link is in the middle of a request.
    pub(crate) fn is_busy(&self) -> bool {
        self.driver.is_some() && !self.is_ready()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if self.version() == Version::HTTP_2 {
            // An unfinished upload would keep hyper's tasks alive.
            self.socket.shut_down(Shutdown::Both);
        }
    }
}

impl<F: Future + 'static> Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        spawn_local(future);
    }
}
