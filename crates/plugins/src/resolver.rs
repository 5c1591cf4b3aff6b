//! Resolves secrets through a plugin.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use mezzo_proto::plugin::v1::ResolveRequest;
use mezzo_proto::plugin::v1::secret_resolver_client::SecretResolverClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::socket;

/// Timeout for resolving a secret. The task's launch waits for the result.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to reach the plugin.
const RETRY: Duration = Duration::from_millis(100);

/// Failure to resolve a secret.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("the secret resolver at {} does not answer", .0.display())]
    Silent(PathBuf),
}

/// A client of a secret resolver plugin. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Resolver {
    socket: PathBuf,
    channel: Channel,
}

impl Resolver {
    /// Creates a client that connects on first use. Requires a tokio runtime.
    pub fn new(socket: &Path) -> Resolver {
        Resolver { socket: socket.to_owned(), channel: socket::channel(socket) }
    }

    /// Returns the value of a secret.
    ///
    /// # Errors
    /// The plugin returns an error or does not respond in time.
    pub async fn resolve(&self, request: ResolveRequest) -> Result<Bytes, ResolveError> {
        let asking = async {
            loop {
                let mut client = SecretResolverClient::new(self.channel.clone());
                match client.resolve(request.clone()).await {
                    // The plugin may be restarting.
                    Err(status) if status.code() == Code::Unavailable => {
                        tokio::time::sleep(RETRY).await;
                    }
                    answer => return answer,
                }
            }
        };
        match tokio::time::timeout(TIMEOUT, asking).await {
            Ok(Ok(response)) => Ok(response.into_inner().value),
            Ok(Err(status)) => Err(ResolveError::Refused(Box::new(status))),
            Err(_) => Err(ResolveError::Silent(self.socket.clone())),
        }
    }
}
