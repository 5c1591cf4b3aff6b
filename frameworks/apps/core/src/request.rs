//! The circumstances of a change.

use std::collections::BTreeSet;

use mezzo_apps_model::project::ComposeFile;
use mezzo_apps_model::{DeclaredImage, Timestamp};
use mezzo_harms::Confirmation;

use crate::FoundImages;

/// The options and the author of a [`Change`](crate::Change).
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub source: Source,
    pub author: Option<String>,
    pub message: Option<String>,
    pub confirmation: Confirmation,
    /// The time at which the author's command began, if it has taken long.
    pub began_at: Option<Timestamp>,
    /// True if the author waits for the end of a running release.
    pub waits: bool,
    pub compose_file: Option<ComposeFile>,
    /// True to keep all apps as they are if the release fails.
    pub pauses_on_failure: bool,
    /// True if the plan is followed by a [trial](crate::Scheduler::try_out). Like the trial, the
    /// plan then reports each missing image and secret as an error of its app.
    pub must_start: bool,
    /// True if the plan is never started, so that it may name
    /// [unbuilt images](mezzo_apps_model::unbuilt_image).
    pub allows_unbuilt_images: bool,
    /// Set for definitions from a backup, which may name built images that the cluster lacks. The
    /// list has the settings of those images, because no agent can inspect them.
    pub saved_images: Option<Vec<DeclaredImage>>,
    /// Takes the images that the tags name now: for all apps without data, and for the apps with
    /// these ids or last segments.
    pub pull: Option<BTreeSet<String>>,
    /// The answers to the [`image_query`](crate::Plan::image_query) of an earlier plan.
    pub images: FoundImages,
}

/// The way in which a change has reached the scheduler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// A request to `/v2`. No registry is asked, and each app fails alone.
    #[default]
    Marathon,
    /// A request to `/mezzo/v1` that changes single fields or apps.
    Command,
    /// A request to `/mezzo/v1` with whole definitions, which form a project.
    File,
}
