//! The gRPC service of the image store.

use std::pin::Pin;

use futures::stream::{self, Stream};
use mezzo_access::Caller;
use mezzo_agent_images::Images;
use mezzo_proto::v1::agent::{
    ImageRequest, ListImagesRequest, ListImagesResponse, PruneImagesRequest, PruneImagesResponse,
    PullImageProgress, RemoveImageResponse, images_server,
};
use tonic::{Request, Response, Status};

use super::images;
use super::operator_grpc::http_error_status;

#[derive(Debug)]
pub(super) struct Api(pub(super) Images);

#[tonic::async_trait]
impl images_server::Images for Api {
    async fn list(
        &self,
        request: Request<ListImagesRequest>,
    ) -> Result<Response<ListImagesResponse>, Status> {
        images::list(&self.0, &Caller::of(request.extensions()))
            .await
            .map(Response::new)
            .map_err(http_error_status)
    }

    type PullStream = Pin<Box<dyn Stream<Item = Result<PullImageProgress, Status>> + Send>>;

    async fn pull(
        &self,
        request: Request<ImageRequest>,
    ) -> Result<Response<Self::PullStream>, Status> {
        let caller = Caller::of(request.extensions());
        let reports =
            images::pull(&self.0, &caller, &request.get_ref().name).map_err(http_error_status)?;
        let reports = stream::unfold(reports, async |mut reports| {
            Some((reports.recv().await?.map_err(http_error_status), reports))
        });
        Ok(Response::new(Box::pin(reports)))
    }

    async fn remove(
        &self,
        request: Request<ImageRequest>,
    ) -> Result<Response<RemoveImageResponse>, Status> {
        let caller = Caller::of(request.extensions());
        images::remove(&self.0, &caller, &request.get_ref().name)
            .await
            .map_err(http_error_status)?;
        Ok(Response::new(RemoveImageResponse {}))
    }

    async fn prune(
        &self,
        request: Request<PruneImagesRequest>,
    ) -> Result<Response<PruneImagesResponse>, Status> {
        let caller = Caller::of(request.extensions());
        images::prune(&self.0, &caller, request.into_inner().excluded)
            .await
            .map(Response::new)
            .map_err(http_error_status)
    }
}
