//! The master's requests to resolve or download an image, or to check a launch.

use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_agent_containerizer::Containerizer;
use mezzo_proto::internal::v1::{ImagePrepared, PrepareImage};
use mezzo_proto::v1::master::PrepareImageResponse;
use mezzo_proto::v1::master::prepare_image_response::Outcome;
use tokio::task::JoinSet;
use tracing::Instrument;

use crate::store_disk::StoreDisk;

/// Answers one request.
pub(crate) type Responder =
    Arc<dyn Fn(PrepareImage) -> BoxFuture<'static, PrepareImageResponse> + Send + Sync>;

/// Returns the responder of a running agent.
pub(crate) fn responder(containers: Containerizer, store_disk: StoreDisk) -> Responder {
    let images = containers.image_preparer();
    Arc::new(move |mut request| {
        let Some(launch) = request.launch.take() else {
            let images = images.clone();
            return Box::pin(async move { images.prepare(request).await });
        };

        store_disk.refresh();
        let containers = containers.clone();
        Box::pin(async move {
            let refusal = containers.refusal(request.principal, request.role, launch).await;
            PrepareImageResponse {
                outcome: Outcome::Done.into(),
                refusal: refusal.unwrap_or_default(),
                ..PrepareImageResponse::default()
            }
        })
    })
}

/// The running requests of one link; the master limits their number. Dropping the value cancels
/// the requests, because their answers could reach no caller.
pub(super) struct ImageRequests {
    responder: Responder,
    running: JoinSet<ImagePrepared>,
}

impl ImageRequests {
    pub(super) fn new(responder: Responder) -> Self {
        Self { responder, running: JoinSet::new() }
    }

    pub(super) fn start(&mut self, request: PrepareImage) {
        let id = request.id;
        let response = (self.responder)(request);
        let answer = async move { ImagePrepared { id, response: Some(response.await) } };
        self.running.spawn(answer.in_current_span());
    }

    /// Waits for the next answer. Returns `None` if no request is running. Cancel-safe.
    pub(super) async fn next_answer(&mut self) -> Option<ImagePrepared> {
        loop {
            match self.running.join_next().await? {
                Ok(answer) => return Some(answer),
                Err(error) => tracing::error!(%error, "could not prepare an image"),
            }
        }
    }
}
