//! The handle through which an agent uses its images.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use mezzo_permits::NestedPermits;
use mezzo_types::top_level_role;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::budget::Budgets;
use crate::config::ImagesConfig;
use crate::image::Image;
use crate::image_config::ImageConfig;
use crate::pull::{Flights, Pull, PullError, PullRequest};
use crate::reference::{Location, Reference};
use crate::registry::{RESOLVE_WAIT, resolve};
use crate::store::{
    Access, CacheError, CachedFile, ImageStore, ImageSummary, LAYERS_DIR, PruneSummary, Reader,
    Recent, RemoveError, StoreError, StoreUsage,
};
use crate::sync::{blocking, with_permit};

/// Maximum number of running calls of [`Images::resolve`] per tenant, and for one of its top-level
/// roles. They have their own limit, so that they do not wait for long downloads.
const RESOLUTIONS_PER_OWNER: usize = 16;
const RESOLUTIONS_PER_ROLE: usize = 12;

/// The images and cached files of an agent. Clones share the store and the running pulls.
///
/// The asynchronous methods need a tokio runtime. All other methods block.
#[derive(Clone)]
pub struct Images(Arc<Shared>);

struct Shared {
    config: Arc<ImagesConfig>,
    store: OnceLock<Arc<ImageStore>>,
    /// Held while the store is being opened, so that only one thread opens it.
    opening: Mutex<()>,
    flights: Flights,
    resolutions: NestedPermits<String, String>,
    budgets: Budgets,
}

impl Images {
    /// Creates the handle without any I/O. The store opens on first use.
    pub fn new(config: ImagesConfig) -> Images {
        Images(Arc::new(Shared {
            config: Arc::new(config),
            store: OnceLock::new(),
            opening: Mutex::default(),
            flights: Flights::new(),
            resolutions: NestedPermits::new(RESOLUTIONS_PER_OWNER, RESOLUTIONS_PER_ROLE),
            budgets: Budgets::default(),
        }))
    }

    /// Returns the directory that contains the layers of [`Image::layers`].
    pub fn layers_dir(&self) -> PathBuf {
        self.0.config.directory.join(LAYERS_DIR)
    }

    /// Returns an image from the cache without any I/O, or pulls it. Concurrent requests for the
    /// same image share one pull, which stops when the last of their futures is dropped. A later
    /// pull resumes the downloads.
    ///
    /// # Errors
    /// Fails if the source refuses the request or stays unavailable after several retries, if the
    /// image is invalid, if the disk is still full after garbage collection, or if the tenant uses
    /// too many images.
    pub async fn pull(&self, request: PullRequest) -> Result<Image, PullError> {
        let request = request.admit()?;
        let store = self.open_store().await?;
        let image = self.obtain(&store, &request).await?;
        let reader = Reader::of(&request.owner, &request.role);
        if store.is_new_reader(&image.content.key, reader) {
            let key = image.content.key.clone();
            blocking(move || store.add_reader(&key, reader)).await;
        }
        self.0.budgets.charge(&request.owner, top_level_role(&request.role), image)
    }

    /// Asks the registry for the digest that a pull would report now, and stores nothing. Returns
    /// `None` if the image has another source than a registry.
    ///
    /// # Errors
    /// Fails if the registry refuses the request, or is still unavailable after one retry.
    pub async fn resolve(&self, request: &PullRequest) -> Result<Option<String>, PullError> {
        let role = top_level_role(&request.role).to_owned();
        let permit = self.0.resolutions.acquire(request.owner.clone(), role).await;

        let reference = self.qualify(request.reference.clone());
        let lookup = resolve(self.0.config.clone(), reference, request.credentials.clone());
        // Boxed, because every launch would otherwise carry the state of this rare request.
        let digest = with_permit(permit, Box::pin(lookup)).await?;
        Ok(digest.map(|digest| digest.to_string()))
    }

    /// Returns the configuration of the image that [`Images::pull`] would return, and its digest if
    /// it comes from a registry. Downloads no layers from a registry, and stores nothing.
    ///
    /// # Errors
    /// Fails if the source refuses the request or is unavailable, or if the image is invalid.
    pub async fn inspect(
        &self,
        request: PullRequest,
    ) -> Result<(Option<String>, ImageConfig), PullError> {
        let request = request.admit()?;
        let role = top_level_role(&request.role).to_owned();
        let permit = self.0.resolutions.acquire(request.owner, role).await;

        let reference = Arc::new(self.qualify(request.reference));
        let is_in_registry = matches!(reference.location, Location::Registry { .. });
        let pull = Pull {
            config: self.0.config.clone(),
            store: self.open_store().await?,
            reference,
            always_pull: request.always_pull,
            access: Access::of(&request.role, request.credentials.as_deref()),
            credentials: request.credentials,
            holders: request.holders,
        };
        let (digest, config) = with_permit(permit, Box::pin(pull.inspect())).await?;
        Ok((is_in_registry.then_some(digest), config))
    }

    /// Protects `images` from garbage collection with a persistent lease. `holder` names the
    /// lease's owner, for example by a container id. Replaces any earlier lease of that holder.
    ///
    /// The lease survives `kill -9`. A power loss may lose the lease, but also ends the containers
    /// that need it.
    ///
    /// # Errors
    /// Fails if the lease cannot be written.
    pub fn hold(&self, holder: &str, images: &[Image]) -> Result<(), StoreError> {
        if images.is_empty() {
            self.release(holder);
            return Ok(());
        }
        self.store()?.hold(holder, images)
    }

    /// Removes the protection from garbage collection that [`Images::hold`] gave to the images of
    /// `holder`, if any. If the change cannot be written to disk, the next [`Images::recover`]
    /// removes the protection.
    pub fn release(&self, holder: &str) {
        if let Ok(Some(store)) = self.existing_store() {
            store.release(holder);
        }
    }

    /// Removes the protection from garbage collection that [`Images::hold`] gave to holders that
    /// are not in `live`. Returns the images of each remaining holder, in the order given to
    /// [`Images::hold`]. Does not create the image store if it is missing.
    ///
    /// # Errors
    /// Fails if an existing store cannot be opened.
    pub fn recover(
        &self,
        live: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Vec<Image>>, StoreError> {
        Ok(self.existing_store()?.map(|store| store.retain_leases(live)).unwrap_or_default())
    }

    /// Lists the stored images by name. An image appears once per tag, or by its digest if it has
    /// no tag.
    ///
    /// # Errors
    /// Fails if an existing store cannot be opened.
    pub fn list(&self) -> Result<Vec<ImageSummary>, StoreError> {
        Ok(self.existing_store()?.map(|store| store.list()).unwrap_or_default())
    }

    /// Removes an image and the layers that only this image uses. If the reference names one of
    /// several tags of the image, only that tag is removed.
    ///
    /// # Errors
    /// Fails if the image is not stored or is in use.
    pub fn remove(&self, reference: &Reference) -> Result<(), RemoveError> {
        let reference = self.qualify(reference.clone());
        match self.existing_store()? {
            Some(store) => store.remove(&reference),
            None => Err(RemoveError::NotFound { name: reference.to_string() }),
        }
    }

    /// Removes all unused images, cached files and partial downloads. Keeps `excluded` and
    /// [`ImagesConfig::excluded_images`].
    ///
    /// # Errors
    /// Fails if the store cannot be opened or written.
    pub fn prune(&self, excluded: &[Reference]) -> Result<PruneSummary, StoreError> {
        let excluded = Vec::from_iter(excluded.iter().map(|image| self.qualify(image.clone())));
        let Some(store) = self.existing_store()? else { return Ok(PruneSummary::default()) };
        store.prune(&excluded)
    }

    /// Runs garbage collection. Removes unused images and cached files according to
    /// [`ImagesConfig::max_age`] and [`ImagesConfig::disk_headroom`]. Also removes the data of
    /// pulls that were abandoned more than an hour ago. Logs failures. Does nothing if the store
    /// was never opened.
    pub fn collect(&self) {
        if let Some(store) = self.0.store.get() {
            store.collect(0);
        }
    }

    /// Removes unused images and cached files, least recently used first, until `bytes` are freed.
    /// Returns the approximate size of the removed data. Logs failures.
    pub fn reclaim(&self, bytes: u64, recent: Recent) -> u64 {
        self.existing_store().ok().flatten().map_or(0, |store| store.reclaim(bytes, recent))
    }

    /// Removes the oldest built image that is [expendable](crate::KeptImages::set_expendable), or
    /// up to `bytes` of the images that go before it. Returns false if there is no such image. Logs
    /// failures.
    pub fn remove_old_release(&self, bytes: u64) -> bool {
        self.0.store.get().is_some_and(|store| store.remove_old_release(bytes))
    }

    /// Returns the disk space of the store, which is zero if the store was never opened.
    pub fn usage(&self) -> StoreUsage {
        self.0.store.get().map(|store| store.usage()).unwrap_or_default()
    }

    /// Returns the time at which the agent has last kept a built image.
    pub fn kept_at(&self) -> Option<Instant> {
        self.0.store.get()?.kept.kept_at()
    }

    /// Returns the cached file of `key`. If there is none, calls `fill` to write it. Other callers
    /// with the same key wait meanwhile; if `fill` fails, the next waiting caller runs its own
    /// `fill`. The key is stored only as a digest.
    ///
    /// # Errors
    /// Fails if `fill` fails, if `is_cancelled` returns true while waiting, or if the file cannot
    /// be stored.
    pub fn cached_file<E>(
        &self,
        key: &str,
        is_cancelled: &dyn Fn() -> bool,
        fill: impl FnOnce(&File) -> Result<(), E>,
    ) -> Result<CachedFile, CacheError<E>> {
        self.store()?.cached_file(key, is_cancelled, fill)
    }

    /// Like [`Images::cached_file`], but returns the resolved path of a directory. `fill` must sync
    /// the content, and returns its size. A holder has one directory, which is protected like the
    /// images of [`Images::hold`].
    ///
    /// # Errors
    /// Fails like [`Images::cached_file`], or if the disk is too full to keep the directory.
    pub fn hold_directory<E>(
        &self,
        holder: &str,
        key: &str,
        is_cancelled: &dyn Fn() -> bool,
        fill: impl FnOnce(&Path) -> Result<u64, E>,
    ) -> Result<PathBuf, CacheError<E>> {
        self.store()?.hold_directory(holder, key, is_cancelled, fill)
    }

    /// Returns the total length of the cached files, without any I/O. Returns 0 if the store was
    /// never opened.
    pub fn cached_file_bytes(&self) -> u64 {
        self.0.store.get().map_or(0, |store| store.cached_file_bytes())
    }

    async fn obtain(
        &self,
        store: &Arc<ImageStore>,
        request: &PullRequest,
    ) -> Result<Image, PullError> {
        let reference = Arc::new(self.qualify(request.reference.clone()));

        // The pull for a rollback may overtake the scheduler's new list of expendable images.
        if let Some(image) = reference.built().cloned() {
            let store = Arc::clone(store);
            blocking(move || store.kept.protect(&image)).await;
        }

        let access = Access::of(&request.role, request.credentials.as_deref());
        if !request.always_pull {
            let stored = match store.cached_image(&reference, access) {
                Some(image) if image.content.wants_refresh() => None,
                Some(image) => Some(image),
                None => self.use_without_registry(store, &reference, request).await,
            };
            if let Some(image) = stored {
                return Ok(image);
            }
        }

        let pull = Pull {
            config: self.0.config.clone(),
            store: store.clone(),
            reference,
            always_pull: request.always_pull,
            credentials: request.credentials.clone(),
            access,
            holders: request.holders.clone(),
        };
        let role = top_level_role(&request.role);
        self.0.flights.join(pull, &request.owner, role, request.progress.clone()).await
    }

    /// Returns a private image by its digest, if the requester has obtained it before and the
    /// registry cannot check the credentials. The store does not know the credentials after a
    /// restart or a new login, which must not take an app down together with its registry.
    async fn use_without_registry(
        &self,
        store: &ImageStore,
        reference: &Arc<Reference>,
        request: &PullRequest,
    ) -> Option<Image> {
        reference.digest?;
        let image = store.image_read_by(reference, Reader::of(&request.owner, &request.role))?;

        match timeout(RESOLVE_WAIT, self.resolve(request)).await {
            Err(_elapsed) => Some(image),
            Ok(Err(error)) if error.is_registry_failure() => Some(image),
            Ok(_) => None,
        }
    }

    pub(crate) fn config(&self) -> &Arc<ImagesConfig> {
        &self.0.config
    }

    pub(crate) async fn open_store(&self) -> Result<Arc<ImageStore>, StoreError> {
        if let Some(store) = self.0.store.get() {
            return Ok(store.clone());
        }
        let images = self.clone();
        blocking(move || images.store().cloned()).await
    }

    pub(crate) fn qualify(&self, reference: Reference) -> Reference {
        reference.qualified(self.0.config.default_host())
    }

    /// Returns the store, and opens or creates it if needed. After a failure, the next call tries
    /// again.
    fn store(&self) -> Result<&Arc<ImageStore>, StoreError> {
        let _opening = self.0.opening.lock();
        if let Some(store) = self.0.store.get() {
            return Ok(store);
        }
        let store = ImageStore::open(&self.0.config)?;
        Ok(self.0.store.get_or_init(|| Arc::new(store)))
    }

    pub(crate) fn existing_store(&self) -> Result<Option<&Arc<ImageStore>>, StoreError> {
        let exists = self.0.store.get().is_some() || ImageStore::exists(&self.0.config.directory)?;
        if !exists {
            return Ok(None);
        }
        self.store().map(Some)
    }
}

impl fmt::Debug for Images {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Images").field("config", &self.0.config).finish_non_exhaustive()
    }
}
