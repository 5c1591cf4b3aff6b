//! Errors of the requests about built images.

use mezzo_apps_model::PathId;
use mezzo_builds::{BuiltImage, BuiltImageError};
use mezzo_limits::Excess;
use mezzo_text::bytes;
use mezzo_types::{AgentId, PRIMARY_ZONE};

/// The reason why an image was not kept, pinned or removed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ImageError {
    #[error("the image {0} does not exist; `mezzo images ls` lists the built images")]
    Unknown(BuiltImage),
    #[error(transparent)]
    InvalidName(#[from] BuiltImageError),
    #[error("invalid sourceHash: it must have 1 to {0} ASCII letters, digits and colons")]
    InvalidSourceHash(usize),
    #[error("{app} uses the image {image}; give the app another image, or remove the app first")]
    InUse { image: BuiltImage, app: PathId },
    #[error("a rollback of {app} needs the image {image}; --force gives that rollback up")]
    NeededForRollback { image: BuiltImage, app: PathId },
    #[error(
        "no image is removed while apps are held, launches are off, or agents are returning after \
         a restore of the masters; `mezzo status` shows the cause"
    )]
    Recovering,
    #[error(
        "the image needs {} more, but the role {role} already uses {} of its {} for images; \
         remove old images of `mezzo images ls` with `mezzo images rm --force`, or raise the app \
         scheduler's --image-storage-per-role",
        bytes(*.added_bytes), bytes(*.used_bytes), bytes(*.bytes_max)
    )]
    OverLimit { role: String, added_bytes: u64, used_bytes: u64, bytes_max: u64 },
    #[error(
        "the role {role} already has {count_max} images; remove old images of `mezzo images ls` \
         with `mezzo images rm --force`"
    )]
    TooManyImages { role: String, count_max: usize },
    #[error("the scheduler cannot store the image's record: {0}; remove apps or images")]
    StoreFull(Excess),
    #[error("only the app scheduler named {PRIMARY_ZONE} keeps built images; use a registry")]
    OtherScheduler,
    #[error("the task's image is already being kept with another name or hash; wait for that")]
    OtherRequest,
    #[error("the role {role} already waits for {count_max} images; try again when one is kept")]
    TooManyBuilds { role: String, count_max: usize },
    #[error("the agent {0} has left the cluster; build again")]
    UnknownAgent(AgentId),
    #[error("{agent} could not keep the image: {cause}")]
    NotKept { agent: String, cause: String },
    #[error("the image has no second copy: {0}; build again")]
    NotCopied(String),
}
