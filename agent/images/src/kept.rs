//! The built images that an agent keeps for the cluster.
//!
//! The layer store is a cache, and deletes blobs after unpacking them. A kept image may be the
//! last copy in the cluster, so it stays as blobs until it is removed by name, or is `expendable`.
//!
//! - On the disk: `blobs` (the files), `store` (the records), `intake` (an image on its way in).
//! - Descriptions: `documents` (manifest and configuration), `image` (the record).

mod blobs;
mod documents;
mod error;
mod expendable;
mod image;
mod intake;
mod layout;
mod store;

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use mezzo_builds::BuiltImage;
use mezzo_permits::Permits;
use mezzo_types::top_level_role;

pub use blobs::{BlobId, BlobReader};
pub(crate) use documents::Documents;
pub use error::KeepError;
pub use image::KeptImage;
pub use layout::Layout;
pub(crate) use store::KeptStore;

use crate::images::Images;
use crate::manifest::Descriptor;
use crate::pull::{PullError, Reporter};
use crate::reference::Reference;
use crate::registry::Repository;
use crate::store::{ImageStore, KEPT_DIR, Origin, StoreError};
use crate::sync::blocking;
use intake::Intake;

/// Maximum number of running calls of [`KeptImages::keep`] per top-level role, and likewise of
/// [`KeptImages::copy`]. They have separate limits, so that a build never waits for long copies.
const CALLS_PER_ROLE: usize = 4;

/// The built images that an agent keeps. Cheap to clone.
///
/// The asynchronous methods need a tokio runtime. All other methods block.
#[derive(Clone, Debug)]
pub struct KeptImages {
    images: Images,
    keeps: Arc<Permits<String>>,
    copies: Arc<Permits<String>>,
}

/// The argument of [`KeptImages::keep`].
#[derive(Clone, Debug)]
pub struct KeepRequest {
    /// The role that has built the image, and will own it.
    pub role: String,
    /// The image's name within the role.
    pub name: String,
    /// Maximum size of all blobs of the image, including those that are kept already.
    pub max_bytes: u64,
}

impl KeptImages {
    /// Creates the handle for the store of `images`, without any I/O.
    pub fn new(images: Images) -> KeptImages {
        KeptImages {
            images,
            keeps: Arc::new(Permits::new(CALLS_PER_ROLE)),
            copies: Arc::new(Permits::new(CALLS_PER_ROLE)),
        }
    }

    /// Returns the images in the store at `directory`, without opening that store. Also works while
    /// the agent runs. Skips the records that cannot be read.
    pub fn recorded(directory: &Path) -> Vec<BuiltImage> {
        KeptStore::recorded(&directory.join(KEPT_DIR))
    }

    /// Keeps the single image of an untrusted layout, and returns when it is on the disk. Takes
    /// only those blobs from the layout of which the role has no intact copy. Once begun, continues
    /// if the future is dropped.
    ///
    /// # Errors
    /// Fails if the layout is invalid or too large, or if the disk has no room. Nothing of the
    /// image is kept then.
    pub async fn keep(
        &self,
        request: KeepRequest,
        layout: impl Layout,
    ) -> Result<KeptImage, KeepError> {
        BuiltImage::check_name(&request.role, &request.name)?;
        let permit = self.keeps.acquire(top_level_role(&request.role).to_owned(), 1).await;
        let store = self.images.open_store().await?;

        blocking(move || {
            let _permit = permit;
            keep_layout(Arc::clone(&store), &request, &layout).map_err(|error| match error {
                KeepError::Read { source, .. }
                    if source.kind() == ErrorKind::NotFound && store.is_nearly_full() =>
                {
                    KeepError::Displaced { advice: store.report_lack_of_room() }
                }
                error => error,
            })
        })
        .await
    }

    /// Keeps `image`, and returns when it is on the disk. Downloads missing and damaged layers from
    /// `holders`, which are agents as `HOST:PORT`. Once begun, continues if the future is dropped.
    ///
    /// # Errors
    /// Fails if no holder delivers a blob, or if the disk has no room. Nothing of the image is
    /// kept then.
    pub async fn copy(
        &self,
        image: BuiltImage,
        holders: &[String],
    ) -> Result<KeptImage, KeepError> {
        let permit = self.copies.acquire(top_level_role(image.role()).to_owned(), 1).await;
        let store = self.images.open_store().await?;
        let config = self.images.config().clone();
        let holders = Repository::of_holders(config, image.role(), holders, Reporter::default())?;

        let copy = tokio::spawn(async move {
            let _permit = permit;
            copy_image(store, image, &holders).await
        });
        copy.await.map_err(|_| PullError::Interrupted)?
    }

    /// Stops keeping an image, and deletes the blobs that no other image of the role has. Succeeds
    /// if the image is not kept.
    ///
    /// # Errors
    /// Fails if the image's record cannot be deleted.
    pub fn remove(&self, image: &BuiltImage) -> Result<(), StoreError> {
        match self.images.existing_store()? {
            Some(store) => store.kept.remove(image),
            None => Ok(()),
        }
    }

    /// Returns the kept images in the order of their names. Removes an image that has lost a blob,
    /// and omits an image that the disk cannot read, so that the caller can replace these copies.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn list(&self) -> Result<Vec<KeptImage>, StoreError> {
        match self.images.existing_store()? {
            Some(store) => store.kept.list(),
            None => Ok(Vec::new()),
        }
    }

    /// Lets other work take the space of `images`, in this order, for
    /// [a short time](mezzo_builds::EXPENDABLE_LEASE). The unused images that are not `needed` go
    /// first. Returns whether all of `images` are still kept.
    ///
    /// # Errors
    /// Fails if an existing store cannot be opened.
    pub fn set_expendable(
        &self,
        images: Vec<BuiltImage>,
        needed: Vec<Reference>,
    ) -> Result<bool, StoreError> {
        let needed = needed.into_iter().map(|image| self.images.qualify(image)).collect();
        match self.images.existing_store()? {
            Some(store) => Ok(store.kept.set_expendable(images, needed)),
            None => Ok(images.is_empty()),
        }
    }

    /// Returns the size of the file system that has the images, or would get them.
    pub fn disk_bytes(&self) -> u64 {
        let mut directories = self.images.config().directory.ancestors();
        let disk = directories.find_map(|directory| rustix::fs::statvfs(directory).ok());
        disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize))
    }

    /// Opens a kept blob at `offset`, for another agent. Returns `None` if the blob is not kept.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn open(&self, blob: BlobId, offset: u64) -> Result<Option<BlobReader>, StoreError> {
        match self.images.existing_store()? {
            Some(store) => store.kept.blobs().open(blob, offset),
            None => Ok(None),
        }
    }
}

fn keep_layout(
    store: Arc<ImageStore>,
    request: &KeepRequest,
    layout: &impl Layout,
) -> Result<KeptImage, KeepError> {
    let KeepRequest { role, name, max_bytes } = request;
    let documents = Documents::read(role, store.kept.blobs(), layout)?;
    let name = BuiltImage::new(role, name, &documents.digest().to_string())?;
    let image = KeptImage::new(name, &documents);

    let size_bytes = image.size_bytes();
    if size_bytes > *max_bytes {
        return Err(KeepError::TooLarge { size_bytes, max_bytes: *max_bytes });
    }

    // The build's cache has the layers, and may have to give way to them.
    let layers = documents.layers();
    let files = Vec::from_iter(layers.iter().map(|layer| layout::open_blob(layout, layer.digest)));

    let intake = Intake::begin(store, image, &documents)?;
    for (layer, file) in layers.iter().zip(files) {
        if intake.lacks(layer.digest, layer.size)? {
            intake.add(layer, file?)?;
        }
    }
    intake.commit()
}

async fn copy_image(
    store: Arc<ImageStore>,
    name: BuiltImage,
    holders: &Repository,
) -> Result<KeptImage, KeepError> {
    let documents = Documents::fetch(&name, store.kept.blobs(), holders).await?;
    let layers = documents.layers().to_vec();
    let image = KeptImage::new(name, &documents);
    let intake = Arc::new(blocking(move || Intake::begin(store, image, &documents)).await?);

    let mut copied = Ok(());
    for layer in layers {
        copied = copy_layer(&intake, holders, layer).await;
        if copied.is_err() {
            break;
        }
    }

    // Dropping the intake after a failure deletes files, so it too needs a blocking thread.
    blocking(move || copied.and_then(|()| intake.commit())).await
}

async fn copy_layer(
    intake: &Arc<Intake>,
    holders: &Repository,
    layer: Descriptor,
) -> Result<(), KeepError> {
    let is_needed = blocking({
        let intake = Arc::clone(intake);
        let layer = layer.clone();
        move || -> Result<bool, KeepError> {
            if !intake.lacks(layer.digest, layer.size)? {
                return Ok(false);
            }
            intake.prepare_download(&layer)?;
            Ok(true)
        }
    });
    if !is_needed.await? {
        return Ok(());
    }

    // A pull of the same image may run meanwhile, and shares this download.
    let origin = Origin::new(holders.host(), &layer);
    let download = intake.store().blob(origin);
    let reporter = Reporter::default();
    match holders.download(&layer, intake.store(), &download, &mut reporter.meter()).await {
        Err(error) if error.is_disk_full() => return Err(intake.disk_full_error()),
        downloaded => downloaded?,
    }

    let download = download.lock_owned().await;
    let intake = Arc::clone(intake);
    blocking(move || {
        let file = File::open(download.path()).map_err(StoreError::io("read", download.path()))?;
        let added = intake.add(&layer, file);

        // `discard` keeps a download that is in use.
        drop(download);
        intake.store().discard(&[origin], &[]);
        added
    })
    .await
}
