//! Finds a backend that accepts a connection. No request is sent meanwhile, so this is safe for
//! every method.

use std::collections::HashSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::uri::Authority;
use tokio::time::{Instant, sleep, timeout};

use crate::balancer::{Balancer, Lease};
use crate::error::ProxyError;
use crate::health::Rank;
use crate::limits::{CONNECT_STAGGER, CONNECT_TIMEOUT, CONNECTS_MAX, DOWN_BACKENDS_MAX};
use crate::probe::contact_of;
use crate::socket::Socket;

/// Returns the first connection that opens. The number of connects doubles while no connect ends,
/// so that many dead backends cost little more time than one.
pub(crate) async fn dial(
    balancer: &Balancer,
    first: Lease,
    mut tried: HashSet<Authority>,
) -> Result<(Lease, Socket), ProxyError> {
    tried.insert(first.backend.address().clone());
    let mut untried = std::iter::from_fn(|| {
        let lease = balancer.lease(&tried, Instant::now()).ok()?;
        if lease.rank == Rank::Down && tried.len() >= DOWN_BACKENDS_MAX {
            return None;
        }
        tried.insert(lease.backend.address().clone());
        Some(connect(lease))
    });

    let mut connects = FuturesUnordered::from_iter([connect(first)]);
    loop {
        let more = match timeout(CONNECT_STAGGER, connects.next()).await {
            Ok(None) => return Err(ProxyError::Unreachable),
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => {
                tracing::debug!(%error, "could not connect to a backend");
                1
            }
            Err(_) => connects.len().min(CONNECTS_MAX - connects.len()),
        };
        connects.extend(untried.by_ref().take(more));
    }
}

/// Opens a connection, and doubts the backend if that is slow.
fn connect(lease: Lease) -> impl Future<Output = io::Result<(Lease, Socket)>> {
    // This timer starts before the race's timer, so the doubt is recorded before a competitor can
    // win.
    let slow = sleep(CONNECT_STAGGER);
    async move {
        let backend = Arc::clone(&lease.backend);
        let mut opening = pin!(open(lease));
        tokio::select! {
            biased;
            opened = &mut opening => return opened,
            () = slow => backend.doubt(),
        }
        opening.await
    }
}

/// Connects to the lease's backend, and records the outcome in the backend's health.
async fn open(lease: Lease) -> io::Result<(Lease, Socket)> {
    // A timeout is not recorded, because a probe has a newer verdict by then.
    let connected = timeout(CONNECT_TIMEOUT, lease.backend.connect()).await?;
    lease.backend.update(|health| health.record(contact_of(&connected)));
    let stream = connected?;
    stream.set_nodelay(true)?;
    Ok((lease, Socket::plain(stream)))
}
