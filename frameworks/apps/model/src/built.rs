//! Messages of the API for the images that the cluster builds and keeps.

use std::collections::BTreeSet;

use mezzo_builds::BuiltImage;
use mezzo_types::IMAGE_HOLDERS_MAX;
use serde::{Deserialize, Serialize};

use crate::{PathId, Timestamp};

/// Returns the built image with this name, or `None` for any other image.
pub fn built_image(name: &str) -> Option<BuiltImage> {
    if name.starts_with(BuiltImage::SCHEME) { name.parse().ok() } else { None }
}

/// Returns the addresses that a launch should name for an image with these holders. An agent tries
/// them in any order, so silent holders are named only as the last resort.
pub fn holder_addresses(holders: &[ImageHolder]) -> Vec<String> {
    let is_served = holders.iter().any(|holder| holder.state.serves());
    let usable = holders.iter().filter(|holder| holder.state.serves() || !is_served);
    usable.flat_map(|holder| &holder.addresses).take(IMAGE_HOLDERS_MAX).cloned().collect()
}

/// A request to keep the image that a build task has left in its sandbox. Repeating the request is
/// safe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct KeepImage {
    pub role: String,
    /// The last segment of the image's name.
    pub name: String,
    /// The client's hash of the sources, by which a later lookup finds the image. It has 1 to 128
    /// ASCII letters, digits and colons.
    pub source_hash: String,
    pub task: BuildTaskId,
}

/// The ids of the task that has built an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct BuildTaskId {
    pub agent_id: String,
    pub framework_id: String,
    pub task_id: String,
}

/// The question whether sources need a build. Its fields are the parameters of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceQuery {
    pub role: String,
    pub name: String,
    pub source_hash: String,
    /// The app that is to get the image. The same sources can give several images, for example with
    /// a newer base image, and the app then keeps the image that it has.
    pub app: Option<PathId>,
}

/// The answer to a [`SourceQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageLookup {
    /// The image of these sources, if an agent can serve it.
    pub image: Option<BuiltImage>,
    /// The id of the working agent that has built the latest image of this name, or else of the
    /// role. That agent has the cache.
    pub builder: Option<String>,
}

/// An image of which agents keep copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeptImage {
    pub image: BuiltImage,
    /// Size of all blobs, including the blobs that other images share.
    pub bytes: u64,
    /// The architecture as agents report it, such as `x86_64`.
    pub architecture: String,
    pub built_at: Timestamp,
    pub state: ImageState,
    pub holders: Vec<ImageHolder>,
    /// Number of copies that the image should have on active agents: three, or fewer in a smaller
    /// cluster. An expendable image needs one copy, and no copy after a copy has given way.
    pub wanted_copies: u32,
    /// The reason why the latest copy has failed, if trying other agents has not helped.
    pub copy_error: Option<String>,
    /// The apps and jobs whose newest release, or last working release, names the image.
    pub used_by: BTreeSet<PathId>,
    /// The other apps and jobs that need the image for a rollback.
    pub kept_for: BTreeSet<PathId>,
    /// True if the image stays until another image of its name is pinned, or a user removes it.
    pub pinned: bool,
    /// The time at which the image is removed, unless an app uses it before.
    pub expires_at: Option<Timestamp>,
}

impl KeptImage {
    /// Returns the [addresses](holder_addresses) that a launch should name.
    pub fn holder_addresses(&self) -> Vec<String> {
        holder_addresses(&self.holders)
    }
}

/// The safety of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageState {
    /// The image has its wanted copies.
    Complete,
    /// Agents can download the image, but copies are missing.
    Degraded,
    /// No agent that answers has a copy. New instances fail, except where the image is unpacked.
    Lost,
}

/// An agent that has a copy of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageHolder {
    pub agent_id: String,
    /// The name that `mezzo agents` shows.
    pub name: String,
    /// The addresses of the agent's API, each as `HOST:PORT`.
    pub addresses: Vec<String>,
    pub state: HolderState,
}

/// The condition of an agent that has a copy, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HolderState {
    Active,
    /// The agent is deactivated or drained. It serves its copies, which are being replaced.
    Draining,
    /// The agent has stopped answering a short time ago. Its copies are not replaced yet.
    Silent,
    /// The master has given up waiting for the agent. Its copies are being replaced.
    Unreachable,
}

impl HolderState {
    /// Returns whether other agents can download from the holder.
    pub fn serves(self) -> bool {
        matches!(self, HolderState::Active | HolderState::Draining)
    }
}

/// The bytes of the images of a top-level role and its sub-roles. A blob that several images of a
/// role share counts once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageUsage {
    pub role: String,
    pub bytes: u64,
    pub bytes_max: u64,
    /// The part of `bytes` that only old releases need, and that gives way to new images.
    #[serde(default)]
    pub expendable_bytes: u64,
}

/// An image that apps name and that no agent can serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LostImage {
    pub image: BuiltImage,
    /// The apps and jobs whose newest release, or last working release, names the image.
    pub apps: BTreeSet<PathId>,
    /// The names of the holders that may still return.
    pub absent_holders: Vec<String>,
}

/// The health of the images that a caller may view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageReport {
    pub lost: Vec<LostImage>,
    /// The images in the state [`ImageState::Degraded`].
    pub degraded: Vec<KeptImage>,
    /// The top-level roles that have images.
    pub usages: Vec<ImageUsage>,
}
