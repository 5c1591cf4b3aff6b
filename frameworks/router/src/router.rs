//! The handle through which routes are served and changed.

use std::convert::Infallible;
use std::time::Duration;

use http::uri::Authority;
use tokio::net::TcpListener;

use crate::proxy::Proxy;
use crate::table::Table;
use crate::{Limits, listener};

/// A table of routes, each from a host name to its backends. Clones share the table.
///
/// Host names are compared without case, port and trailing dot. A backend is written as `HOST:PORT`. Changes
/// can start probes, so they need a Tokio runtime.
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
        Router { table: Table::new(), limits }
    }

    /// Serves clients until the future is dropped, which closes their connections.
    pub fn serve(&self, listener: TcpListener) -> impl Future<Output = Infallible> + Send + use<> {
        let Router { table, limits } = self.clone();
        let proxy = Proxy::new(table.clone(), limits.response);
        async move {
            tokio::select! {
                never = listener::serve(listener, proxy, limits) => never,
                never = table.supervise(limits.table_age) => never,
            }
        }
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

    /// Sets which backends of a host may have ended unnoticed. The router probes them each second, and uses them while
    /// they accept. After one refusal, a backend gets no request until it is no longer suspect, because another app may
    /// take its port.
    pub fn set_suspects(&self, host: &str, is_suspect: impl Fn(&str) -> bool) {
        self.table.set_suspects(host, is_suspect);
    }

    /// Declares that the routes are up to date. After [`Limits::table_age`] without this call, the router probes all
    /// backends as if they were suspect.
    pub fn confirm(&self) {
        self.table.confirm();
    }

    /// Returns the time since the routes were last confirmed.
    pub fn table_age(&self) -> Duration {
        self.table.age()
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
