//! One client connection, from its handshake to the choice of its protocol.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use http::HeaderValue;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::StartHandshake;

use crate::admission::Slot;
use crate::alarm::Alarm;
use crate::eviction::Candidate;
use crate::hello::Hello;
use crate::limits::{CONNECTION_TURN, DRAIN_SILENCE, PAGES_MAX};
use crate::router::Shared;
use crate::socket::Socket;
use crate::transfer::Transfer;
use crate::worker::{Accepted, Worker};
use crate::{Config, Protocol, RouteKey, http1, http2, tunnel};

/// The first line that an HTTP/2 client sends, with or without TLS.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";

/// The state that the requests of a connection share.
pub(crate) struct Client {
    pub(crate) worker: Rc<Worker>,
    pub(crate) slot: Slot,
    pub(crate) is_tls: bool,
    /// The address as a header.
    pub(crate) forwarded_for: HeaderValue,
    /// Timers that each request borrows while it waits for its response.
    pub(crate) alarms: Cell<[Alarm; 2]>,
    latest: RefCell<Weak<Transfer>>,
    transfers: Cell<usize>,
    idle_since: Cell<Instant>,
    opened_at: Instant,
    /// Number of requests and tunnels that count towards a share. Only those protect the connection
    /// from eviction.
    permits: Cell<usize>,
    /// The end of the last permit or of the handshake.
    unused_since: Cell<Instant>,
    candidate: Candidate,
    /// The connection's task, while it waits.
    task: Cell<Option<Waker>>,
}

pub(crate) async fn serve(worker: Rc<Worker>, accepted: Accepted) {
    let address = accepted.slot.address;
    if let Err(error) = run(worker, accepted).await {
        tracing::debug!(%address, %error, "a client connection ended with an error");
    }
}

/// Serves a connection. The phases are boxed, so that an idle connection does not reserve the
/// memory of the largest.
async fn run(worker: Rc<Worker>, Accepted { stream, protocol, slot }: Accepted) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = TcpStream::from_std(stream)?;
    let now = Instant::now();
    let client = Rc::new(Client {
        worker,
        is_tls: protocol == Protocol::Https,
        forwarded_for: HeaderValue::try_from(slot.address.to_string()).map_err(io::Error::other)?,
        slot,
        alarms: Cell::default(),
        latest: RefCell::default(),
        transfers: Cell::new(0),
        idle_since: Cell::new(now),
        opened_at: now,
        permits: Cell::new(0),
        unused_since: Cell::new(now),
        candidate: Candidate::default(),
        task: Cell::new(None),
    });

    let (socket, tunneled) = match protocol {
        Protocol::Http => (Socket::plain(stream), None),
        Protocol::Tcp { port } => (Socket::plain(stream), Some(RouteKey::Tcp { port })),
        Protocol::Https => {
            client.unless_evicted(Box::pin(handshake(client.shared(), stream)).as_mut()).await??
        }
    };
    client.unused_since.set(Instant::now());

    let serving = pin!(serve_protocol(&client, &socket, tunneled.as_ref()));
    client.unless_evicted(serving).await.unwrap_or_else(|evicted| {
        // The client must not take the beginning of a response for the whole.
        if !socket.is_flushed() {
            socket.abort();
        }
        Err(evicted)
    })
}

/// Copies the bytes to the route `tunneled`, or else serves HTTP.
async fn serve_protocol(
    client: &Rc<Client>,
    socket: &Socket,
    tunneled: Option<&RouteKey>,
) -> io::Result<()> {
    if let Some(key) = tunneled {
        return Box::pin(tunnel::serve(client, socket.clone(), key)).await;
    }

    // HTTP/2 may only start a connection. Later, its preface could be a request that was smuggled
    // through a balancer.
    let mut is_new = true;
    while client.wait_for_input(socket).await? {
        if is_new && socket.unread().starts_with(HTTP2_PREFACE) {
            return Box::pin(http2::serve(client, socket)).await;
        }
        is_new &= HTTP2_PREFACE.starts_with(&socket.unread());
        if is_new {
            continue;
        }

        // An invalid preface is a connection error (RFC 9113, section 3.4).
        if socket.has_negotiated_http2() {
            break;
        }
        if Box::pin(http1::serve(client, socket)).await?.is_break() {
            return Ok(());
        }
    }

    socket.clone().shutdown().now_or_never().unwrap_or(Ok(()))
}

/// Returns the socket of a TLS client, and its route if a backend performs the handshake.
async fn handshake(shared: &Shared, stream: TcpStream) -> io::Result<(Socket, Option<RouteKey>)> {
    let accepting = async {
        if shared.table.has_tls_routes() {
            return Box::pin(pass_or_terminate(shared, stream)).await;
        }
        let stream = TlsAcceptor::from(Arc::clone(&shared.tls)).accept(stream).await?;
        Ok((Socket::tls(stream), None))
    };

    let result = timeout(shared.config.limits.handshake, accepting).await;
    if !matches!(result, Ok(Ok(_))) {
        shared.failed_handshakes.fetch_add(1, Relaxed);
    }
    result?
}

async fn pass_or_terminate(
    shared: &Shared,
    mut stream: TcpStream,
) -> io::Result<(Socket, Option<RouteKey>)> {
    let hello = Hello::read(&mut stream).await?;
    if let Some(key) = hello.server_name().map(|host| RouteKey::Tls { host })
        && shared.table.get(&key).is_some()
    {
        let socket = Socket::plain(stream);
        socket.put_back(&hello.bytes);
        return Ok((socket, Some(key)));
    }

    let start = StartHandshake::from_parts(hello.accepted, stream);
    let stream = start.into_stream(Arc::clone(&shared.tls)).await?;
    Ok((Socket::tls(stream), None))
}

impl Client {
    pub(crate) fn shared(&self) -> &Shared {
        &self.slot.shared
    }

    pub(crate) fn config(&self) -> &Config {
        &self.shared().config
    }

    pub(crate) fn address(&self) -> IpAddr {
        self.slot.address
    }

    pub(crate) fn is_trusted(&self) -> bool {
        self.slot.is_trusted
    }

    pub(crate) fn add_transfer(&self, transfer: &Rc<Transfer>) {
        self.transfers.update(|count| count + 1);
        self.latest.replace(Rc::downgrade(transfer));
    }

    pub(crate) fn remove_transfer(&self) {
        self.transfers.update(|count| count - 1);
        if self.transfers.get() == 0 {
            self.idle_since.set(Instant::now());
            self.wake();
        }
    }

    pub(crate) fn add_permit(&self) {
        self.permits.update(|count| count + 1);
        self.candidate.withdraw();
    }

    pub(crate) fn remove_permit(&self) {
        self.permits.update(|count| count - 1);
        if self.permits.get() == 0 {
            self.unused_since.set(Instant::now());
            self.wake();
        }
    }

    /// Returns whether too many of the connection's requests count towards no share.
    pub(crate) fn has_too_many_pages(&self) -> bool {
        self.transfers.get() > self.permits.get() + PAGES_MAX
    }

    /// Returns whether the connection should close after its requests, because other clients wait.
    pub(crate) fn has_had_its_turn(&self) -> bool {
        self.shared().admission.is_full() && self.opened_at.elapsed() >= CONNECTION_TURN
    }

    /// Returns the newest request, if it is still in progress.
    pub(crate) fn latest_transfer(&self) -> Option<Rc<Transfer>> {
        self.latest.borrow().upgrade()
    }

    /// Returns the end of the last request, or `None` while a request is in progress.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        (self.transfers.get() == 0).then(|| self.idle_since.get())
    }

    /// Polls `step` until it is ready, and also whenever another task has ended the last request.
    pub(crate) fn supervise<T>(
        &self,
        mut step: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |context| {
            let task = self.task.take().filter(|task| task.will_wake(context.waker()));
            let result = step(context);
            self.task.set(task.or_else(|| Some(context.waker().clone())));
            result
        })
    }

    /// Makes [`Self::supervise`] poll again, unless it is the caller.
    pub(crate) fn wake(&self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }

    /// Runs a phase of the connection. Fails if a new connection takes the slot.
    fn unless_evicted<T>(
        &self,
        mut phase: Pin<&mut impl Future<Output = T>>,
    ) -> impl Future<Output = io::Result<T>> {
        let mut alarm = Alarm::default();
        poll_fn(move |context| {
            // An evicted connection must not start a request.
            if self.candidate.poll_evicted(context).is_pending()
                && let Poll::Ready(output) = phase.as_mut().poll(context)
            {
                return Poll::Ready(Ok(output));
            }

            let unused_since = (self.permits.get() == 0).then(|| self.unused_since.get());
            let evicted =
                self.candidate.poll(context, &mut alarm, unused_since, || self.slot.offer());
            evicted.map(|()| Err(ErrorKind::ConnectionAborted.into()))
        })
    }

    /// Waits for more bytes of a request. Returns false if the connection is to be closed.
    async fn wait_for_input(&self, socket: &Socket) -> io::Result<bool> {
        let deadline = self.idle_since.get().max(socket.written_at()) + self.config().limits.head;
        let drained = async {
            self.worker.draining.cancelled().await;
            sleep(DRAIN_SILENCE).await;
        };
        tokio::select! {
            biased;
            input = poll_fn(|context| socket.poll_read_ahead(context)),
                if Instant::now() < deadline =>
            {
                input
            }
            () = sleep_until(deadline) => Ok(false),
            () = drained, if socket.unread().is_empty() => Ok(false),
        }
    }
}
