//! Finds a backend that accepts a connection. No request is sent meanwhile, so this is safe for every method.

use std::collections::HashSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::uri::Authority;
use tokio::time::{sleep, timeout};

use crate::connection::Connection;
use crate::health::Rank;
use crate::limits::{CONNECT_STAGGER, CONNECTS_MAX, DOWN_BACKENDS_MAX};
use crate::proxy::ProxyError;
use crate::table::{Lease, Table};

/// Returns a connection to a backend of `host` that is not in `excluded`. It comes from the pool only if `may_reuse`.
pub(crate) async fn dial(
    table: &Table,
    host: &str,
    excluded: &HashSet<Authority>,
    may_reuse: bool,
) -> Result<Connection, ProxyError> {
    let lease = table.lease(host, excluded)?;
    if may_reuse
        && lease.rank < Rank::Doubted
        && let Some(sender) = lease.backend.pool.take()
    {
        return Ok(Connection { lease, sender });
    }
    race(table, host, lease, excluded.clone()).await.ok_or(ProxyError::Backend)
}

/// Returns the first connection that opens. The number of connects doubles while no connect ends, so that many dead backends
/// cost little more time than one.
async fn race(
    table: &Table,
    host: &str,
    first: Lease,
    mut tried: HashSet<Authority>,
) -> Option<Connection> {
    tried.insert(first.backend.address.clone());
    let mut untried = std::iter::from_fn(|| {
        let lease = table.lease(host, &tried).ok()?;
        if lease.rank == Rank::Down && tried.len() >= DOWN_BACKENDS_MAX {
            return None;
        }
        tried.insert(lease.backend.address.clone());
        Some(connect(lease))
    });
    let mut connects = FuturesUnordered::from_iter([connect(first)]);
    loop {
        let more = match timeout(CONNECT_STAGGER, connects.next()).await {
            Ok(None) => return None,
            Ok(Some(Ok(connection))) => return Some(connection),
            Ok(Some(Err(error))) => {
                tracing::debug!(host, %error, "could not connect to a backend");
                1
            }
            Err(_) => connects.len().min(CONNECTS_MAX - connects.len()),
        };
        connects.extend(untried.by_ref().take(more));
    }
}

/// Opens a connection, and doubts the backend if that is slow.
fn connect(lease: Lease) -> impl Future<Output = io::Result<Connection>> {
    // This timer starts before the race's timer, so the doubt is recorded before a competitor can win.
    let slow = sleep(CONNECT_STAGGER);
    async move {
        let backend = Arc::clone(&lease.backend);
        let mut opening = pin!(Connection::open(lease));
        tokio::select! {
            biased;
            opened = &mut opening => return opened,
            () = slow => backend.doubt(),
        }
        opening.await
    }
}
