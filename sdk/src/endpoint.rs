//! gRPC channels to masters and agents. All clients share the timeouts and limits defined here.

use std::time::Duration;

use mezzo_access::{AuthChannel, Identity, is_untrusted_peer};

use crate::error::{ConnectError, ServerKind};

/// Timeout for connecting: long enough for a busy server on another continent, and short enough for
/// interactive use.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of HTTP/2 keep-alive pings. The connection is closed if a ping times out.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a received message. It is large enough for the GET_TASKS response of a cluster
/// with 200 000 tasks.
pub(crate) const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// A validated server address, with the client identity to present to that server.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) server: ServerKind,
    pub(crate) address: String,
    pub(crate) identity: Identity,
}

impl Target {
    /// Returns a `Target` with an empty address. It is used only to build errors where the server's
    /// address is not known.
    pub(crate) fn without_address(server: ServerKind) -> Self {
        Target { server, address: String::new(), identity: Identity::default() }
    }

    /// Connects immediately, so that an unreachable server causes an error here and not at the
    /// first call.
    pub(crate) async fn connect(&self) -> Result<AuthChannel, ConnectError> {
        let endpoint = self
            .identity
            .endpoint(self.server, &self.address)
            .map_err(|_| ConnectError::Address {
                server: self.server,
                address: self.address.clone(),
                problem: "the host name contains invalid characters".to_owned(),
            })?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let channel = self.identity.connect(endpoint).await;
        Ok(self.identity.wrap(channel.map_err(|source| self.not_connected(source.into()))?))
    }

    /// Returns the error for a server that cannot take a subscription now.
    pub(crate) fn not_ready(&self, message: String) -> ConnectError {
        let address = self.address.clone();
        ConnectError::NotReady { server: self.server, address, message, error_code: None }
    }

    /// Converts a connection failure into `Untrusted` or `Unreachable`.
    pub(crate) fn not_connected(
        &self,
        source: Box<dyn std::error::Error + Send + Sync>,
    ) -> ConnectError {
        let server = self.server;
        let address = self.address.clone();
        if is_untrusted_peer(&*source) {
            ConnectError::Untrusted { server, address, source }
        } else {
            ConnectError::Unreachable { server, address, source }
        }
    }
}
