//! The exchange of usage and policies with an allocation policy plugin.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use mezzo_proto::plugin::v1::policy_plugin_client::PolicyPluginClient;
use mezzo_proto::plugin::v1::{AllocationPolicy, Usage};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::Monitor;
use crate::health::Health;
use crate::socket::{Connection, ORIGIN, RetryTimer, status_text};

const NAME: &str = "allocation-policy";
const USAGE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two applied policies.
const POLICY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of policies that are read per interval. Flow control slows down a plugin that
/// sends more.
const POLICIES_MAX: usize = 256;

/// The allocator that a [`PolicyPlugin`] steers.
pub trait PolicyTarget: Sync {
    /// The reason why a policy is invalid.
    type Error: Display;

    /// Returns the current usage, or `None` if it is not available now.
    fn usage(&self) -> impl Future<Output = Option<Usage>> + Send;

    /// Replaces the policy, unless the new policy is invalid.
    fn apply(
        &self,
        policy: AllocationPolicy,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// A client of an allocation policy plugin.
#[derive(Clone, Debug)]
pub struct PolicyPlugin {
    socket: PathBuf,
    health: Arc<Health>,
}

impl PolicyPlugin {
    pub fn new(socket: &Path, monitor: &Monitor) -> Self {
        PolicyPlugin { socket: socket.to_owned(), health: monitor.add(NAME, socket) }
    }

    /// Sends the usage of `target` to the plugin and applies the plugin's policies, until the
    /// future is dropped.
    pub async fn steer(self, target: impl PolicyTarget) {
        let mut retry = RetryTimer::new();
        loop {
            let reason = match self.exchange(&target).await {
                Ok(()) => "the plugin closed the stream".to_owned(),
                Err(status) => status_text(&status),
            };
            if self.health.set_down(&reason) {
                tracing::warn!(
                    socket = %self.socket.display(), reason,
                    "the allocation policy plugin is down; its last policy applies until it lapses"
                );
            }

            retry.wait().await;
        }
    }

    async fn exchange(&self, target: &impl PolicyTarget) -> Result<(), Status> {
        let (connection, _) = Connection::open(&self.socket).await?;
        let (sender, usage) = mpsc::channel(1);
        // Neither branch is resumed after it is cancelled.
        tokio::select! {
            result = self.receive(connection, usage, target) => result,
            never = send_usage(sender, target) => match never {},
        }
    }

    async fn receive(
        &self,
        connection: Connection,
        usage: mpsc::Receiver<Usage>,
        target: &impl PolicyTarget,
    ) -> Result<(), Status> {
        let mut client = PolicyPluginClient::with_origin(connection, ORIGIN.clone());
        let policies = client.watch(ReceiverStream::new(usage)).await?.into_inner();
        let mut batches = policies.ready_chunks(POLICIES_MAX);

        let mut last_error = None;
        while let Some(mut batch) = batches.next().await {
            let failure = batch.pop_if(|last| last.is_err());
            if let Some(newest) = batch.pop().transpose()? {
                self.health.set_up();
                let result = target.apply(newest).await.map_err(|error| error.to_string());
                self.health.count(&result);
                let error = result.err();
                if error.is_some() && error != last_error {
                    tracing::error!(error, "ignored an invalid allocation policy");
                }
                last_error = error;
            }

            sleep(POLICY_INTERVAL).await;
            failure.transpose()?;
        }
        Ok(())
    }
}

/// Computes the usage only when the stream has room for it, so that a plugin that does not read
/// costs nothing.
async fn send_usage(
    sender: mpsc::Sender<Usage>,
    target: &impl PolicyTarget,
) -> std::convert::Infallible {
    while let Ok(permit) = sender.reserve().await {
        if let Some(usage) = target.usage().await {
            permit.send(usage);
        }
        sleep(USAGE_INTERVAL).await;
    }
    std::future::pending().await
}
