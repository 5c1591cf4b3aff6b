//! The gRPC service that shows and changes the settings of the cluster network.

use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::Action;
use mezzo_master_core::Refusal;
use mezzo_proto::json;
use mezzo_proto::v1::master::cluster_network_server::ClusterNetwork;
use mezzo_proto::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkSettings, UpdateNetworkRequest,
};
use tonic::{Request, Response, Status};

use super::Context;
use super::refusal::to_grpc;
use super::scheduler_grpc::unavailable;
use crate::leader::network::NetworkCall;

/// Maximum size of a request; enough for the names of an app.
pub(super) const REQUEST_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Api {
    context: Context,
}

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    async fn execute(
        &self,
        caller: &Caller,
        request: UpdateNetworkRequest,
    ) -> Result<NetworkSettings, Refusal> {
        caller.check(Action::ManageMasters, None)?;
        let handle = self.context.handle_for(&request).map_err(Refusal::unavailable)?;
        let answer = handle.call_network(|answer| NetworkCall::Update(request, answer)).await;
        let result = answer.map_err(Refusal::unavailable)?;
        handle.confirm().await.map_err(Refusal::unavailable)?;
        Ok(result?)
    }
}

#[tonic::async_trait]
impl ClusterNetwork for Api {
    /// Needs no permission, because every task can look the same names up.
    async fn get(
        &self,
        request: Request<GetNetworkRequest>,
    ) -> Result<Response<GetNetworkResponse>, Status> {
        let request = request.into_inner();
        let handle = self.context.handle_for(&request)?;
        let answer = handle.call_network(|answer| NetworkCall::Get(request, answer)).await;
        let response = answer.map_err(unavailable)?;
        handle.confirm().await.map_err(unavailable)?;
        Ok(Response::new(response))
    }

    async fn update(
        &self,
        request: Request<UpdateNetworkRequest>,
    ) -> Result<Response<NetworkSettings>, Status> {
        let caller = Caller::of(request.extensions());
        let request = request.into_inner();
        let changes = String::from_utf8_lossy(&json::to_vec(&request)).into_owned();
        let audit = AuditGuard::new(&caller, format!("UPDATE_NETWORK {changes}"));
        let outcome = self.execute(&caller, request).await;
        audit.log_outcome(&outcome);
        outcome.map(Response::new).map_err(to_grpc)
    }
}
