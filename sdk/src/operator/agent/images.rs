//! Calls that manage the container images stored on an agent. They are Mezzo extensions: they
//! require gRPC, and the caller needs the permission `prune_images`.

use mezzo_access::AuthChannel;

use super::Agent;
use crate::error::OperatorError;
use crate::v1::agent::images_client::ImagesClient;
use crate::v1::agent::{
    ImageRequest, ListImagesRequest, PruneImagesRequest, PruneImagesResponse, StoredImage,
};

impl Agent {
    /// Returns the images that the agent has.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn images(&self) -> Result<Vec<StoredImage>, OperatorError> {
        let answer = self.image_store("ListImages")?.list(ListImagesRequest {}).await;
        Ok(answer.map_err(|status| self.status_error("ListImages", status))?.into_inner().images)
    }

    /// Pulls the current version of an image and returns its digest. While the pull advances, calls
    /// `progress` with a human-readable status message about twice a second. Dropping the future
    /// cancels the pull.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent cannot pull the image or the connection is lost.
    /// The error gives the reason.
    pub async fn pull_image(
        &self,
        name: &str,
        mut progress: impl FnMut(&str),
    ) -> Result<String, OperatorError> {
        let pull_error = |status| self.status_error("PullImage", status);
        let request = ImageRequest { name: name.to_owned() };
        let mut reports =
            self.image_store("PullImage")?.pull(request).await.map_err(pull_error)?.into_inner();
        while let Some(report) = reports.message().await.map_err(pull_error)? {
            if !report.digest.is_empty() {
                return Ok(report.digest);
            }
            progress(&report.message);
        }
        self.required_field("PullImage", "digest", None)
    }

    /// Removes an image that no container uses.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    /// [`is_not_found`](OperatorError::is_not_found) is true if the agent does not have the image.
    pub async fn remove_image(&self, name: &str) -> Result<(), OperatorError> {
        let answer =
            self.image_store("RemoveImage")?.remove(ImageRequest { name: name.to_owned() }).await;
        answer.map(drop).map_err(|status| self.status_error("RemoveImage", status))
    }

    /// Removes all images and cached files that no container uses, except the images named in
    /// `excluded`. With Mesos, use [`prune_images`](Self::prune_images).
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn remove_unused_images(
        &self,
        excluded: Vec<String>,
    ) -> Result<PruneImagesResponse, OperatorError> {
        let answer = self.image_store("PruneImages")?.prune(PruneImagesRequest { excluded }).await;
        answer
            .map(tonic::Response::into_inner)
            .map_err(|status| self.status_error("PruneImages", status))
    }

    fn image_store(&self, call: &'static str) -> Result<ImagesClient<AuthChannel>, OperatorError> {
        Ok(ImagesClient::new(self.channel(call)?))
    }
}
