//! The master's requests to resolve or download an image.

use mezzo_agent_containerizer::ImagePreparer;
use mezzo_proto::internal::v1::{ImagePrepared, PrepareImage};
use tokio::task::JoinSet;
use tracing::Instrument;

/// The running requests of one link; the master limits their number. Dropping the value cancels
/// the requests, because their answers could reach no caller.
pub(super) struct ImageRequests {
    preparer: ImagePreparer,
    running: JoinSet<ImagePrepared>,
}

impl ImageRequests {
    pub(super) fn new(preparer: ImagePreparer) -> Self {
        Self { preparer, running: JoinSet::new() }
    }

    pub(super) fn start(&mut self, request: PrepareImage) {
        let preparer = self.preparer.clone();
        let answer = async move {
            ImagePrepared { id: request.id, response: Some(preparer.prepare(request).await) }
        };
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
