//! The settings and the state of the cluster network. A Mezzo extension that requires gRPC.

use mezzo_access::AuthChannel;
use tonic::{Code, Status};
use tower::util::MapResponse;

use super::Master;
use super::secrets::mark_unknown_service;
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::OperatorError;
use crate::v1::master::cluster_network_client::ClusterNetworkClient;
use crate::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkSettings, UpdateNetworkRequest,
};

const OLD_MASTER: &str = "the leading master has no cluster network; upgrade all masters";

impl Master {
    /// Describes the cluster network. The response has no settings if the network is off, or if the master predates it.
    ///
    /// # Errors
    /// The leader refuses the call, or the connection is lost.
    pub async fn cluster_network(
        &self,
        request: GetNetworkRequest,
    ) -> Result<GetNetworkResponse, OperatorError> {
        let send = |channel: AuthChannel| {
            let request = request.clone();
            let client = ClusterNetworkClient::new(MapResponse::new(channel, mark_unknown_service));
            async move { client.max_decoding_message_size(MAX_MESSAGE_BYTES).get(request).await }
        };
        match self.grpc("GetNetwork")?.call_leader(send).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(GetNetworkResponse::default())
            }
            Err(status) => Err(self.status_error("GetNetwork", status)),
        }
    }

    /// Enables the cluster network or changes its settings, and returns the new settings.
    ///
    /// # Errors
    /// The leader refuses the settings, or the connection is lost. The call can be repeated safely.
    pub async fn update_cluster_network(
        &self,
        request: UpdateNetworkRequest,
    ) -> Result<NetworkSettings, OperatorError> {
        let send = |channel: AuthChannel| {
            let request = request.clone();
            let mut client =
                ClusterNetworkClient::new(MapResponse::new(channel, mark_unknown_service));
            async move { client.update(request).await }
        };
        let status = match self.grpc("UpdateNetwork")?.call_leader(send).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => {
                Status::unimplemented(OLD_MASTER)
            }
            Err(status) => status,
        };
        Err(self.status_error("UpdateNetwork", status))
    }
}
