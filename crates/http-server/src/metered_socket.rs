//! Counts the bytes that peers send before they authenticate.
//!
//! A peer can make the server buffer a partial TLS handshake, bodies just too small to count against the memory budget,
//! or data for queued requests. Thousands of connections with half a megabyte each would exhaust memory. Every byte
//! from an unauthenticated peer therefore counts against its connection's memory, until all the peer's requests are
//! answered.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::admitted::Admitted;
use crate::unread::{ConnectionMemory, Counted};

/// Received bytes count against the connection's memory in multiples of this size, rounded down. A TLS handshake and a
/// few small requests therefore count as zero.
const STEP: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct MeteredSocket {
    stream: TcpStream,
    admitted: Arc<Admitted>,
    memory: Arc<ConnectionMemory>,
    /// Bytes received since the connection was last idle.
    received: usize,
    /// The connection's request count when `received` was last reset. If the count has grown and no request is in
    /// progress, the connection has become idle again, and `received` is reset.
    requests: u64,
    counted: Option<Counted>,
}

impl MeteredSocket {
    pub(crate) fn new(
        stream: TcpStream,
        admitted: Arc<Admitted>,
        memory: Arc<ConnectionMemory>,
    ) -> Self {
        Self { stream, admitted, memory, received: 0, requests: 0, counted: None }
    }

    fn count(&mut self, new: usize) {
        if !self.admitted.is_unauthenticated() {
            self.counted = None;
            return;
        }
        let requests = self.admitted.requests();
        if requests != self.requests && !self.admitted.is_busy() {
            (self.requests, self.received) = (requests, 0);
        }
        self.received = self.received.saturating_add(new);
        let bytes = self.received - self.received % STEP;
        if bytes != self.counted.as_ref().map_or(0, Counted::bytes) {
            self.counted = (bytes > 0).then(|| self.memory.count(bytes));
        }
    }
}

impl AsyncRead for MeteredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let new = buffer.filled().len() - before;
        if new > 0 {
            self.count(new);
        }
        read
    }
}

impl AsyncWrite for MeteredSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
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
