//! A TCP or TLS stream that the router can inspect and close while hyper uses it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::batch::Batch;
use crate::limits::{
    BATCHED_WRITE_BYTES, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_PROBES, LINGER_SILENCE,
    LINGER_TIMEOUT, READ_AHEAD_BYTES,
};

type Transport = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Clones share the stream, which closes with the last clone.
#[derive(Clone)]
pub(crate) struct Socket(Rc<RefCell<State>>);

struct State {
    transport: Transport,
    /// Bytes that were read ahead, and that the next read returns.
    unread: Bytes,
    batch: Option<Batch>,
    /// Bytes of a postponed write that the transport has not taken yet.
    unsent: Vec<u8>,
    /// The writer, while the batch is responsible for `unsent`. It takes over if the transport
    /// blocks or fails.
    postponed: Option<Waker>,
    written_at: Instant,
    is_flushed: bool,
    defers_write_errors: bool,
    write_error: Option<ErrorKind>,
    has_input_begun: bool,
    has_input_ended: bool,
}

impl Socket {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self::new(Either::Left(stream))
    }

    pub(crate) fn tls(stream: TlsStream<TcpStream>) -> Self {
        Self::new(Either::Right(Box::new(stream)))
    }

    fn new(transport: Transport) -> Self {
        Socket(Rc::new(RefCell::new(State {
            transport,
            unread: Bytes::new(),
            batch: None,
            unsent: Vec::new(),
            postponed: None,
            written_at: Instant::now(),
            is_flushed: true,
            defers_write_errors: false,
            write_error: None,
            has_input_begun: false,
            has_input_ended: false,
        })))
    }

    /// Starts or ends the batching of small writes. With a batch, the writer must flush whenever it
    /// is woken, as hyper's HTTP/1 connections do.
    pub(crate) fn set_batch(&self, batch: Option<Batch>) {
        self.send_postponed();
        self.0.borrow_mut().batch = batch;
    }

    pub(crate) fn send_postponed(&self) {
        let mut state = self.0.borrow_mut();
        let Some(writer) = state.postponed.take() else { return };
        if !matches!(state.poll_flush(&mut Context::from_waker(&writer)), Poll::Ready(Ok(()))) {
            writer.wake();
        }
    }

    /// Discards failed writes until all input has been read. A peer that answers early and closes
    /// makes writes fail while its answer is still in the kernel's buffer.
    pub(crate) fn defer_write_errors(&self) {
        self.0.borrow_mut().defers_write_errors = true;
    }

    /// Makes the kernel detect a dead peer on a connection that may be silent for long.
    pub(crate) fn enable_keepalive(&self) -> io::Result<()> {
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_IDLE)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_PROBES);
        self.0.borrow().tcp().set_tcp_keepalive(&keepalive)
    }

    /// Returns the time of the last write, or of the start of the connection.
    pub(crate) fn written_at(&self) -> Instant {
        self.0.borrow().written_at
    }

    /// Returns whether the writer has passed all its bytes to the kernel. Sends a postponed write
    /// first.
    pub(crate) fn is_flushed(&self) -> bool {
        self.send_postponed();
        self.0.borrow().is_flushed
    }

    /// Asks the kernel whether the peer has neither sent nor closed. The runtime learns that only
    /// at its next turn.
    pub(crate) fn is_quiet(&self) -> bool {
        let peeked = self.0.borrow().tcp().peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Returns whether the TLS handshake has chosen HTTP/2.
    pub(crate) fn has_negotiated_http2(&self) -> bool {
        match &self.0.borrow().transport {
            Either::Left(_) => false,
            Either::Right(stream) => stream.get_ref().1.alpn_protocol() == Some(b"h2"),
        }
    }

    pub(crate) fn has_input_begun(&self) -> bool {
        self.0.borrow().has_input_begun
    }

    pub(crate) fn has_input_ended(&self) -> bool {
        self.0.borrow().has_input_ended
    }

    pub(crate) fn unread(&self) -> Bytes {
        self.0.borrow().unread.clone()
    }

    /// Makes the next read return `bytes` first.
    pub(crate) fn put_back(&self, bytes: &[u8]) {
        let unread = &mut self.0.borrow_mut().unread;
        *unread = [bytes, unread].concat().into();
    }

    /// Adds input to the unread bytes, and needs no buffer while it waits. Returns false at the end
    /// of the input.
    pub(crate) fn poll_read_ahead(&self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut state = self.0.borrow_mut();
        let mut space = [MaybeUninit::uninit(); READ_AHEAD_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        ready!(state.poll_receive(context, &mut buffer))?;
        state.unread = [&state.unread, buffer.filled()].concat().into();
        Poll::Ready(Ok(!buffer.filled().is_empty()))
    }

    /// Shuts down TCP. That fails only if the connection has already ended.
    pub(crate) fn shut_down(&self, direction: Shutdown) {
        self.send_postponed();
        let _ = self.0.borrow().tcp().shutdown(direction);
    }

    /// Makes the connection end with a reset, so that the peer does not take its input for
    /// complete.
    pub(crate) fn abort(&self) {
        let _ = self.0.borrow().tcp().set_linger(Some(Duration::ZERO));
    }

    /// Ends the output, and discards input until the peer closes. Closing with unread input would
    /// send a reset, which can destroy the response (RFC 9112, section 9.6).
    pub(crate) async fn linger(&self) {
        self.shut_down(Shutdown::Write);
        let deadline = Instant::now() + LINGER_TIMEOUT;
        while Instant::now() < deadline
            && let Ok(Ok(true)) =
                timeout(LINGER_SILENCE, poll_fn(|context| self.poll_read_ahead(context))).await
        {
            self.0.borrow_mut().unread.clear();
        }
    }
}

impl State {
    fn tcp(&self) -> SockRef<'_> {
        match &self.transport {
            Either::Left(stream) => stream.into(),
            Either::Right(stream) => stream.get_ref().0.into(),
        }
    }

    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let transport = Pin::new(&mut self.transport);
        let result = ready!(match slices {
            [bytes] => transport.poll_write(context, bytes),
            _ => transport.poll_write_vectored(context, slices),
        });
        self.written_at = Instant::now();

        match result {
            Err(error) if self.defers_write_errors && !self.has_input_ended => {
                self.write_error.get_or_insert(error.kind());
                Poll::Ready(Ok(length(slices)))
            }
            result => Poll::Ready(result),
        }
    }

    fn poll_send_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.postponed = None;
        self.is_flushed = false;
        while !self.unsent.is_empty() {
            let unsent = std::mem::take(&mut self.unsent);
            let result = self.poll_send(context, &[IoSlice::new(&unsent)]);
            self.unsent = unsent;
            match ready!(result)? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                sent => self.unsent = self.unsent[sent..].to_vec(),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send_unsent(context))?;
        ready!(Pin::new(&mut self.transport).poll_flush(context))?;
        self.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        match ready!(Pin::new(&mut self.transport).poll_read(context, buffer)) {
            // Many clients omit TLS's closing alert. HTTP and WebSocket detect a truncated message
            // themselves.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {}
            result => result?,
        }

        self.has_input_begun |= buffer.remaining() < space;
        if space > 0 && buffer.remaining() == space {
            self.has_input_ended = true;
            // The kernel reports a reset only once, and then pretends that the input is complete.
            if let Some(kind) = self.write_error.filter(|kind| *kind != ErrorKind::BrokenPipe) {
                return Poll::Ready(Err(kind.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.borrow_mut();
        if state.unread.is_empty() {
            return state.poll_receive(context, buffer);
        }
        let length = state.unread.len().min(buffer.remaining());
        buffer.put_slice(&state.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.borrow_mut();
        let length = length(slices);
        if state.is_flushed
            && length <= BATCHED_WRITE_BYTES
            && let Some(batch) = state.batch.clone()
        {
            state.unsent.reserve(length);
            for slice in slices {
                state.unsent.extend_from_slice(slice);
            }
            state.is_flushed = false;
            state.postponed = Some(context.waker().clone());
            drop(state);
            batch.add(self.clone());
            return Poll::Ready(Ok(length));
        }

        ready!(state.poll_send_unsent(context))?;
        state.poll_send(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.borrow_mut();
        if state.is_flushed || state.postponed.is_some() {
            return Poll::Ready(Ok(()));
        }
        state.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.borrow_mut();
        ready!(state.poll_send_unsent(context))?;
        let result = ready!(Pin::new(&mut state.transport).poll_shutdown(context));
        state.written_at = Instant::now();
        Poll::Ready(if state.defers_write_errors { Ok(()) } else { result })
    }
}

fn length(slices: &[IoSlice<'_>]) -> usize {
    slices.iter().map(|slice| slice.len()).sum()
}
