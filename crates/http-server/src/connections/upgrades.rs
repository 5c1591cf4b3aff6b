//! HTTP/1.1 connections that switch to another protocol, such as WebSocket.
//!
//! The new protocol runs in the connection's task, and counts as a request in progress. The limits
//! on connections, memory and CPU time therefore still apply, and the timeouts for the next request
//! do not.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use http::Request;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;

use crate::connections::connection_permit::ConnectionPermit;
use crate::heavy_work::for_same_connection;

/// A connection after its upgrade.
pub type Upgraded = TokioIo<hyper::upgrade::Upgraded>;

/// The request extension through which a handler passes the new protocol's future to the
/// connection's task.
#[derive(Debug, Clone)]
pub(crate) struct UpgradeSender(mpsc::Sender<BoxFuture<'static, ()>>);

/// Returns a connection's sender, and the future that the connection's task awaits after HTTP has
/// ended.
pub(crate) fn channel(permit: Arc<ConnectionPermit>) -> (UpgradeSender, impl Future<Output = ()>) {
    let (sender, mut receiver) = mpsc::channel(1);
    (UpgradeSender(sender), async move {
        if let Ok(protocol) = receiver.try_recv() {
            let _busy = permit.begin_request();
            protocol.await;
        }
    })
}

/// Runs `protocol` on the request's connection once the handler has answered with 101 (Switching
/// Protocols). Does nothing if the request has no `Upgrade` header.
pub fn on_upgrade<B, F: Future<Output = ()> + Send + 'static>(
    request: &mut Request<B>,
    protocol: impl FnOnce(Upgraded) -> F + Send + 'static,
) {
    let Some(UpgradeSender(sender)) = request.extensions_mut().remove() else { return };
    let upgrade = hyper::upgrade::on(request);
    let running = for_same_connection(async move {
        if let Ok(upgraded) = upgrade.await {
            protocol(TokioIo::new(upgraded)).await;
        }
    });
    // The channel has room, because a connection switches its protocol only once.
    sender.try_send(running.boxed()).ok();
}
