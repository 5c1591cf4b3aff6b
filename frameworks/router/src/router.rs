//! The handle through which routes are served and changed.

use std::convert::Infallible;

use http::uri::Authority;
use tokio::net::TcpListener;

use crate::proxy::Proxy;
use crate::table::Table;
use crate::{Limits, listener};

/// A table of routes, each from a host name to its backends. Clones share the table.
///
/// Host names are compared without case, port and trailing dot. A backend is written as `HOST:PORT`.
#[derive(Clone, Debug)]
pub struct Router {
    table: Table,
    limits: Limits,
}

/// A backend address that is not of the form `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("invalid backend '{0}': must be HOST:PORT")]
pub struct InvalidBackend(String);

impl Router {
    /// Creates a router without routes.
    pub fn new(limits: Limits) -> Self {
        Router { table: Table::default(), limits }
    }

    /// Serves clients until the future is dropped, which closes their connections.
    pub fn serve(&self, listener: TcpListener) -> impl Future<Output = Infallible> + Send + use<> {
        listener::serve(listener, Proxy::new(self.table.clone(), self.limits.response), self.limits)
    }

    /// Replaces the backends of a host. Requests for a host without backends get 503.
    pub fn set(
        &self,
        host: &str,
        backends: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<(), InvalidBackend> {
        let backends = backends.into_iter().map(|backend| parse_backend(backend.as_ref()));
        self.table.set(host, backends.collect::<Result<_, _>>()?);
        Ok(())
    }

    /// Removes a host, so that its requests get 404.
    pub fn remove_host(&self, host: &str) {
        self.table.remove_host(host);
    }

    /// Waits until a backend has no request in progress, for any host. Use a timeout, because a WebSocket counts as
    /// a request for as long as it is open.
    pub fn idle(&self, backend: &str) -> impl Future<Output = ()> + Send + use<> {
        let requests =
            parse_backend(backend).ok().and_then(|backend| self.table.requests(&backend));
        async move {
            if let Some(mut requests) = requests {
                // The channel closes only after the count has reached zero.
                let _ = requests.wait_for(|count| *count == 0).await;
            }
        }
    }
}

fn parse_backend(text: &str) -> Result<Authority, InvalidBackend> {
    let address = text.parse::<Authority>().ok().filter(|address| address.port().is_some());
    address.ok_or_else(|| InvalidBackend(text.to_owned()))
}
