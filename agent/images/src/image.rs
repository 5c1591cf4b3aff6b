//! A pulled image.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::budget::Charge;
use crate::digest::Digest;
use crate::image_config::{CONFIG_VERSION, ImageConfig};
use crate::reference::Reference;
use crate::store::Layer;
use crate::users::{Accounts, ImageUser, UserError};

/// Estimated memory overhead of a stored image in the store's in-memory index: `ENTRY_BYTES` per
/// image, plus `LAYER_BYTES` per layer.
const ENTRY_BYTES: usize = 1024;
const LAYER_BYTES: usize = 256;

/// An unpacked image. Garbage collection keeps its layers while this value or a clone exists.
#[derive(Clone)]
pub struct Image {
    pub(crate) reference: Arc<Reference>,
    pub(crate) content: Arc<Content>,
    /// Counts this image against the memory budget of the tenant that requested it. `None` until
    /// `Images::pull` returns the image, and for an image that was recovered after a restart.
    pub(crate) _charge: Option<[Arc<Charge>; 2]>,
}

/// The identity of a stored image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ImageKey {
    /// The reference without tag and digest.
    pub(crate) location: String,
    pub(crate) digest: Digest,
}

/// The data of a stored image. All tags and other references that resolve to the image share this
/// data.
pub(crate) struct Content {
    pub(crate) key: ImageKey,
    config: ImageConfig,
    config_version: u32,
    /// Supersedes an outdated `config`. The `Content` cannot be replaced, because its reference
    /// count tracks its leases.
    pub(crate) refreshed_config: OnceLock<ImageConfig>,
    /// Keeps an unreachable source from delaying every launch.
    pub(crate) has_refresh_failed: AtomicBool,
    pub(crate) accounts: Accounts,
    pub(crate) layers: Vec<Arc<Layer>>,
    /// Approximate memory that the image takes in the store's in-memory index.
    pub(crate) memory_bytes: usize,
    digest: String,
    layer_numbers: Vec<u64>,
}

impl Image {
    pub(crate) fn new(reference: Arc<Reference>, content: Arc<Content>) -> Image {
        Image { reference, content, _charge: None }
    }

    /// Returns the requested reference, with the host of the default registry if it had no host.
    pub fn reference(&self) -> &Reference {
        &self.reference
    }

    /// Returns the digest that pins this image as `NAME@DIGEST`. It is the digest of the image
    /// index, or of the manifest if there is no index. A `docker-archive:` has neither, so its
    /// digest is that of the configuration. The digest of an ACI is that of its uncompressed
    /// archive.
    pub fn digest(&self) -> &str {
        &self.content.digest
    }

    /// Returns the defaults for the image's containers.
    pub fn config(&self) -> &ImageConfig {
        self.content.config()
    }

    /// Returns the layers, bottom first. Each number is the name of a directory in
    /// [`Images::layers_dir`](crate::Images::layers_dir). The numbers are distinct and never 0. An
    /// image has between 0 and 499 layers.
    pub fn layers(&self) -> &[u64] {
        &self.content.layer_numbers
    }

    /// Resolves `user`, `uid`, `user:group` or `uid:gid` in the image's `passwd` and `group` files,
    /// without I/O. An empty user is root, and `root` exists in every image.
    ///
    /// # Errors
    /// Fails if a user or group name is not in the image's files, or if a number is not a valid id.
    pub fn resolve_user(&self, spec: &str) -> Result<ImageUser, UserError> {
        self.content.accounts.resolve(spec)
    }

    /// Resolves group names or ids in the image's `group` file, without I/O.
    ///
    /// # Errors
    /// Fails if a group name is not in the image's `group` file, or if a number is not a valid id.
    pub fn resolve_groups(&self, groups: &[String]) -> Result<Vec<u32>, UserError> {
        self.content.accounts.resolve_groups(groups)
    }
}

impl ImageKey {
    pub(crate) fn new(reference: &Reference, digest: Digest) -> ImageKey {
        ImageKey { location: reference.location.to_string(), digest }
    }
}

impl Content {
    pub(crate) fn new(
        key: ImageKey,
        config: ImageConfig,
        config_version: u32,
        accounts: Accounts,
        layers: Vec<Arc<Layer>>,
    ) -> Content {
        let layer_numbers = layers.iter().map(|layer| layer.number).collect();
        let memory_bytes = ENTRY_BYTES
            + LAYER_BYTES * layers.len()
            + config.memory_bytes()
            + accounts.memory_bytes();
        Content {
            digest: key.digest.to_string(),
            key,
            config,
            config_version,
            refreshed_config: OnceLock::new(),
            has_refresh_failed: AtomicBool::new(false),
            accounts,
            layers,
            memory_bytes,
            layer_numbers,
        }
    }

    pub(crate) fn config(&self) -> &ImageConfig {
        self.refreshed_config.get().unwrap_or(&self.config)
    }

    /// Returns whether an earlier version stored the configuration, which may therefore lack
    /// fields.
    pub(crate) fn is_outdated(&self) -> bool {
        self.config_version() < CONFIG_VERSION
    }

    pub(crate) fn config_version(&self) -> u32 {
        self.refreshed_config.get().map_or(self.config_version, |_| CONFIG_VERSION)
    }

    pub(crate) fn wants_refresh(&self) -> bool {
        self.is_outdated() && !self.has_refresh_failed.load(Ordering::Relaxed)
    }
}

impl fmt::Display for ImageKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.location, self.digest)
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image")
            .field("reference", &format_args!("{}", self.reference))
            .field("digest", &self.digest())
            .field("layers", &self.layers())
            .finish_non_exhaustive()
    }
}
