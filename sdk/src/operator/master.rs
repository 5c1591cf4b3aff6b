//! The master's operator API.

mod agents;
mod allocation;
mod cluster_network;
mod commands;
mod images;
mod leader;
mod leader_connection;
mod lists;
mod masters;
mod plugins;
mod queries;
mod roles;
mod secrets;
mod state;

use std::sync::Arc;
use std::time::Duration;

pub use self::images::{ImageError, InspectedImage};
pub use self::masters::BackupReader;

use crate::detection::Detector;
use crate::endpoint::Target;
use crate::error::{ConnectError, OperatorError, ServerKind};
use crate::http_api::{Client, Encoding, Peer};
use crate::leader_memory::LeaderMemory;
use crate::operator::OPERATOR_PATH;
use crate::operator::master::leader::Leader;
use crate::operator::watch::ClusterEvents;
use crate::task::kill_policy;
use crate::transport::Transport;
use crate::v1;
use crate::v1::master::operator_client::OperatorClient;
use crate::v1::master::{
    Call, KillTaskRequest, KillTaskResponse, ResizeTaskRequest, Response, SubscribeRequest, call,
};
use mezzo_access::{AuthChannel, Identity};

/// A connection to a master, for the calls of the v1 operator API. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Master {
    address: String,
    identity: Identity,
    transport: Transport,
    backend: Backend,
}

#[derive(Debug, Clone)]
enum Backend {
    Grpc(Leader),
    Http(Client),
}

impl Master {
    /// Connects over gRPC to the first master that responds. Calls are redirected to the leader.
    /// See [`Scheduler::new`](crate::Scheduler::new) for the syntax of `address`.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the address is malformed or no master responds.
    pub async fn connect(address: &str) -> Result<Self, ConnectError> {
        Master::connect_over(Transport::Grpc, address).await
    }

    /// Like [`connect`](Self::connect), but over the given transport.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_over(transport: Transport, address: &str) -> Result<Self, ConnectError> {
        Master::connect_as(Identity::default(), transport, address).await
    }

    /// Like [`connect_over`](Self::connect_over), but authenticates with a
    /// [`Credential`](crate::Credential), or an [`Identity`] with certificates.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_as(
        identity: impl Into<Identity>,
        transport: Transport,
        address: &str,
    ) -> Result<Self, ConnectError> {
        let detector = Detector::parse(ServerKind::Master, address)?;
        Master::connect_first(transport, &detector.with_identity(identity.into())).await
    }

    /// Like [`connect_as`](Self::connect_as) over gRPC, but tries the last leader first. A
    /// short-lived program then does not wait for a master whose machine is off.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_with_memory(
        identity: impl Into<Identity>,
        address: &str,
        memory: Arc<dyn LeaderMemory>,
    ) -> Result<Self, ConnectError> {
        let detector = Detector::parse(ServerKind::Master, address)?.with_memory(memory);
        Master::connect_first(Transport::Grpc, &detector.with_identity(identity.into())).await
    }

    async fn connect_first(
        transport: Transport,
        detector: &Detector,
    ) -> Result<Self, ConnectError> {
        let connect =
            |target| async move { Master::connect_to(transport, detector, &target).await };
        detector.connect_first(connect).await
    }

    async fn connect_to(
        transport: Transport,
        detector: &Detector,
        target: &Target,
    ) -> Result<Self, ConnectError> {
        let backend = match Encoding::of(transport) {
            None => Backend::Grpc(Leader::connect(detector.clone(), target).await?),
            Some(encoding) => {
                let peer = Peer { target: target.clone(), encoding };
                Backend::Http(Client::connect(peer, OPERATOR_PATH).await?)
            }
        };
        let identity = target.identity.clone();
        Ok(Master { address: target.address.clone(), identity, transport, backend })
    }

    /// Returns the `host:port` of the master that this client first connected to, which may not be
    /// the leader.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends any non-streaming call.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the master refuses the call or the connection is lost.
    pub async fn invoke(&self, call: Call) -> Result<Response, OperatorError> {
        let name = call
            .r#type
            .and_then(|number| call::Type::try_from(number).ok())
            .unwrap_or(call::Type::Unknown)
            .as_str_name();

        match &self.backend {
            Backend::Grpc(leader) => {
                let answer = leader
                    .call_operator(|mut client: OperatorClient<AuthChannel>| {
                        let call = call.clone();
                        async move { client.invoke(call).await }
                    })
                    .await;
                answer
                    .map(tonic::Response::into_inner)
                    .map_err(|status| self.status_error(name, status))
            }
            Backend::Http(client) => client.call(name, &call).await.map(Option::unwrap_or_default),
        }
    }

    /// Kills a task. Returns when the master has sent the request to the agent. Without
    /// `framework_id`, the task id must be unique in the cluster. A Mezzo extension that requires
    /// gRPC.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the master refuses the call or the connection is lost.
    /// [`is_not_found`](OperatorError::is_not_found) is true if there is no such task.
    pub async fn kill_task(
        &self,
        task_id: v1::TaskId,
        framework_id: Option<v1::FrameworkId>,
        grace: Option<Duration>,
    ) -> Result<KillTaskResponse, OperatorError> {
        let leader = self.grpc("KillTask")?;
        let request = KillTaskRequest {
            framework_id,
            task_id: Some(task_id),
            kill_policy: grace.map(kill_policy),
        };

        let send = |mut client: OperatorClient<AuthChannel>| {
            let request = request.clone();
            async move { client.kill_task(request).await }
        };
        let answer = leader.call_operator(send).await;
        answer
            .map(tonic::Response::into_inner)
            .map_err(|status| self.status_error("KillTask", status))
    }

    /// Changes the CPUs or the memory of a running task, and returns its new size once the agent
    /// has applied it. Without `framework_id`, the task id must be unique in the cluster. A Mezzo
    /// extension that requires gRPC.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the growth does not fit, the task uses more memory than its
    /// new limit, the master refuses the call for another reason, or the connection is lost.
    pub async fn resize_task(
        &self,
        task_id: v1::TaskId,
        framework_id: Option<v1::FrameworkId>,
        size: impl Into<v1::TaskSize>,
    ) -> Result<v1::TaskSize, OperatorError> {
        let leader = self.grpc("ResizeTask")?;
        let request =
            ResizeTaskRequest { framework_id, task_id: Some(task_id), size: Some(size.into()) };

        let send = |mut client: OperatorClient<AuthChannel>| {
            let request = request.clone();
            async move { client.resize_task(request).await }
        };
        let answer = leader
            .call_operator(send)
            .await
            .map_err(|status| self.status_error("ResizeTask", status))?;
        Ok(answer.into_inner().size.unwrap_or_default())
    }

    /// Streams a snapshot of the cluster, followed by every change. The master disconnects slow
    /// readers. Each new subscription starts with a new snapshot.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the subscription is refused.
    pub async fn subscribe(&self) -> Result<ClusterEvents, OperatorError> {
        match &self.backend {
            Backend::Grpc(leader) => {
                let send = |mut client: OperatorClient<AuthChannel>| async move {
                    client.subscribe(SubscribeRequest {}).await
                };
                let answer = leader.call_operator(send).await;
                let events = answer.map_err(|status| self.status_error("SUBSCRIBE", status))?;
                Ok(ClusterEvents::over_grpc(self.address.clone(), events.into_inner()))
            }
            Backend::Http(client) => {
                let call =
                    Call { r#type: Some(call::Type::Subscribe as i32), ..Default::default() };
                let reply = client.stream("SUBSCRIBE", &call).await?;
                let encoding = client.peer().encoding;
                Ok(ClusterEvents::over_http(self.address.clone(), reply.body, encoding))
            }
        }
    }

    async fn send_query(&self, query: call::Type) -> Result<Response, OperatorError> {
        self.invoke(Call { r#type: Some(query as i32), ..Default::default() }).await
    }

    fn required_field<T>(
        &self,
        call: &str,
        missing: &'static str,
        value: Option<T>,
    ) -> Result<T, OperatorError> {
        value.ok_or_else(|| OperatorError::Incomplete {
            server: ServerKind::Master,
            address: self.address.clone(),
            call: call.to_owned(),
            missing,
        })
    }

    /// Returns the connection for a call that requires gRPC.
    fn grpc(&self, call: &'static str) -> Result<&Leader, OperatorError> {
        match &self.backend {
            Backend::Grpc(leader) => Ok(leader),
            Backend::Http(_) => Err(OperatorError::NeedsGrpc { call, transport: self.transport }),
        }
    }

    fn status_error(&self, call: &str, status: tonic::Status) -> OperatorError {
        OperatorError::from_status(ServerKind::Master, &self.address, call, status)
    }
}
