//! Accepts client connections, and hands them to the workers.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::Poll;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::DropGuard;

use crate::admission::Slot;
use crate::limits::ACCEPT_PAUSE;
use crate::router::Shared;
use crate::worker::Accepted;

/// The protocol of a listener's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1, or HTTP/2 with prior knowledge.
    Http,
    /// HTTP/1 or HTTP/2 over TLS, or any protocol over TLS for a
    /// [`RouteKey::Tls`](crate::RouteKey::Tls).
    Https,
    /// Any protocol; the router copies the bytes.
    Tcp {
        /// The port in [`RouteKey::Tcp`](crate::RouteKey::Tcp).
        port: u16,
    },
}

/// A listener in service. Dropping it stops accepting; the open connections continue.
#[derive(Debug)]
#[must_use = "the listener closes when this value is dropped"]
pub struct Listening {
    stop: DropGuard,
    task: JoinHandle<()>,
}

impl Listening {
    /// Stops accepting, and waits until the router has closed its descriptor.
    pub async fn close(self) {
        drop(self.stop);
        // A cancelled task has closed the descriptor too.
        let _ = self.task.await;
    }
}

pub(crate) fn start(
    shared: &Arc<Shared>,
    listener: std::net::TcpListener,
    protocol: Protocol,
) -> io::Result<Listening> {
    let _runtime = shared.runtime.enter();
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;

    let stop = shared.draining.child_token();
    let guard = stop.clone().drop_guard();
    let accepting = accept_all(Arc::clone(shared), listener, protocol);
    let task = shared.tasks.spawn(async move {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = accepting => {}
        }
    });
    Ok(Listening { stop: guard, task })
}

async fn accept_all(shared: Arc<Shared>, listener: TcpListener, protocol: Protocol) {
    loop {
        match accept(&shared, &listener, protocol).await {
            Err(error) if error.kind() != ErrorKind::ConnectionAborted => {
                tracing::warn!(%error, "the router could not accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            _ => {}
        }
    }
}

/// Accepts at most one connection. Cancel-safe: a client stays in the listen backlog until the
/// router can serve it.
async fn accept(
    shared: &Arc<Shared>,
    listener: &TcpListener,
    protocol: Protocol,
) -> io::Result<()> {
    shared.admission.wait_for_room(&shared.overloads).await;
    let Poll::Ready(accepted) = futures::poll!(poll_fn(|context| listener.poll_accept(context)))
    else {
        // Another listener may have taken the room by the time that a client arrives.
        futures::pending!();
        return Ok(());
    };

    let (stream, address) = accepted?;
    let stream = stream.into_std()?;
    match Slot::take(shared, address.ip().to_canonical()) {
        Some(slot) => shared.workers[slot.worker].send(Accepted { stream, protocol, slot }),
        None => {
            tracing::debug!(%address, "refused a client that has too many connections");
        }
    }
    Ok(())
}
