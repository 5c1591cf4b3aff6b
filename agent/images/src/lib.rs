//! The container images of an agent: references, registries, the unpacker and the layer store. The
//! crate knows nothing about tasks.
//!
//! - [`Images::pull`] turns a [`Reference`] into an [`Image`]: read-only layer directories for an
//!   overlay mount, and the image's configuration.
//! - A lease protects data from garbage collection. An [`Image`] value acts as a lease until it is
//!   dropped. [`Images::hold`] adds a lease that survives a restart.
//! - [`Images::collect`] and [`Images::prune`] remove data without a lease.
//! - [`Images::cached_file`] caches files downloaded for tasks' URIs, with the same leases and
//!   garbage collection.
//! - [`KeptImages`] keeps the images that the cluster has built, and copies them between agents.
//! - [`TarReader`] reads untrusted tar archives, also those of tasks' URIs.
//!
//! # Directory
//! | Path | Content |
//! |---|---|
//! | `records/` | Records of layers, images, leases and cached files |
//! | `layers/N/` | An unpacked layer; `layers/0` is reserved for the containerizer's own layer |
//! | `blobs/` | Downloads that are incomplete or not unpacked yet |
//! | `files/N` | A cached file |
//! | `kept/` | The blobs and records of built images, which garbage collection never removes |
//! | `programs/` | restic and Buildah, for the images `builtin://backup` and `builtin://build` |
//!
//! Data is synced before its record is written, and data without a record is deleted when the store
//! opens. A crash or a power loss therefore never leaves a partial layer in use.
//!
//! # Tenants
//! Tenants share layers, and a tenant may run a registry that lies. Knowing a digest must not give
//! access to content:
//!
//! - An image that was pulled with a task's credentials is served from the cache only to requests
//!   with the same credentials. Any other request must first get the manifest from the registry.
//!   If the registry fails, an owner and role still get a digest that they have obtained before.
//! - A stored layer is reused without a download only if the same registry host once delivered the
//!   same blob, and now confirms that the requester may read that blob. Any other source must
//!   deliver the content.
//! - A built image is served only to its own role. A blob that a role has delivered is reused only
//!   for that role.
//! - A layer enters the store only after its content matched its diff ID, so no source can poison
//!   the cache.
//!
//! # Modules
//! - Names and documents: `reference`, `digest`, `manifest`, `image_config`, `users`.
//! - Sources: `registry`, `local`, `appc`, `builtin`, `lookups` (of host names).
//! - Work: `pull`, `unpack`, `store`, `kept`.

mod appc;
mod budget;
mod builtin;
mod config;
mod digest;
mod image;
mod image_config;
mod images;
mod kept;
mod local;
mod lookups;
mod manifest;
mod pull;
mod reference;
mod registry;
mod store;
mod sync;
mod unpack;
mod users;

pub use appc::AppcError;
pub use builtin::BuiltinError;
pub use config::ImagesConfig;
pub use image::Image;
pub use image_config::{HealthConfig, ImageConfig};
pub use images::Images;
pub use kept::{BlobId, BlobReader, KeepError, KeepRequest, KeptImage, KeptImages, Layout};
pub use local::LocalError;
pub use lookups::{LookupLimits, NameResolver};
pub use manifest::ManifestError;
pub use mezzo_conda::Location as PackageLocation;
pub use mezzo_restic::Source as ResticSource;
pub use mezzo_tls::https_config;
pub use pull::{Progress, PullError, PullRequest};
pub use reference::{Reference, ReferenceError};
pub use registry::{CredentialsError, HolderError, HostsError, RegistryError, RegistryFault};
pub use store::{
    CacheError, CachedFile, ImageSummary, PruneSummary, Recent, RemoveError, SpaceSource,
    StoreError, StoreUsage,
};
pub use unpack::{
    DirectoryCopy, Entry as TarEntry, Kind as TarEntryKind, TarReader, UnpackError, UnpackLimits,
    unpack,
};
pub use users::{ImageUser, UserError};
