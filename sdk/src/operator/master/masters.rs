//! Calls that list and remove masters, transfer leadership and take backups. They are Mezzo
//! extensions that require gRPC.

use mezzo_access::AuthChannel;
use tonic::{Response, Status, Streaming};

use super::Master;
use crate::error::{OperatorError, ServerKind};
use crate::v1::master::masters_client::MastersClient;
use crate::v1::master::{
    BackupPiece, BackupRequest, HandOverRequest, ListMastersRequest, ListMastersResponse,
    RemoveMasterRequest,
};

/// # Errors
/// All methods return [`OperatorError`] if the leader refuses the call or the connection is lost.
/// After a lost connection, the call may or may not have taken effect.
impl Master {
    /// Returns all masters of the cluster, as the leader sees them.
    pub async fn masters(&self) -> Result<ListMastersResponse, OperatorError> {
        let send =
            async |mut client: MastersClient<AuthChannel>| client.list(ListMastersRequest {}).await;
        self.call_masters_service("ListMasters", send).await
    }

    /// Removes a master permanently. Returns when the removal is committed; the raft membership
    /// changes shortly afterwards.
    pub async fn remove_master(&self, node_id: u64) -> Result<(), OperatorError> {
        let request = RemoveMasterRequest { node_id };
        let send = move |mut client: MastersClient<AuthChannel>| async move {
            client.remove(request).await
        };
        self.call_masters_service("RemoveMaster", send).await.map(drop)
    }

    /// Transfers leadership to `node_id`, or to a master that the leader chooses. Returns when the
    /// leader has stepped down.
    pub async fn hand_over(&self, node_id: Option<u64>) -> Result<(), OperatorError> {
        let node_id = node_id.unwrap_or_default();
        let request = HandOverRequest { node_id };
        let send = move |mut client: MastersClient<AuthChannel>| async move {
            client.hand_over(request).await
        };
        self.call_masters_service("HandOver", send).await.map(drop)
    }

    /// Streams a snapshot of the registry (the masters' replicated state), in the format that
    /// `mezzo log restore` reads.
    pub async fn backup(&self) -> Result<BackupReader, OperatorError> {
        let send =
            async |mut client: MastersClient<AuthChannel>| client.backup(BackupRequest {}).await;
        let pieces = self.call_masters_service("Backup", send).await?;
        Ok(BackupReader { address: self.address.clone(), pieces })
    }

    async fn call_masters_service<T, A: Future<Output = Result<Response<T>, Status>>>(
        &self,
        name: &'static str,
        call: impl Fn(MastersClient<AuthChannel>) -> A,
    ) -> Result<T, OperatorError> {
        let leader = self.grpc(name)?;
        let answer = leader.call_leader(|channel| call(MastersClient::new(channel))).await;
        answer.map(Response::into_inner).map_err(|status| self.status_error(name, status))
    }
}

/// A stream of a backup's contents.
#[derive(Debug)]
pub struct BackupReader {
    address: String,
    pieces: Streaming<BackupPiece>,
}

impl BackupReader {
    /// Returns the next chunk, or `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the master aborts the backup or the connection is lost. The
    /// partial backup is then unusable.
    pub async fn next(&mut self) -> Result<Option<bytes::Bytes>, OperatorError> {
        let next = self.pieces.message().await.map_err(|status| {
            OperatorError::from_status(ServerKind::Master, &self.address, "Backup", status)
        });
        Ok(next?.map(|piece| piece.data))
    }
}
