//! Connections to drivers, which libprocess calls links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mezzo_http_server::set_tcp_options;
use mezzo_limits::Budget;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::net::TcpSocket;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use crate::wire::Outgoing;
use crate::{Error, Upid};

/// Time allowed for opening or closing a link. It covers two lost SYN packets.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The sender, receiver and destination of a link.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) from: Upid,
    pub(crate) to: Upid,
    pub(crate) address: SocketAddr,
}

impl Route {
    pub(crate) fn error(&self, cause: io::Error) -> Error {
        Error::Unreachable { upid: self.to.clone(), address: self.address, cause }
    }
}

/// A connection on which messages are pipelined. Drivers need not respond, which rules out an HTTP
/// client library.
pub(crate) struct Link {
    route: Route,
    responses: OwnedReadHalf,
    requests: BufWriter<OwnedWriteHalf>,
}

impl Link {
    /// Connects `socket`. Drivers send no heartbeats, so the kernel ends a link that is dead for
    /// `peer_timeout`.
    pub(crate) async fn open(
        socket: io::Result<TcpSocket>,
        route: Route,
        peer_timeout: Duration,
    ) -> Result<Link, Error> {
        let connect = async {
            let stream = timeout(HANDSHAKE_TIMEOUT, socket?.connect(route.address)).await??;
            set_tcp_options(&stream, peer_timeout).map(|()| stream.into_split())
        };
        let (responses, requests) = connect.await.map_err(|cause| route.error(cause))?;
        Ok(Link { route, responses, requests: BufWriter::new(requests) })
    }

    /// Writes a message. It may stay buffered until [`Link::wait_for`] or [`Link::close`].
    pub(crate) async fn send(&mut self, message: &Outgoing) -> Result<(), Error> {
        let Route { from, to, address } = &self.route;
        let head = format!(
            "POST /{}/mesos.internal.{} HTTP/1.1\r\nHost: {address}\r\nLibprocess-From: {from}\r\n\
             Connection: Keep-Alive\r\nContent-Length: {}\r\n\r\n",
            to.id,
            message.name,
            message.body.len()
        );

        let write = async {
            self.requests.write_all(head.as_bytes()).await?;
            self.requests.write_all(&message.body).await
        };
        // A driver may stop reading while its responses are unread.
        let result = tokio::select! {
            biased;
            result = write => result,
            result = drain(&mut self.responses) => result,
        };
        result.map_err(|cause| self.route.error(cause))
    }

    /// Waits for `future`, and sends the buffered messages meanwhile. Returns `None` if the link
    /// ends first.
    pub(crate) async fn wait_for<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        // Flushing and draining are cancel-safe.
        let ended = async { tokio::try_join!(self.requests.flush(), drain(&mut self.responses)) };
        tokio::select! {
            biased;
            output = future => Some(output),
            _ = ended => None,
        }
    }

    /// Sends the buffered messages, and lets the driver close the link. Closing with unread
    /// responses would reset the connection, and could lose messages.
    pub(crate) async fn close(mut self) {
        let ended =
            async { tokio::try_join!(self.requests.shutdown(), drain(&mut self.responses)) };
        timeout(HANDSHAKE_TIMEOUT, ended).await.ok();
    }
}

/// Discards responses, and fails when the connection ends.
async fn drain(responses: &mut OwnedReadHalf) -> io::Result<()> {
    tokio::io::copy(responses, &mut tokio::io::sink()).await?;
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Limits the number of links of each holder.
#[derive(Debug)]
pub(crate) struct LinkBudget<K>(Arc<Mutex<Budget<K>>>);

/// The right to keep one link open.
pub(crate) struct LinkPermit<K: Ord + Clone>(Arc<Mutex<Budget<K>>>, K);

impl<K: Ord + Clone> LinkBudget<K> {
    pub(crate) fn new(budget: Budget<K>) -> Self {
        LinkBudget(Arc::new(Mutex::new(budget)))
    }

    pub(crate) fn take(&self, holder: K) -> Result<LinkPermit<K>, Error> {
        let is_taken = self.0.lock().try_take(&holder, 1);
        if !is_taken {
            return Err(Error::TooManyLinks);
        }
        Ok(LinkPermit(Arc::clone(&self.0), holder))
    }

    pub(crate) fn usage(&self, holder: &K) -> usize {
        self.0.lock().usage(holder)
    }
}

impl<K: Ord + Clone> Drop for LinkPermit<K> {
    fn drop(&mut self) {
        self.0.lock().release(&self.1, 1);
    }
}
