//! Copies the bytes of WebSockets, and of TCP and TLS routes. Each direction ends separately.

use std::collections::HashSet;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::balancer::Lease;
use crate::capacity::Permit;
use crate::client::Client;
use crate::dial::dial;
use crate::error::ProxyError;
use crate::hold::hold;
use crate::limits::FOREVER;
use crate::record::Record;
use crate::socket::Socket;
use crate::table::Entry;
use crate::{Limits, RouteKey};

/// The backend's end of a tunnel.
pub(crate) struct Tunnel {
    pub(crate) backend: Socket,
    pub(crate) idle_limit: Duration,
    pub(crate) record: Record,
    pub(crate) lease: Lease,
    pub(crate) permit: Permit,
}

/// Serves a connection of a TCP or TLS route.
pub(crate) async fn serve(client: &Rc<Client>, socket: Socket, key: &RouteKey) -> io::Result<()> {
    let mut record = Record::new(client, None, Instant::now());
    let connecting = async {
        let route = client.shared().table.get(key).ok_or(ProxyError::NoRoute)?;
        let route = record.set_route(route);
        let permit = Permit::take(client, route)?;
        let idle_limit = route.options.read().timeout.unwrap_or(FOREVER);
        Ok::<_, ProxyError>((connect(client, route, &permit).await?, idle_limit, permit))
    };

    match connecting.await {
        Ok(((lease, backend), idle_limit, permit)) => {
            record.set_backend(&lease);
            let tunnel = Tunnel { backend, idle_limit, record, lease, permit };
            tunnel.run(socket, &client.config().limits).await
        }
        Err(error) => {
            record.error = Some(error);
            socket.abort();
            Err(io::Error::other(error))
        }
    }
}

/// Connects to a backend, and waits for a backend if the route holds its clients.
async fn connect(
    client: &Client,
    route: &Entry,
    permit: &Permit,
) -> Result<(Lease, Socket), ProxyError> {
    let arrived_at = Instant::now();
    let first = route.balancer.lease(&HashSet::new(), arrived_at);
    let dialing = async { dial(&route.balancer, first?, HashSet::new()).await };
    let error = match dialing.await {
        Ok(connection) => return Ok(connection),
        Err(error) => error,
    };

    let mut alarm = Alarm::default();
    let evicted = poll_fn(|context| permit.poll_evicted(context, &mut alarm, None));
    tokio::select! {
        biased;
        result = Box::pin(hold(client.shared(), route, arrived_at, error)) => result,
        () = evicted => Err(ProxyError::Overloaded),
    }
}

impl Tunnel {
    /// Copies bytes until both sides have closed. Passes a reset on as a reset.
    pub(crate) async fn run(self, mut client: Socket, limits: &Limits) -> io::Result<()> {
        let Tunnel { mut backend, idle_limit, lease: _lease, mut record, permit } = self;
        let sockets = [client.clone(), backend.clone()];
        for socket in &sockets {
            socket.enable_keepalive()?;
            socket.defer_write_errors();
            socket.set_batch(None);
        }

        let copying = async {
            client.flush().await?;
            copy_bidirectional(&mut client, &mut backend).await
        };

        let result = tokio::select! {
            biased;
            result = copying => result,
            () = aborted(&sockets, &permit, idle_limit, limits) => Err(ErrorKind::TimedOut.into()),
        };

        match &result {
            Ok((_, downloaded)) => record.bytes = *downloaded,
            // One side has closed in order while the other side was still sending.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                tokio::join!(client.linger(), backend.linger());
            }
            Err(_) => {
                client.abort();
                backend.abort();
            }
        }
        result.map(drop)
    }
}

/// Completes when a tunnel has been silent for too long, or was evicted.
fn aborted(
    [client, backend]: &[Socket; 2],
    permit: &Permit,
    idle_limit: Duration,
    limits: &Limits,
) -> impl Future<Output = ()> {
    let mut alarm = Alarm::default();
    poll_fn(move |context| {
        let active_at = client.written_at().max(backend.written_at());
        let is_half_closed = client.has_input_ended() || backend.has_input_ended();

        // Silence alone is no stall: WebSockets and database sessions are silent most of the time.
        let is_stalled = is_half_closed || !client.has_input_begun() || !client.is_flushed();
        if permit.poll_evicted(context, &mut alarm, is_stalled.then_some(active_at)).is_ready() {
            return Poll::Ready(());
        }

        // After one side has closed, the other side could otherwise hold the tunnel for ever.
        let limit = if is_half_closed { idle_limit.min(limits.idle) } else { idle_limit };
        alarm.poll(context, active_at + limit)
    })
}
