//! Has agents keep, copy, remove and list built images.

use std::time::Duration;

use mezzo_apps_core::{ImageAnswer, ImageCall, ImageWork, Scheduler, StoredImage};
use mezzo_apps_model::built::KeepImage;
use mezzo_builds::{BuildTask, BuiltImageError, NEEDED_IMAGES_MAX};
use mezzo_sdk::v1::agent::{KeepImageRequest, KeptImage};
use mezzo_sdk::{Agent, Master, OperatorError, v1};
use mezzo_telemetry::chain;
use tokio::time::timeout;

use super::directory::{Directory, DirectoryError};

/// Maximum time to connect, and to remove or list. The agent's other calls wait meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to keep or copy an image, which allows 20 GiB at 12 MB/s. The connection's pings
/// reveal a dead agent much earlier.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, thiserror::Error)]
enum ImageCallError {
    #[error("the agent did not answer within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Connect(#[from] DirectoryError),
    #[error("{0}")]
    Refused(String),
    #[error("{0}; make the image smaller, or have an administrator raise --image-storage-per-role")]
    TooLarge(String),
    #[error("the agent lacks this call; it needs the scheduler's version, and must run as root")]
    Unsupported,
    #[error(transparent)]
    Request(OperatorError),
    #[error("the agent's answer is invalid")]
    Answer(#[from] BuiltImageError),
}

impl From<OperatorError> for ImageCallError {
    fn from(error: OperatorError) -> ImageCallError {
        match error {
            OperatorError::Refused { code: 501, .. } => ImageCallError::Unsupported,
            // The core names the agent and the step. Only the SDK's text explains a 401.
            OperatorError::Refused { code, message, .. } if code != 401 => {
                ImageCallError::Refused(message)
            }
            error => ImageCallError::Request(error),
        }
    }
}

/// Returns the images of all current definitions, if `work` tells them to an agent.
pub(super) fn needed_images(work: &ImageWork, core: &Scheduler) -> Vec<String> {
    match work {
        ImageWork::SetExpendable(_) => {
            core.needed_images().into_iter().take(NEEDED_IMAGES_MAX).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the agent's answer, or the reason for a failure.
pub(super) async fn run(
    directory: &Directory,
    master: &Master,
    call: &ImageCall,
    needed_images: Vec<String>,
) -> Result<ImageAnswer, String> {
    let calling = async {
        let agent = in_time(ANSWER_TIMEOUT, directory.connect(master, &call.agent)).await?;
        ask(&agent, &call.work, needed_images).await
    };

    calling.await.map_err(|error| {
        let reason = chain(&error).to_string();
        tracing::warn!(agent = %call.agent, reason, "could not {}", describe(&call.work));
        reason
    })
}

async fn ask(
    agent: &Agent,
    work: &ImageWork,
    needed_images: Vec<String>,
) -> Result<ImageAnswer, ImageCallError> {
    match work {
        ImageWork::Keep { request, bytes_max } => {
            let image = in_time(TRANSFER_TIMEOUT, keep(agent, request, *bytes_max)).await?;
            Ok(ImageAnswer::Kept(image))
        }
        ImageWork::Copy { image, holders } => {
            let name = image.to_string();
            in_time(TRANSFER_TIMEOUT, agent.copy_image(&name, holders.clone())).await?;
            Ok(ImageAnswer::Done)
        }
        ImageWork::Remove(image) => {
            in_time(ANSWER_TIMEOUT, agent.remove_kept_image(&image.to_string())).await?;
            Ok(ImageAnswer::Done)
        }
        ImageWork::List => {
            let list = in_time(ANSWER_TIMEOUT, agent.kept_images()).await?;
            // A newer agent may have names that this release cannot read. Those images stay.
            let images = list.images.into_iter().filter_map(|image| stored(image).ok()).collect();
            Ok(ImageAnswer::Listed { images, disk_bytes: list.disk_bytes })
        }
        ImageWork::SetExpendable(images) => {
            let names = images.iter().map(ToString::to_string).collect();
            let setting = agent.set_expendable_images(names, needed_images);
            let keeps_all = in_time(ANSWER_TIMEOUT, setting).await?;
            Ok(if keeps_all { ImageAnswer::Done } else { ImageAnswer::Lacking })
        }
    }
}

async fn keep(
    agent: &Agent,
    image: &KeepImage,
    max_bytes: u64,
) -> Result<StoredImage, ImageCallError> {
    let request = KeepImageRequest {
        role: image.role.clone(),
        name: image.name.clone(),
        framework_id: Some(v1::FrameworkId { value: image.task.framework_id.clone() }),
        task_id: Some(v1::TaskId { value: image.task.task_id.clone() }),
        path: BuildTask::LAYOUT_DIR.to_owned(),
        max_bytes,
    };

    match agent.keep_image(request).await {
        Err(OperatorError::Refused { code: 409, message, .. }) => {
            Err(ImageCallError::TooLarge(message))
        }
        answer => Ok(stored(answer?)?),
    }
}

fn stored(image: KeptImage) -> Result<StoredImage, BuiltImageError> {
    Ok(StoredImage {
        image: image.image.parse()?,
        architecture: image.architecture,
        blobs: image.blobs.into_iter().map(|blob| (blob.digest, blob.size_bytes)).collect(),
    })
}

async fn in_time<T, E: Into<ImageCallError>>(
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, ImageCallError> {
    let result = timeout(limit, step).await.map_err(|_| ImageCallError::Timeout(limit))?;
    result.map_err(Into::into)
}

fn describe(work: &ImageWork) -> String {
    match work {
        ImageWork::Keep { request, .. } => format!("keep {}/{}", request.role, request.name),
        ImageWork::Copy { image, .. } => format!("copy {image}"),
        ImageWork::Remove(image) => format!("remove {image}"),
        ImageWork::List => "list the built images".to_owned(),
        ImageWork::SetExpendable(_) => "name the images of old releases".to_owned(),
    }
}
