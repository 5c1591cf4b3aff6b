//! The agent's operator API.

mod built_images;
mod containers;
mod images;
mod logs;
mod plugins;
mod queries;
mod sessions;
mod volumes;

pub use logs::LogPages;
pub use sessions::{SessionInput, SessionOutput};

use crate::detection::{Detector, no_address};
use crate::endpoint::{MAX_MESSAGE_BYTES, Target};
use crate::error::{ConnectError, OperatorError, ServerKind};
use crate::http_api::{Client, Encoding, Peer};
use crate::operator::OPERATOR_PATH;
use crate::operator::file_reader::{FileReader, FileRequest, read_error};
use crate::transport::Transport;
use crate::v1;
use crate::v1::agent::operator_client::OperatorClient;
use crate::v1::agent::{
    Call, ReadFileRequest, Response, StatisticsRequest, StatisticsResponse, call,
};
use mezzo_access::{AuthChannel, Identity};

/// A connection to an agent, for the calls of the v1 operator API. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Agent {
    address: String,
    transport: Transport,
    backend: Backend,
}

#[derive(Debug, Clone)]
enum Backend {
    Grpc(AuthChannel),
    Http(Client),
}

impl Agent {
    /// Connects over gRPC. `address` is `host:port` or a comma-separated list; the first address
    /// that responds is used.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the address is malformed or no agent responds.
    pub async fn connect(address: &str) -> Result<Self, ConnectError> {
        Agent::connect_over(Transport::Grpc, address).await
    }

    /// Like [`connect`](Self::connect), but over the given transport.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_over(transport: Transport, address: &str) -> Result<Self, ConnectError> {
        Agent::connect_as(Identity::default(), transport, address).await
    }

    /// Like [`connect_over`](Self::connect_over), but authenticates against the agent's own
    /// `--http-credentials` or `--jwt-keys`.
    ///
    /// Anyone who controls the agent's machine can read the credential or token. Do not pass a
    /// credential that masters accept; use [`Master::agent`](crate::Master::agent) instead.
    ///
    /// # Errors
    /// Returns the same errors as [`connect`](Self::connect).
    pub async fn connect_as(
        identity: impl Into<Identity>,
        transport: Transport,
        address: &str,
    ) -> Result<Self, ConnectError> {
        let detector = Detector::parse(ServerKind::Agent, address)?.with_identity(identity.into());
        detector
            .connect_first(|target| async move { Agent::connect_to(transport, &target).await })
            .await
    }

    /// Connects to the first address that responds.
    ///
    /// # Errors
    /// Returns the error of the last address.
    pub(super) async fn connect_any(
        identity: &Identity,
        addresses: &[String],
    ) -> Result<Self, ConnectError> {
        let mut last_error = no_address(ServerKind::Agent);
        for address in addresses {
            match Agent::connect_as(identity.clone(), Transport::Grpc, address).await {
                Ok(agent) => return Ok(agent),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Checks that the agent at `address` answers on `channel`, which leads to the master's relay.
    pub(super) async fn over_relay(
        address: String,
        channel: AuthChannel,
    ) -> Result<Self, OperatorError> {
        let agent = Agent { address, transport: Transport::Grpc, backend: Backend::Grpc(channel) };
        agent.send_query(call::Type::GetHealth).await?;
        Ok(agent)
    }

    async fn connect_to(transport: Transport, target: &Target) -> Result<Self, ConnectError> {
        let backend = match Encoding::of(transport) {
            None => Backend::Grpc(target.connect().await?),
            Some(encoding) => {
                let peer = Peer { target: target.clone(), encoding };
                Backend::Http(Client::connect(peer, OPERATOR_PATH).await?)
            }
        };
        Ok(Agent { address: target.address.clone(), transport, backend })
    }

    /// The address in use, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends any non-streaming call.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn invoke(&self, call: Call) -> Result<Response, OperatorError> {
        let name = call
            .r#type
            .and_then(|number| call::Type::try_from(number).ok())
            .unwrap_or(call::Type::Unknown)
            .as_str_name();

        match &self.backend {
            Backend::Grpc(_) => {
                // tonic's future holds several copies of the call. Without the box, it would be
                // part of each method's future, and a caller of many methods could overflow its
                // stack.
                let answer = Box::pin(self.grpc(name)?.invoke(call)).await;
                answer
                    .map(tonic::Response::into_inner)
                    .map_err(|status| self.status_error(name, status))
            }
            Backend::Http(client) => client.call(name, &call).await.map(Option::unwrap_or_default),
        }
    }

    /// Returns the resource usage of all running tasks, or only of `task` if it is given. The
    /// response also says which counters are unavailable. A Mezzo extension that requires gRPC.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    /// [`is_not_found`](OperatorError::is_not_found) is true if the given task is not running on
    /// this agent.
    pub async fn statistics(
        &self,
        task: Option<(v1::FrameworkId, v1::TaskId)>,
    ) -> Result<StatisticsResponse, OperatorError> {
        let (framework_id, task_id) = task.unzip();
        let mut client = self.grpc("Statistics")?;
        let answer = client.statistics(StatisticsRequest { framework_id, task_id }).await;
        answer
            .map(tonic::Response::into_inner)
            .map_err(|status| self.status_error("statistics", status))
    }

    /// Streams a file from a task's sandbox. A Mezzo extension that requires gRPC; with Mesos, use
    /// [`read_piece`](Self::read_piece).
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    /// [`is_not_found`](OperatorError::is_not_found) is true if there is no such task or file.
    pub async fn read_file(&self, request: FileRequest) -> Result<FileReader, OperatorError> {
        let request = ReadFileRequest {
            framework_id: Some(request.framework_id),
            task_id: Some(request.task_id),
            path: request.path,
            offset: request.offset,
            follow: request.follow,
            with_rotated: request.with_rotated,
        };
        match self.grpc("ReadFile")?.read_file(request).await {
            Ok(response) => {
                Ok(FileReader { address: self.address.clone(), chunks: response.into_inner() })
            }
            Err(status) => Err(read_error(&self.address, status)),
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
            server: ServerKind::Agent,
            address: self.address.clone(),
            call: call.to_owned(),
            missing,
        })
    }

    fn grpc(&self, call: &'static str) -> Result<OperatorClient<AuthChannel>, OperatorError> {
        Ok(OperatorClient::new(self.channel(call)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    fn channel(&self, call: &'static str) -> Result<AuthChannel, OperatorError> {
        match &self.backend {
            Backend::Grpc(channel) => Ok(channel.clone()),
            Backend::Http(_) => Err(OperatorError::NeedsGrpc { call, transport: self.transport }),
        }
    }

    fn status_error(&self, call: &str, status: tonic::Status) -> OperatorError {
        OperatorError::from_status(ServerKind::Agent, &self.address, call, status)
    }
}
