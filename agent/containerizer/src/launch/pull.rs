//! Pulls the images of a container, and reports the progress.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use mezzo_agent_container::{ContainerEvent, ContainerSpec, HOST_ID_OF_ROOT, LaunchStage};
use mezzo_agent_fetcher::Fetcher;
use mezzo_agent_images::{Image, Images, Progress, PullError, PullRequest, Reference};
use mezzo_agent_sys::FileAccess;
use mezzo_proto::v1::container_status::ResolvedImage;
use mezzo_telemetry::chain;
use mezzo_types::{ContainerRequest, ImageRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::LaunchError;
use crate::blocking;
use crate::launch_limits::FetchSlots;
use crate::secrets::{Recipient, Secrets};

/// Delay before the first progress report of a pull. An image that is already in the store is ready
/// sooner, and causes no report.
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(100);
/// Pause after the first progress report. Each report is a status update, so the pause doubles up
/// to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The services that a pull needs.
pub(super) struct Services<'a> {
    pub(super) images: &'a Images,
    pub(super) secrets: &'a Secrets,
    pub(super) fetcher: &'a Fetcher,
    pub(super) fetch_slots: &'a FetchSlots,
    pub(super) events: &'a mpsc::Sender<ContainerEvent>,
}

/// Returns the images in the order of [`ContainerRequest::images`]. Dropping the future cancels the
/// pulls.
pub(super) async fn pull_images(
    services: &Services<'_>,
    spec: &Arc<ContainerSpec>,
    request: &ContainerRequest,
) -> Result<Vec<Image>, LaunchError> {
    let images =
        try_join_all(request.images().map(|image| pull(services, spec, image, request.is_docker)))
            .await?;

    if let Some(first) = images.first() {
        let image = request.image.as_ref().map(|_| ResolvedImage {
            name: Some(first.reference().to_string()),
            digest: Some(first.digest().to_owned()),
        });
        // The send fails only if the agent is stopping.
        let _ = services
            .events
            .send(ContainerEvent::Pulled { container: spec.container_id.clone(), image })
            .await;
    }
    Ok(images)
}

/// Returns the images of [`ContainerRequest::seeds`]. The broken image of another service must not
/// fail this launch, so each image has its own result.
pub(super) async fn pull_seeds(
    services: &Services<'_>,
    spec: &Arc<ContainerSpec>,
    request: &ContainerRequest,
) -> Vec<Result<Image, String>> {
    let pulls =
        Vec::from_iter(request.seeds().map(|(_, seed)| pull(services, spec, &seed.image, false)));
    let results = join_all(pulls).await.into_iter();
    results.map(|result| result.map_err(|error| error.message)).collect()
}

/// Pulls an image. If the registry does not deliver it, a Docker container tries a login among its
/// URIs. With this order, the files of containers with public images are downloaded only once.
async fn pull(
    services: &Services<'_>,
    spec: &Arc<ContainerSpec>,
    image: &ImageRequest,
    is_docker: bool,
) -> Result<Image, LaunchError> {
    let reference: Reference =
        image.name.parse().map_err(LaunchError::at_stage(LaunchStage::Image))?;
    let failed = |cause: String| LaunchError {
        stage: LaunchStage::Image,
        message: format!("could not pull image {reference}: {cause}"),
    };

    let mut request = PullRequest {
        reference: reference.clone(),
        always_pull: image.always_pull,
        credentials: credentials(services, spec, image).await?,
        owner: spec.framework.principal.clone().unwrap_or_else(|| spec.framework_id.to_string()),
        role: spec.role(),
        holders: image.holders.clone(),
        progress: None,
    };
    let error = match pull_with_reports(services, spec, request.clone()).await {
        Ok(image) => return Ok(image),
        Err(error) => error,
    };

    let cause = chain(&error).to_string();
    if !is_docker || spec.uris().is_empty() || !matches!(error, PullError::Registry(_)) {
        return Err(failed(cause));
    }

    // The task's URIs may contain a Docker login for the registry.
    let fetcher = services.fetcher.clone();
    let login = in_fetch_slot(services, spec, move |spec, cancellation| {
        // Only the image can name the task's user. Root of a container has no privileges on the
        // host.
        let user = FileAccess { uid: HOST_ID_OF_ROOT, gid: HOST_ID_OF_ROOT, groups: &[] };
        fetcher.docker_config(spec.uris(), Some(user), &spec.tenant(), cancellation)
    });
    match login.await? {
        Ok(Some(config)) => request.credentials = Some(config),
        Ok(None) => return Err(failed(cause)),
        Err(error) => return Err(failed(format!("{cause}; the search for a login {error}"))),
    }

    let pulled = pull_with_reports(services, spec, request).await;
    pulled.map_err(|error| failed(format!("{} (with the fetched login)", chain(&error))))
}

async fn pull_with_reports(
    services: &Services<'_>,
    spec: &ContainerSpec,
    mut request: PullRequest,
) -> Result<Image, PullError> {
    let reference = request.reference.clone();
    let (progress, updates) = watch::channel(Progress::default());
    request.progress = Some(progress);
    let mut pull = pin!(services.images.pull(request));
    tokio::select! {
        biased;
        pulled = &mut pull => pulled,
        () = report_progress(services, spec, &reference, updates) => pull.await,
    }
}

async fn credentials(
    services: &Services<'_>,
    spec: &Arc<ContainerSpec>,
    image: &ImageRequest,
) -> Result<Option<Vec<u8>>, LaunchError> {
    let Some(secret) = image.credentials.clone() else { return Ok(None) };
    let secrets = services.secrets.clone();
    // A secret resolver may be just as slow as a download.
    let value = in_fetch_slot(services, spec, move |spec, cancellation| {
        let recipient = Recipient { framework: &spec.framework, role: &spec.role() };
        secrets.resolve(&secret, recipient, cancellation)
    });
    value.await?.map(Some).map_err(LaunchError::at_stage(LaunchStage::Image))
}

/// Runs blocking `work` within the limit on concurrent downloads.
async fn in_fetch_slot<T: Send + 'static>(
    services: &Services<'_>,
    spec: &Arc<ContainerSpec>,
    work: impl FnOnce(&ContainerSpec, &CancellationToken) -> T + Send + 'static,
) -> Result<T, LaunchError> {
    let _fetch_slot = services.fetch_slots.acquire(&spec.framework_id, &spec.tenant()).await;
    let spec = Arc::clone(spec);
    // End the work when this future is dropped. Otherwise the work would occupy a thread without
    // holding a slot.
    let cancellation = CancellationToken::new();
    let _cancel_on_drop = cancellation.clone().drop_guard();
    Ok(blocking::spawn(move || work(&spec, &cancellation)).await?)
}

/// Emits an event when the pull has begun, and then whenever it has made progress, at growing
/// intervals.
async fn report_progress(
    services: &Services<'_>,
    spec: &ContainerSpec,
    reference: &Reference,
    mut updates: watch::Receiver<Progress>,
) {
    let mut pause = PAUSE_MIN;
    sleep(FIRST_REPORT_DELAY).await;
    updates.mark_changed();
    while updates.changed().await.is_ok() {
        let progress = describe_pull(reference, &updates.borrow_and_update());
        let event = ContainerEvent::Pulling { container: spec.container_id.clone(), progress };
        let _ = services.events.send(event).await;
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Returns a function that takes the number of fetched URIs, and reports it during a slow download
/// for a task in a pod.
pub(super) fn fetch_reporter(
    spec: &ContainerSpec,
    events: &mpsc::Sender<ContainerEvent>,
) -> impl FnMut(usize) {
    let mut reported = Instant::now();
    let mut pause = PAUSE_MIN;
    move |done| {
        if spec.container_id.parent().is_some() && reported.elapsed() >= pause {
            let progress = format!("Fetching files: {done} of {} done", spec.uris().len());
            // A busy agent can do without this report.
            let _ = events.try_send(ContainerEvent::Pulling {
                container: spec.container_id.clone(),
                progress,
            });
            reported = Instant::now();
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
}

/// Describes the progress of a pull in one sentence.
pub fn describe_pull(reference: &Reference, progress: &Progress) -> String {
    if reference.is_builtin() {
        return format!("Preparing image {reference}");
    }

    let Progress { downloaded_bytes, total_bytes, unpacked_layers, total_layers, .. } = progress;
    let megabytes = |bytes: &u64| bytes.div_ceil(1 << 20);
    let state = match &progress.retrying_because {
        Some(cause) => format!("{cause}; trying again"),
        None if *total_layers == 0 => "waiting for the image manifest".to_owned(),
        None => format!(
            "{} of {} MiB downloaded, {unpacked_layers} of {total_layers} layers unpacked",
            megabytes(downloaded_bytes),
            megabytes(total_bytes)
        ),
    };
    format!("Pulling image {reference}: {state}")
}
