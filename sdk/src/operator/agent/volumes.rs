//! Calls that list, examine and remove the volumes of an agent. They are Mezzo extensions, and
//! require gRPC.

use super::Agent;
use crate::error::OperatorError;
use crate::v1::agent::volumes_client::VolumesClient;
use crate::v1::agent::{
    ExamineVolumesRequest, ListVolumesRequest, RemoveVolumeRequest, StoredVolume, VolumeChanges,
};

impl Agent {
    /// Returns the persistent and named volumes of the roles that the caller may view, with their
    /// usage.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn volumes(&self) -> Result<Vec<StoredVolume>, OperatorError> {
        let answer =
            VolumesClient::new(self.channel("ListVolumes")?).list(ListVolumesRequest {}).await;
        Ok(answer.map_err(|status| self.status_error("ListVolumes", status))?.into_inner().volumes)
    }

    /// Returns the changes in the persistent volumes of tasks with `lifecycle.watch_volumes` since
    /// their starts.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent has Mezzo 0.3 or older, the caller may not access
    /// all sandboxes, or the connection is lost.
    pub async fn examine_volumes(
        &self,
        request: ExamineVolumesRequest,
    ) -> Result<VolumeChanges, OperatorError> {
        let answer = VolumesClient::new(self.channel("ExamineVolumes")?).examine(request).await;
        Ok(answer.map_err(|status| self.status_error("ExamineVolumes", status))?.into_inner())
    }

    /// Deletes a named volume with its data. For a persistent volume, use
    /// [`crate::Master::destroy_volumes`].
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the volume is unknown or in use, the caller lacks the
    /// permission `destroy_volumes`, or the connection is lost.
    pub async fn remove_named_volume(&self, role: &str, name: &str) -> Result<(), OperatorError> {
        let request = RemoveVolumeRequest { role: role.to_owned(), name: name.to_owned() };
        let answer = VolumesClient::new(self.channel("RemoveVolume")?).remove(request).await;
        answer.map(drop).map_err(|status| self.status_error("RemoveVolume", status))
    }
}
