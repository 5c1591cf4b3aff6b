//! A socket with read and write timeouts.
//!
//! hyper's header timeout is not used, for two reasons. First, it keeps running between requests.
//! Second, it starts only once the protocol is known, so a peer that sends nothing would never time
//! out.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::connections::connection_permit::ConnectionPermit;
use crate::connections::metered_socket::MeteredSocket;
use crate::http2::control_frames::ControlFrames;
use crate::http2::request_frames::RequestFrames;
use crate::http2::stream_pacer::StreamPacer;
use crate::http2::unread_data::UnreadData;
use crate::limits::Limits;
use crate::memory::unread_responses::{ConnectionMemory, MemoryGauge};

/// Start of the HTTP/2 preface; long enough to detect the protocol.
const HTTP2_PREFIX: &[u8] = b"PRI * H";

/// An incomplete request of up to this many bytes does not count against the memory limit. hyper's
/// buffer has this size even for a typical request.
const FREE_HEAD_BYTES: usize = 16 * 1024;

/// Maximum number of received bytes that an idle HTTP/2 connection can keep in memory. Each of the
/// hundred entries of its HPACK table can refer to a different read buffer of the `h2` crate.
const HPACK_BYTES_MAX: usize = 4 << 20;

/// Response to an HTTP/1.1 request that times out.
const TIMEOUT_RESPONSE: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nConnection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\nContent-Length: 36\r\n\r\n\
    the request took too long to arrive\n";

/// A plaintext or TLS stream.
pub(crate) type ClientStream = Either<MeteredSocket, Box<TlsStream<MeteredSocket>>>;

#[derive(Debug)]
pub(crate) struct Connection {
    stream: ClientStream,
    limits: Limits,
    permit: Arc<ConnectionPermit>,
    read_state: ReadState,
    control_frames: ControlFrames,
    request_frames: RequestFrames,
    pacer: StreamPacer,
    read_deadline: Deadline,
    write_deadline: Deadline,
    /// Memory held by an incomplete request.
    incomplete_gauge: MemoryGauge,
    /// Received bytes that the HPACK table may keep in memory, and the gauge that counts them.
    hpack_bytes: usize,
    hpack_gauge: MemoryGauge,
}

#[derive(Debug)]
struct ReadState {
    /// Bytes received since the connection opened or last became idle. On HTTP/1.1, these are the
    /// start of the next request's headers.
    head_bytes: usize,
    /// The first bytes of the connection, used to detect the protocol.
    prefix: [u8; HTTP2_PREFIX.len()],
    prefix_length: usize,
    /// The connection's request count when the idle timeout was last started. If the count has
    /// grown and no request is in progress, the connection has become idle again, and the idle
    /// timeout restarts.
    requests: u64,
}

/// A timer that is allocated on first use.
#[derive(Debug, Default)]
struct Deadline {
    sleep: Option<Pin<Box<Sleep>>>,
    is_running: bool,
}

impl Deadline {
    fn start(&mut self, deadline: Instant) {
        match &mut self.sleep {
            Some(sleep) => sleep.as_mut().reset(deadline),
            None => self.sleep = Some(Box::pin(sleep_until(deadline))),
        }
        self.is_running = true;
    }

    fn stop(&mut self) {
        self.is_running = false;
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.sleep {
            Some(sleep) if self.is_running => sleep.as_mut().poll(context),
            _ => Poll::Pending,
        }
    }
}

impl Connection {
    pub(crate) fn new(
        stream: ClientStream,
        limits: Limits,
        permit: Arc<ConnectionPermit>,
        memory: Arc<ConnectionMemory>,
        unread_data: Arc<UnreadData>,
    ) -> Connection {
        let read_state = ReadState {
            head_bytes: 0,
            prefix: [0; HTTP2_PREFIX.len()],
            prefix_length: 0,
            requests: 0,
        };
        let mut read_deadline = Deadline::default();
        let now = Instant::now();
        read_deadline.start(now + limits.head);

        Connection {
            stream,
            limits,
            permit,
            read_state,
            control_frames: ControlFrames::new(now),
            request_frames: RequestFrames::new(unread_data),
            pacer: StreamPacer::default(),
            read_deadline,
            write_deadline: Deadline::default(),
            incomplete_gauge: MemoryGauge::new(Arc::clone(&memory), FREE_HEAD_BYTES),
            hpack_bytes: 0,
            hpack_gauge: MemoryGauge::new(memory, FREE_HEAD_BYTES),
        }
    }

    /// Counts the buffer of an incomplete request against the connection's memory. hyper holds the
    /// bytes received so far plus `spare_bytes` of free space. Without this count, peers could
    /// exhaust memory with large requests that they never finish.
    fn count_incomplete(&self, spare_bytes: usize) {
        let is_head = !self.permit.is_busy() && !self.is_http2();
        self.incomplete_gauge
            .set(spare_bytes + if is_head { self.read_state.head_bytes } else { 0 });
    }

    /// Counts what the HPACK table of an unauthenticated peer may keep in memory. The estimate is
    /// far too high for ordinary clients, so authenticated peers are exempt.
    fn count_hpack(&mut self, received: usize) {
        self.hpack_bytes = (self.hpack_bytes + received).min(HPACK_BYTES_MAX);
        self.hpack_gauge.set(if self.permit.is_unauthenticated() { self.hpack_bytes } else { 0 });
    }

    fn is_http2(&self) -> bool {
        self.read_state.prefix_length == HTTP2_PREFIX.len() && self.may_be_http2()
    }

    fn may_be_http2(&self) -> bool {
        HTTP2_PREFIX.starts_with(&self.read_state.prefix[..self.read_state.prefix_length])
    }

    /// Updates the read timeout: stops it while a request is in progress, and starts the idle
    /// timeout once all requests are answered.
    fn update_read_deadline(&mut self) {
        let requests = self.permit.requests();
        if self.permit.is_busy() {
            self.read_deadline.stop();
        } else if self.read_state.requests != requests {
            self.read_state.requests = requests;
            self.read_state.head_bytes = 0;
            self.read_deadline.start(Instant::now() + self.limits.idle);
        }
    }

    fn time_out(&mut self, context: &mut Context<'_>, message: &'static str) -> io::Error {
        self.permit.limiter().count_timed_out();
        if self.read_state.head_bytes > 0 && !self.is_http2() && !self.permit.is_busy() {
            // Best effort. No response is in progress, so this write cannot corrupt a response.
            let _ = Pin::new(&mut self.stream).poll_write(context, TIMEOUT_RESPONSE);
        }
        io::Error::new(io::ErrorKind::TimedOut, message)
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.update_read_deadline();
        while this.read_deadline.poll(context).is_ready() {
            if this.read_state.head_bytes > 0 || !this.permit.is_kept_open() {
                return Poll::Ready(Err(
                    this.time_out(context, "the peer did not send a request in time")
                ));
            }
            this.read_deadline.start(Instant::now() + this.limits.idle);
        }

        ready!(this.permit.poll_may_read(context));
        let before = buffer.filled().len();
        let result = if ready!(this.pacer.poll_held(context, buffer)) {
            Poll::Ready(Ok(()))
        } else {
            Pin::new(&mut this.stream).poll_read(context, buffer)
        };

        let received = buffer.filled().get(before..).unwrap_or_default();
        if received.is_empty() {
            if result.is_pending() {
                this.pacer.pause();
                this.count_incomplete(buffer.remaining());
            } else {
                // hyper cancels the handler as soon as it learns that the peer has disconnected.
                ready!(this.permit.poll_one_way_handled(context));
            }
            return result;
        }

        let read_state = &mut this.read_state;
        let prefix_bytes = received.len().min(HTTP2_PREFIX.len() - read_state.prefix_length);
        read_state.prefix[read_state.prefix_length..][..prefix_bytes]
            .copy_from_slice(&received[..prefix_bytes]);
        read_state.prefix_length += prefix_bytes;
        if this.may_be_http2() {
            this.pacer.limit(buffer, before);
        }

        let received = &buffer.filled()[before..];
        let read_state = &mut this.read_state;
        let is_first_read = read_state.head_bytes == 0;
        read_state.head_bytes = read_state.head_bytes.saturating_add(received.len());

        if this.may_be_http2() && this.control_frames.received(Instant::now(), received) {
            this.permit.limiter().count_timed_out();
            return Poll::Ready(Err(io::Error::other(
                "the peer sent too many HTTP/2 control frames, such as pings",
            )));
        }
        if this.may_be_http2() {
            this.request_frames.received(received)?;
            this.count_hpack(received.len());
        }

        // Start the header timeout when the next HTTP/1.1 request begins to arrive. On HTTP/2, new
        // bytes need not belong to a request: they may acknowledge a ping, for example.
        let starts_request = is_first_read && this.permit.requests() > 0 && !this.is_http2();
        if starts_request && !this.permit.is_busy() {
            this.read_deadline.start(Instant::now() + this.limits.head);
        }
        result
    }
}

impl Connection {
    /// Discards the `length` bytes of a response to a one-way request if the peer has disconnected.
    /// After a write error, hyper would drop the requests that it has not handled yet.
    fn ignore_disconnect(&self, result: io::Result<usize>, length: usize) -> io::Result<usize> {
        result.or_else(|error| if self.permit.is_one_way() { Ok(length) } else { Err(error) })
    }

    fn count_sent(&mut self, result: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = result {
            self.control_frames.record_sent(*bytes);
        }
    }

    /// Applies the write timeout to the result of a write.
    fn apply_write_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.write_deadline.stop();
            return result;
        }

        if !self.write_deadline.is_running {
            self.write_deadline.start(Instant::now() + self.limits.peer);
        }
        if self.write_deadline.poll(context).is_ready() {
            self.permit.limiter().count_timed_out();
            let error = io::Error::new(
                io::ErrorKind::TimedOut,
                "write timed out: the peer stopped reading from the connection",
            );
            return Poll::Ready(Err(error));
        }
        Poll::Pending
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        let result = result.map(|result| self.ignore_disconnect(result, bytes.len()));
        self.count_sent(&result);
        self.apply_write_timeout(context, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        let length = parts.iter().map(|part| part.len()).sum();
        let result = result.map(|result| self.ignore_disconnect(result, length));
        self.count_sent(&result);
        self.apply_write_timeout(context, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::connections::connection_limiter::ConnectionLimiter;
    use crate::memory::unread_responses::UnreadResponses;

    #[tokio::test]
    async fn write_times_out_if_peer_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();

        let limiter = ConnectionLimiter::new(8, false);
        let limits = Limits { peer: Duration::from_millis(100), ..Limits::new(8) };
        let memory = UnreadResponses::new(limits.unread).connection();
        let permit = limiter.admit().unwrap();
        let stream = MeteredSocket::new(stream, Arc::clone(&permit), Arc::clone(&memory));
        let unread_data = UnreadData::new(Arc::clone(&memory));
        let mut connection =
            Connection::new(Either::Left(stream), limits, permit, memory, unread_data);

        // This test does not set `TCP_USER_TIMEOUT`, so the error must come from the write timeout
        // of `Connection` and not from the kernel.
        let error = loop {
            match connection.write(&[7; 64 * 1024]).await {
                Ok(_) => {}
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(
            error.to_string(),
            "write timed out: the peer stopped reading from the connection"
        );
        assert_eq!(limiter.timed_out(), 1);
        drop(peer);
    }
}
