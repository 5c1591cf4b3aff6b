//! Has agents resolve the tags of a plan, outside the leader's loop, as `secrets` does for secrets.

use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_apps_core::{FoundImage, FoundImages, ImageQuery, ImageQuestion};
use mezzo_sdk::{ImageError, Master, v1};
use mezzo_types::AgentId;
use tokio::time::{Instant, timeout_at};

/// Maximum time for all tags of one request.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of tags that are resolved at once.
const CONCURRENCY: usize = 8;

/// Returns an answer for each tag of the query.
pub(super) async fn resolve(master: &Master, query: ImageQuery) -> FoundImages {
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let lookups = query.into_iter().map(|(question, (image, agents))| async move {
        let found = match timeout_at(deadline, ask(master, &question, &image, &agents)).await {
            Ok(Ok(found)) => found,
            Ok(Err(ImageError::Refused(cause))) => FoundImage::Refused(cause),
            Ok(Err(error)) => FoundImage::NoAnswer(error.to_string()),
            Err(_) => {
                FoundImage::NoAnswer(format!("no answer within {} s", RESOLVE_TIMEOUT.as_secs()))
            }
        };
        (question, found)
    });
    stream::iter(lookups).buffer_unordered(CONCURRENCY).collect().await
}

async fn ask(
    master: &Master,
    ImageQuestion { role, inspects, .. }: &ImageQuestion,
    image: &v1::Image,
    agents: &[AgentId],
) -> Result<FoundImage, ImageError> {
    if *inspects {
        return Ok(FoundImage::Details(master.inspect_image(role, image, agents).await?.details));
    }
    let digest = master.resolve_image(role, image, agents).await?;
    Ok(digest.map_or(FoundImage::Local, FoundImage::Digest))
}
