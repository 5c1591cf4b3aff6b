//! Counts the bytes that peers send before they authenticate.
//!
//! A peer can make the server buffer a partial TLS handshake, bodies just too small to count
//! against the memory budget, or data for queued requests. Thousands of connections with half a
//! megabyte each would exhaust memory. Every byte from an unauthenticated peer therefore counts
//! against its connection's memory, until all the peer's requests are answered.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::connections::connection_permit::ConnectionPermit;
use crate::memory::unread_responses::{ConnectionMemory, MemoryGauge};

/// Received bytes count against the connection's memory in multiples of this size, rounded down. A
/// TLS handshake and a few small requests therefore count as zero.
const STEP: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct MeteredSocket {
    stream: TcpStream,
    permit: Arc<ConnectionPermit>,
    /// Bytes received since the connection was last idle.
    received: usize,
    /// The connection's request count when `received` was last reset. If the count has grown and no
    /// request is in progress, the connection has become idle again, and `received` is reset.
    requests: u64,
    gauge: MemoryGauge,
}

impl MeteredSocket {
    pub(crate) fn new(
        stream: TcpStream,
        permit: Arc<ConnectionPermit>,
        memory: Arc<ConnectionMemory>,
    ) -> Self {
        Self { stream, permit, received: 0, requests: 0, gauge: MemoryGauge::new(memory, 0) }
    }

    fn count(&mut self, new_bytes: usize) {
        if !self.permit.is_unauthenticated() {
            self.gauge.set(0);
            return;
        }

        let requests = self.permit.requests();
        if requests != self.requests && !self.permit.is_busy() {
            self.requests = requests;
            self.received = 0;
        }

        self.received = self.received.saturating_add(new_bytes);
        self.gauge.set(self.received - self.received % STEP);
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
        let new_bytes = buffer.filled().len() - before;
        if new_bytes > 0 {
            self.count(new_bytes);
            if self.gauge.adds_to_overload() {
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::connections::connection_limiter::ConnectionLimiter;
    use crate::memory::unread_responses::UnreadResponses;

    /// Regression test: thousands of unfinished TLS handshakes took memory faster than the server
    /// freed it by closing their connections.
    #[tokio::test]
    async fn stops_reading_from_a_stranger_while_other_connections_are_still_closing() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("known");
        let mut peer = TcpStream::connect(address).await.expect("connects");
        let (stream, _) = listener.accept().await.expect("accepts");

        let unread = UnreadResponses::new(10 * STEP);
        let permit = ConnectionLimiter::new(8, true).admit().expect("room");
        let mut socket = MeteredSocket::new(stream, permit, unread.connection());
        let _closing = unread.connection().count(15 * STEP);

        let mut half = vec![0; STEP / 2];
        peer.write_all(&vec![1; STEP]).await.expect("sends");
        socket.read_exact(&mut half).await.expect("a small request should still be read");
        let error = socket.read_exact(&mut half).await.expect_err("the rest should be refused");
        assert_eq!(error.kind(), io::ErrorKind::OutOfMemory);
    }
}
