//! Calls with which a scheduler has agents keep and copy built images. They are Mezzo extensions,
//! and require gRPC. The caller must be the app scheduler, or have the permission `prune_images`.
//! Each call can be repeated.

use mezzo_access::AuthChannel;

use super::Agent;
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::OperatorError;
use crate::v1::agent::built_images_client::BuiltImagesClient;
use crate::v1::agent::{
    CopyImageRequest, KeepImageRequest, KeptImage, ListKeptImagesRequest, ListKeptImagesResponse,
    RemoveKeptImageRequest, SetExpendableImagesRequest,
};

impl Agent {
    /// Has the agent keep the OCI layout that a task has left in its sandbox. The agent continues
    /// if the future is dropped.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the connection is lost, or the agent refuses with a code:
    ///
    /// - 400: the request or the layout is invalid
    /// - 403: the task has another role, or the caller lacks the permission
    /// - 404: the task, its layout or a blob does not exist
    /// - 409: the image is larger than `max_bytes`
    /// - 501: the agent cannot keep images
    /// - 503: the agent has no room for the image
    pub async fn keep_image(&self, request: KeepImageRequest) -> Result<KeptImage, OperatorError> {
        let answer = self.built_images("KeepImage")?.keep(request).await;
        Ok(answer.map_err(|status| self.status_error("KeepImage", status))?.into_inner())
    }

    /// Has the agent keep `image`, which is `mezzo://ROLE/NAME@sha256:HEX`. The agent downloads
    /// missing blobs from `holders`, which are agents as `HOST:PORT`. It continues if the future
    /// is dropped.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the connection is lost, or the agent refuses. The code is
    /// 503 if the agent has no room for the image, and 404 if each holder lacks the image.
    pub async fn copy_image(
        &self,
        image: &str,
        holders: Vec<String>,
    ) -> Result<KeptImage, OperatorError> {
        let request = CopyImageRequest { image: image.to_owned(), holders };
        let answer = self.built_images("CopyImage")?.copy(request).await;
        Ok(answer.map_err(|status| self.status_error("CopyImage", status))?.into_inner())
    }

    /// Has the agent stop keeping `image`. Succeeds if the agent does not keep the image.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn remove_kept_image(&self, image: &str) -> Result<(), OperatorError> {
        let request = RemoveKeptImageRequest { image: image.to_owned() };
        let answer = self.built_images("RemoveKeptImage")?.remove(request).await;
        answer.map(drop).map_err(|status| self.status_error("RemoveKeptImage", status))
    }

    /// Returns the built images that the agent keeps, of all roles, and the size of their disk.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn kept_images(&self) -> Result<ListKeptImagesResponse, OperatorError> {
        let answer = self.built_images("ListKeptImages")?.list(ListKeptImagesRequest {}).await;
        Ok(answer.map_err(|status| self.status_error("ListKeptImages", status))?.into_inner())
    }

    /// Lets the agent remove `images`, in this order, if other work needs their space within the
    /// next two minutes. Unused images other than `needed_images` go first. Returns whether the
    /// agent still keeps all of `images`.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn set_expendable_images(
        &self,
        images: Vec<String>,
        needed_images: Vec<String>,
    ) -> Result<bool, OperatorError> {
        let request = SetExpendableImagesRequest { images, needed_images };
        let answer = self.built_images("SetExpendableImages")?.set_expendable(request).await;
        let answer = answer.map_err(|status| self.status_error("SetExpendableImages", status))?;
        Ok(answer.into_inner().keeps_all)
    }

    fn built_images(
        &self,
        call: &'static str,
    ) -> Result<BuiltImagesClient<AuthChannel>, OperatorError> {
        let client = BuiltImagesClient::new(self.channel(call)?);
        Ok(client.max_decoding_message_size(MAX_MESSAGE_BYTES))
    }
}
