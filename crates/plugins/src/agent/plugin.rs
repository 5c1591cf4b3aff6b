//! The calls to one agent plugin.

use std::sync::Arc;
use std::time::Instant;

use http::uri::PathAndQuery;
use mezzo_proto::grpc::{CheckedCodec, FromWire};
use mezzo_proto::plugin::v1::agent_plugin_client::AgentPluginClient;
use mezzo_proto::plugin::v1::agent_plugin_server::SERVICE_NAME;
use mezzo_proto::plugin::v1::{
    Call, Container, ContainerRequest, DescribeRequest, DescribeResponse, Limitation,
    WatchLimitationsRequest,
};
use prost::Message;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tonic::client::Grpc;
use tonic::{Request, Status, Streaming};

use super::{CallError, InvalidResponse, OnFailure, PluginError, PluginFlag, description};
use crate::health::Health;
use crate::socket::{Connection, ORIGIN, status_text};

/// Maximum number of calls in progress to one plugin; further calls wait. A plugin with this many
/// threads never has to queue a call.
pub(super) const CALLS_MAX: usize = 64;
/// Maximum size of a response; enough for hundreds of mounts or variables.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Plugin {
    pub(super) flag: PluginFlag,
    pub(super) health: Arc<Health>,
    /// The description that the agent started with; `None` if the plugin was down and had never
    /// been described.
    pub(super) description: Option<DescribeResponse>,
    pub(super) link: watch::Sender<Link>,
    slots: Semaphore,
}

/// The state that the calls share with the session.
///
/// A call waits for each `Synchronize` that was requested before the call began. A later
/// `Synchronize` lists the call's container, so it may overlap with the call. Continual failures
/// therefore cannot starve other calls.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// Set after the first `Synchronize` of a connection.
    pub(super) connection: Option<Connection>,
    /// The calls in the newest description. `None` means that any call may be implemented.
    pub(super) calls: Option<Vec<Call>>,
    /// Number of calls that failed or were cancelled.
    pub(super) failures: u64,
    /// Value of `failures` at the start of the last successful `Synchronize`.
    pub(super) synchronized: u64,
}

/// Requests a `Synchronize` when it is dropped, which also covers a launch that is cancelled during
/// a call.
struct FailureGuard<'a>(&'a watch::Sender<Link>);

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|link| link.failures += 1);
    }
}

impl Plugin {
    pub(super) fn new(flag: PluginFlag, health: Arc<Health>) -> Self {
        let link = watch::Sender::default();
        let slots = Semaphore::new(CALLS_MAX);
        Plugin { flag, health, description: None, link, slots }
    }

    pub(super) fn implements(&self, call: Call) -> bool {
        self.link.borrow().calls.as_ref().is_none_or(|calls| calls.contains(&call))
    }

    pub(super) fn set_calls(&self, description: &DescribeResponse) {
        self.link.send_modify(|link| link.calls = Some(description.calls().collect()));
    }

    /// Returns whether the container has any of the plugin's resources.
    pub(super) fn provides_for(&self, container: &Container) -> bool {
        let mut names = self.description.iter().flat_map(|known| known.resources.keys());
        names.any(|name| container.resources.contains_key(name))
    }

    pub(super) fn applies_to(&self, container: &Container) -> bool {
        self.description.as_ref().is_none_or(|known| !known.only_with_resources)
            || self.provides_for(container)
    }

    /// Returns whether an update would give a container the plugin's resources without any call,
    /// and so bypass the plugin's part of a launch.
    pub(super) fn misses(&self, before: &Container, after: &Container) -> bool {
        !self.applies_to(before)
            && self.applies_to(after)
            && !self.implements(Call::Update)
            && self.takes_part_in_launches()
    }

    /// Returns whether the plugin is down, and no container can start without it.
    pub(super) fn blocks_launches(&self) -> bool {
        let is_down = self.link.borrow().connection.is_none();
        is_down
            && self.flag.on_failure != OnFailure::Ignore
            && self.applies_to(&Container::default())
            && self.takes_part_in_launches()
    }

    fn takes_part_in_launches(&self) -> bool {
        [Call::Prepare, Call::Isolate, Call::Attach].into_iter().any(|call| self.implements(call))
    }

    /// Opens a connection and calls `Describe`. The task ends when the connection closes.
    pub(super) async fn connect(
        &self,
    ) -> Result<(Connection, JoinHandle<()>, DescribeResponse), CallError> {
        let socket = &self.flag.socket;
        let opened = Connection::open(socket).await;
        let (connection, closed) =
            opened.map_err(|error| CallError::Unreachable { socket: socket.clone(), error })?;
        let describe = unary(connection.clone(), "Describe", DescribeRequest {});
        let description = self.measure("Describe", describe, description::validate).await?;
        Ok((connection, closed, description))
    }

    /// Makes a call about a container. Returns the default value if the plugin does not implement
    /// the call, or if the call fails under `on-failure=ignore`.
    pub(super) async fn call<R: FromWire + Default + Send + Sync + 'static, T: Default>(
        &self,
        call: Call,
        container: &Container,
        validate: impl FnOnce(R) -> Result<T, InvalidResponse>,
    ) -> Result<T, PluginError> {
        if !self.implements(call) {
            return Ok(T::default());
        }

        let guard = FailureGuard(&self.link);
        let error = match self.measure(method(call), self.send(call, container), validate).await {
            Ok(value) => {
                std::mem::forget(guard);
                return Ok(value);
            }
            Err(error) => PluginError::Call { plugin: self.flag.name.clone(), error },
        };

        let ignored = self.flag.on_failure == OnFailure::Ignore;
        tracing::warn!(%error, ignored, "a call to a plugin failed");
        if !ignored {
            return Err(error);
        }
        self.health.count_ignored_failure();
        Ok(T::default())
    }

    async fn send<R: FromWire + Default + Send + Sync + 'static>(
        &self,
        call: Call,
        container: &Container,
    ) -> Result<R, Status> {
        let _slot = self.slots.acquire().await;
        let mut link = self.link.subscribe();
        let failures = link.borrow().failures;
        let ready =
            link.wait_for(|link| link.connection.is_some() && link.synchronized >= failures);
        let connection = ready.await.ok().and_then(|link| link.connection.clone());
        let Some(connection) = connection else { return Ok(R::default()) };
        // A plugin that has reconnected meanwhile may implement fewer calls.
        if !self.implements(call) {
            return Ok(R::default());
        }

        let request = ContainerRequest { container: Some(container.clone()) };
        unary(connection, method(call), request).await
    }

    /// Awaits a response within the timeout, validates it, and records the outcome.
    pub(super) async fn measure<R, T>(
        &self,
        method: &'static str,
        response: impl Future<Output = Result<R, Status>>,
        validate: impl FnOnce(R) -> Result<T, InvalidResponse>,
    ) -> Result<T, CallError> {
        let started = Instant::now();
        let timeout = self.flag.timeout;
        let result = match tokio::time::timeout(timeout, response).await {
            Err(_) => Err(CallError::Timeout { method, timeout, socket: self.flag.socket.clone() }),
            Ok(Err(status)) => Err(CallError::Failed { method, message: status_text(&status) }),
            Ok(Ok(response)) => {
                validate(response).map_err(|problem| CallError::Invalid { method, problem })
            }
        };

        self.health.observe(started.elapsed());
        self.health.count(&result);
        result
    }
}

pub(crate) fn method(call: Call) -> &'static str {
    match call {
        Call::Unspecified => "",
        Call::Synchronize => "Synchronize",
        Call::Prepare => "Prepare",
        Call::Isolate => "Isolate",
        Call::Attach => "Attach",
        Call::Update => "Update",
        Call::Watch => "Watch",
        Call::Cleanup => "Cleanup",
    }
}

/// Calls a method of `AgentPlugin` by its name.
pub(crate) async fn unary<Q: Message + 'static, R: FromWire + Send + Sync + 'static>(
    connection: Connection,
    method: &'static str,
    request: Q,
) -> Result<R, Status> {
    let path = PathAndQuery::try_from(format!("/{SERVICE_NAME}/{method}"))
        .map_err(|error| Status::internal(error.to_string()))?;
    let mut client =
        Grpc::with_origin(connection, ORIGIN.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let response = client.unary(Request::new(request), path, CheckedCodec::<Q, R>::default());
    Ok(response.await?.into_inner())
}

/// Calls `Watch`. Some gRPC libraries respond only with the first limitation, so the call has no
/// timeout.
pub(crate) async fn limitations(connection: Connection) -> Result<Streaming<Limitation>, Status> {
    let mut client = AgentPluginClient::with_origin(connection, ORIGIN.clone())
        .max_decoding_message_size(RESPONSE_BYTES_MAX);
    Ok(client.watch(WatchLimitationsRequest {}).await?.into_inner())
}
