//! The settings and the state of the cluster network. A Mezzo extension that requires gRPC.

use mezzo_access::AuthChannel;
use tonic::Response;

use super::Master;
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::OperatorError;
use crate::v1::master::cluster_network_client::ClusterNetworkClient;
use crate::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkSettings, UpdateNetworkRequest,
};

impl Master {
    /// Describes the cluster network. The response has no settings if the network is off.
    ///
    /// # Errors
    /// The leader refuses the call, or the connection is lost.
    pub async fn cluster_network(
        &self,
        request: GetNetworkRequest,
    ) -> Result<GetNetworkResponse, OperatorError> {
        let send = |channel: AuthChannel| {
            let request = request.clone();
            let client = ClusterNetworkClient::new(channel);
            async move { client.max_decoding_message_size(MAX_MESSAGE_BYTES).get(request).await }
        };
        let answer = self.grpc("GetNetwork")?.call_leader(send).await;
        answer.map(Response::into_inner).map_err(|status| self.status_error("GetNetwork", status))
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
            let mut client = ClusterNetworkClient::new(channel);
            async move { client.update(request).await }
        };
        let answer = self.grpc("UpdateNetwork")?.call_leader(send).await;
        answer
            .map(Response::into_inner)
            .map_err(|status| self.status_error("UpdateNetwork", status))
    }
}
