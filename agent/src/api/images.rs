//! Operator calls on the image store. All of them need the permission `prune_images`.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use http::StatusCode;
use mezzo_access::{AuditGuard, Caller};
use mezzo_agent_containerizer::describe_pull;
use mezzo_agent_images::{ImageSummary, Images, Progress, PullRequest, Reference, RemoveError};
use mezzo_authorization::Action;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::{
    ListImagesResponse, PruneImagesResponse, PullImageProgress, StoredImage,
};
use mezzo_telemetry::chain;
use mezzo_types::ImageRequest;
use tokio::sync::{mpsc, watch};
use tokio::task;
use tracing::Instrument;

use super::encoding::HttpError;

/// Minimum time between two progress reports of a pull.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn list(
    images: &Images,
    caller: &Caller,
) -> Result<ListImagesResponse, HttpError> {
    caller.check(Action::PruneImages, None)?;
    let summaries = run_blocking(images, |images| images.list().map_err(internal_error)).await?;
    let to_proto = |ImageSummary { name, digest, size_bytes, last_used_unix_secs, in_use }| {
        StoredImage { name, digest, size_bytes, last_used_unix_secs, in_use }
    };
    Ok(ListImagesResponse { images: summaries.into_iter().map(to_proto).collect() })
}

/// Starts pulling an image, and returns a receiver of progress reports. The registry is contacted
/// even if the image is already stored. The last report has the digest. Dropping the receiver
/// cancels the pull.
pub(super) fn pull(
    images: &Images,
    caller: &Caller,
    name: &str,
) -> Result<mpsc::Receiver<Result<PullImageProgress, HttpError>>, HttpError> {
    let audit_guard = AuditGuard::new(caller, format!("PULL_IMAGE {name}"));
    let reference = match authorize_and_parse(caller, name) {
        Ok(reference) => reference,
        Err(error) => return audit(audit_guard, Err(error)),
    };

    let (progress, mut updates) = watch::channel(Progress::default());
    let request = PullRequest {
        reference: reference.clone(),
        always_pull: true,
        credentials: None,
        owner: caller.name().unwrap_or_default().to_owned(),
        role: String::new(),
        holders: Vec::new(),
        progress: Some(progress),
    };

    let images = images.clone();
    let (reports, receiver) = mpsc::channel(1);
    let pull = async move {
        let report = async {
            while updates.changed().await.is_ok() {
                let message = describe_pull(&reference, &updates.borrow_and_update());
                // Drop this progress report if the caller is not keeping up.
                let _ = reports.try_send(Ok(PullImageProgress { message, digest: String::new() }));
                tokio::time::sleep(PROGRESS_INTERVAL).await;
            }
            std::future::pending::<()>().await;
        };
        let pulled = tokio::select! {
            pulled = pin!(images.pull(request)) => pulled,
            () = reports.closed() => return,
            () = report => return,
        };

        let final_report =
            pulled.map_err(|error| http_error(StatusCode::CONFLICT, &error)).map(|image| {
                let message = format!("Pulled image {}", image.reference());
                PullImageProgress { message, digest: image.digest().to_owned() }
            });
        // Ignore a failed send: the caller may have disconnected.
        let _ = reports.send(audit(audit_guard, final_report)).await;
    };

    tokio::spawn(pull.in_current_span());
    Ok(receiver)
}

pub(super) async fn remove(images: &Images, caller: &Caller, name: &str) -> Result<(), HttpError> {
    let audit_guard = AuditGuard::new(caller, format!("REMOVE_IMAGE {name}"));
    let reference = match authorize_and_parse(caller, name) {
        Ok(reference) => reference,
        Err(error) => return audit(audit_guard, Err(error)),
    };
    let remove = move |images: &Images| {
        images.remove(&reference).map_err(|error| match error {
            RemoveError::NotFound { .. } => http_error(StatusCode::NOT_FOUND, &error),
            RemoveError::InUse { .. } => http_error(StatusCode::CONFLICT, &error),
            _ => internal_error(error),
        })
    };
    audit(audit_guard, run_blocking(images, remove).await)
}

/// Removes all unused images except those named in `excluded`.
pub(super) async fn prune(
    images: &Images,
    caller: &Caller,
    excluded: Vec<String>,
) -> Result<PruneImagesResponse, HttpError> {
    let audit_guard = AuditGuard::new(caller, "PRUNE_IMAGES".to_owned());
    if let Err(denied) = caller.check(Action::PruneImages, None) {
        return audit(audit_guard, Err(denied.into()));
    }
    let prune = move |images: &Images| {
        let excluded = excluded.iter().map(|name| parse(name)).collect::<Result<Vec<_>, _>>()?;
        let pruned = images.prune(&excluded).map_err(internal_error)?;
        Ok(PruneImagesResponse { images: pruned.images as u64, bytes: pruned.bytes })
    };
    audit(audit_guard, run_blocking(images, prune).await)
}

/// Returns the names in the `excluded_images` of PRUNE_IMAGES.
pub(super) fn image_names(images: &[v1::Image]) -> Vec<String> {
    let docker = images.iter().filter_map(|image| Some(image.docker.as_ref()?.name.clone()));
    let appc = images.iter().filter_map(|image| ImageRequest::appc_name(image.appc.as_ref()?).ok());
    docker.chain(appc).collect()
}

fn authorize_and_parse(caller: &Caller, name: &str) -> Result<Reference, HttpError> {
    caller.check(Action::PruneImages, None)?;
    parse(name)
}

fn parse(name: &str) -> Result<Reference, HttpError> {
    name.parse().map_err(|error| http_error(StatusCode::BAD_REQUEST, &error))
}

async fn run_blocking<T: Send + 'static>(
    images: &Images,
    work: impl FnOnce(&Images) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let images = images.clone();
    task::spawn_blocking(move || work(&images)).await.map_err(internal_error)?
}

fn audit<T>(audit_guard: AuditGuard, outcome: Result<T, HttpError>) -> Result<T, HttpError> {
    audit_guard.log_outcome(&outcome.as_ref().map_err(|error| error.message.trim_end()));
    outcome
}

fn internal_error(error: impl Error) -> HttpError {
    http_error(StatusCode::INTERNAL_SERVER_ERROR, &error)
}

fn http_error(code: StatusCode, error: &impl Error) -> HttpError {
    HttpError { code, message: chain(error).to_string() }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use mezzo_agent_images::ImagesConfig;
    use mezzo_authorization::Acls;

    use super::*;

    /// The attack: a caller without permissions disconnects while its request waits. The audit log
    /// then records an interrupted request, and such lines are not rate-limited.
    #[test]
    fn denies_removal_and_pruning_without_waiting() {
        let images = Images::new(ImagesConfig::new("/nonexistent"));
        let caller = Caller::new(None, Acls::closed().into());
        let removed = remove(&images, &caller, "app").now_or_never().expect("does not wait");
        let pruned = prune(&images, &caller, Vec::new()).now_or_never().expect("does not wait");
        for error in [removed.err(), pruned.err()] {
            assert_eq!(error.map(|error| error.code), Some(StatusCode::FORBIDDEN));
        }
    }
}
