//! Resolves secrets through a plugin.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mezzo_proto::plugin::v1::ResolveRequest;
use mezzo_proto::plugin::v1::secret_resolver_client::SecretResolverClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::health::Health;
use crate::{Monitor, socket};

pub(crate) const NAME: &str = "secrets";
/// Timeout for resolving a secret. The task's launch waits for the result.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to reach the plugin.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum length of a secret's name, and of its key. Paths in secret stores are far shorter.
const NAME_BYTES_MAX: usize = 1024;

/// Failure to resolve a secret.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error(
        "invalid {field}: must have 1 to {NAME_BYTES_MAX} bytes, no control characters and no '..' \
         component"
    )]
    Invalid { field: &'static str },
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("the secret resolver at {} does not answer", .0.display())]
    Timeout(PathBuf),
}

/// A client of a secret resolver plugin. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Resolver {
    socket: PathBuf,
    channel: Channel,
    health: Arc<Health>,
}

impl Resolver {
    /// Creates a client that connects on first use. Requires a tokio runtime.
    pub fn new(socket: &Path, monitor: &Monitor) -> Resolver {
        Resolver {
            socket: socket.to_owned(),
            channel: socket::channel(socket),
            health: monitor.add(NAME, socket),
        }
    }

    /// Returns the value of a secret.
    ///
    /// # Errors
    /// The name or key is invalid, or the plugin returns an error or does not respond in time.
    pub async fn resolve(&self, request: ResolveRequest) -> Result<Bytes, ResolveError> {
        validate("name", &request.name)?;
        // An empty key means that the reference has no key.
        if !request.key.is_empty() {
            validate("key", &request.key)?;
        }

        let attempts = async {
            loop {
                let mut client = SecretResolverClient::new(self.channel.clone());
                match client.resolve(request.clone()).await {
                    // The plugin may be restarting.
                    Err(status) if status.code() == Code::Unavailable => {
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    result => return result,
                }
            }
        };
        let started = Instant::now();
        let answered = tokio::time::timeout(TIMEOUT, attempts).await;
        let answered = answered.map_err(|_| ResolveError::Timeout(self.socket.clone()));

        // A refusal is not a failure of the plugin, and its message may name a tenant's secret.
        self.health.observe(started.elapsed());
        self.health.count(&answered);
        let result = answered.inspect_err(|error| _ = self.health.set_down(error))?;
        self.health.set_up();

        let response = result.map_err(|status| ResolveError::Refused(Box::new(status)))?;
        Ok(response.into_inner().value)
    }
}

/// Checks a name or key that a framework chose, because a plugin may build a path or URL from it. A
/// leading `/` is allowed, because users of Mesos name their secrets `/path/name`.
fn validate(field: &'static str, value: &str) -> Result<(), ResolveError> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&value.len())
        && !value.contains(char::is_control)
        && value.split('/').all(|component| component != "..");
    if is_valid { Ok(()) } else { Err(ResolveError::Invalid { field }) }
}
