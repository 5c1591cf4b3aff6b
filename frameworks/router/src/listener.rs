//! Accepts client connections, and closes stalled connections.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use mezzo_limits::Budget;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::Limits;
use crate::activity::{Activity, WatchedStream};
use crate::limits::{ACCEPT_PAUSE, BUFFER_BYTES};
use crate::proxy::{Peer, Proxy};

pub(crate) async fn serve(listener: TcpListener, proxy: Proxy, limits: Limits) -> Infallible {
    // Once half of the connections are open, the other half goes only to clients that have few connections.
    let mut shares = Budget::<IpAddr>::shared(limits.connections.div_ceil(2), usize::MAX);
    let mut connections = JoinSet::<()>::new();
    let mut addresses = HashMap::new();
    loop {
        // Both arms are cancel-safe. At the limit, new clients wait in the listen backlog.
        let accepted = tokio::select! {
            biased;
            Some(ended) = connections.join_next_with_id() => {
                let id = ended.map_or_else(|panic| panic.id(), |(id, ())| id);
                if let Some(address) = addresses.remove(&id) {
                    shares.release(&address, 1);
                }
                continue;
            }
            accepted = listener.accept(), if connections.len() < limits.connections.max(1) => accepted,
        };
        match accepted.map(|(stream, address)| (stream, address.ip().to_canonical())) {
            Ok((stream, address)) if shares.try_take(&address, 1) => {
                let task = connections.spawn(serve_client(stream, address, proxy.clone(), limits));
                addresses.insert(task.id(), address);
            }
            Ok((_, address)) => {
                tracing::debug!(%address, "refused a client that has too many connections")
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "the router could not accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_client(stream: TcpStream, address: IpAddr, proxy: Proxy, limits: Limits) {
    let peer = Peer { address, activity: Activity::new(), tunnel: Mutex::default() };
    let result = tokio::select! {
        result = serve_requests(stream, &peer, &proxy, limits) => result,
        () = peer.activity.silence(limits.idle) => Err(io::ErrorKind::TimedOut.into()),
    };
    if let Err(error) = result {
        tracing::debug!(%address, %error, "a client connection ended with an error");
    }
}

async fn serve_requests(
    stream: TcpStream,
    peer: &Peer,
    proxy: &Proxy,
    limits: Limits,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let stream = TokioIo::new(WatchedStream { stream, activity: peer.activity.clone() });
    let service =
        service_fn(
            |request| async move { Ok::<_, Infallible>(proxy.respond(request, peer).await) },
        );
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head)
        .max_buf_size(BUFFER_BYTES)
        .preserve_header_case(true)
        .serve_connection(stream, service);
    connection.with_upgrades().await.map_err(io::Error::other)?;
    let Some(tunnel) = peer.tunnel.lock().take() else { return Ok(()) };
    tunnel.run().await
}
