//! Pulls an image: resolves its reference, obtains its layers and commits it to the store.
//!
//! `flight` lets equal requests share one [`Pull`]. `source` reads the manifest, and `pipeline`
//! downloads and unpacks the layers.
//!
//! A pull has no time limit, and stops when all its tasks are killed. A request is repeated after a
//! minute without data. The digest of a multi-platform image is that of its index. If
//! `--docker-registry` is a directory, `NAME:TAG` is its file `NAME:TAG.tar`. Every framework can
//! use the files in `--image-local-dirs`, whatever their owner and mode.
//!
//! If the registry is down, is silent for 3 s or has deleted a private image, a task that names a
//! digest still starts from a copy that its principal and role have used before. If the registry
//! denies the login, the task fails.

mod error;
mod flight;
mod pipeline;
mod progress;
mod request;
mod source;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub use error::PullError;
pub(crate) use flight::Flights;
pub use progress::Progress;
pub(crate) use progress::{Meter, Reporter};
pub use request::PullRequest;

use crate::config::ImagesConfig;
use crate::image::{Content, Image, ImageKey};
use crate::image_config::{CONFIG_VERSION, ImageConfig};
use crate::reference::Reference;
use crate::registry::{RESOLVE_WAIT, resolve};
use crate::store::{Access, ImageStore, Layer, Recent};
use crate::sync::blocking;
use crate::users::Accounts;
use pipeline::Pipeline;
use source::{PullPlan, Source};

/// Maximum time for which a cached image waits for its configuration to be read again.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// One pull of an image. Concurrent requests for the same image wait for the same pull.
pub(crate) struct Pull {
    pub(crate) config: Arc<ImagesConfig>,
    pub(crate) store: Arc<ImageStore>,
    pub(crate) reference: Arc<Reference>,
    pub(crate) always_pull: bool,
    pub(crate) credentials: Option<Vec<u8>>,
    pub(crate) access: Access,
    pub(crate) holders: Vec<String>,
}

impl Pull {
    async fn run(self, reporter: Reporter) -> Result<Image, PullError> {
        // Check the cache again: another pull may have stored the image while the limit on
        // concurrent pulls delayed this pull.
        if !self.always_pull
            && let Some(image) = self.store.cached_image(&self.reference, self.access)
        {
            if image.content.wants_refresh() {
                self.refresh_cached(&image.content, &reporter).await;
            }
            return Ok(image);
        }

        let source = Source::open(&self, &reporter).await?;
        let key = ImageKey::new(&self.reference, source.digest());
        if let Some(content) = self.store.content(&key) {
            if content.is_outdated() {
                self.refresh(source).await?;
            }
            return self.commit(content).await;
        }

        let plan = source.plan(&self.config).await?;
        tracing::debug!(
            image = %key, layers = plan.steps.len(),
            "read the manifest and the configuration of an image"
        );
        let mut result = self.install(&key, &plan, &reporter).await;

        // After a network failure, keep the downloaded data, so that the next pull can resume from
        // it.
        let keep_data = result.as_ref().is_err_and(PullError::is_transient);
        let store = self.store.clone();
        let origins = plan.origins();
        let chain_ids = plan.chain_ids();
        blocking(move || {
            if !keep_data {
                store.discard(&origins, &chain_ids);
            }
            store.collect(0);
        })
        .await;

        match &result {
            Ok(_) => {
                tracing::info!(image = %self.reference, digest = %key.digest, "pulled an image");
            }
            // Build the error only now, so that it reports the free space after this pull's data
            // was removed.
            Err(error) if error.is_disk_full() => result = self.disk_full_error(&plan),
            Err(_) => {}
        }
        result
    }

    /// Returns the digest and the configuration that the pull would give, without obtaining layers.
    pub(crate) async fn inspect(self) -> Result<(String, ImageConfig), PullError> {
        if !self.always_pull
            && let Some(image) = self.store.cached_image(&self.reference, self.access)
            && !image.content.is_outdated()
        {
            return Ok((image.digest().to_owned(), image.config().clone()));
        }

        let source = Source::open(&self, &Reporter::default()).await?;
        Ok((source.digest().to_string(), source.plan(&self.config).await?.config))
    }

    /// Tries to replace the outdated configuration of a cached image, which stays usable without
    /// its source.
    async fn refresh_cached(mut self, content: &Content, reporter: &Reporter) {
        // The tag may point to another image by now.
        Arc::make_mut(&mut self.reference).digest = Some(content.key.digest);
        let refresh = async {
            let source = Source::open(&self, reporter).await?;
            self.refresh(source).await
        };
        let result = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;

        if content.is_outdated() {
            content.has_refresh_failed.store(true, Ordering::Relaxed);
            tracing::warn!(
                image = %content.key, ?result,
                "could not read the configuration of an image that an earlier version stored; \
                 run it with --always-pull to apply all its settings"
            );
        }
    }

    /// Reads the configuration of a stored image again, and keeps its layers.
    async fn refresh(&self, source: Source) -> Result<(), PullError> {
        let key = ImageKey::new(&self.reference, source.digest());
        let config = source.plan(&self.config).await?.config;
        let store = self.store.clone();
        Ok(blocking(move || store.refresh_config(&key, config)).await?)
    }

    /// Downloads, unpacks and stores a new image. If the disk runs out of space or inodes, removes
    /// all unused data and tries once more.
    async fn install(
        &self,
        key: &ImageKey,
        plan: &PullPlan,
        reporter: &Reporter,
    ) -> Result<Image, PullError> {
        if plan.missing_bytes(&self.store) >= self.store.space()?.total {
            return self.disk_full_error(plan);
        }

        let stored_layers = || plan.chain_ids().into_iter().filter_map(|id| self.store.layer(id));
        // Hold references to the stored layers that this pull needs, so that garbage collection
        // cannot remove those layers meanwhile.
        let mut leases = Vec::from_iter(stored_layers());
        let result = self.attempt(key, plan, reporter).await;
        if !result.as_ref().is_err_and(PullError::is_disk_full) {
            return result;
        }

        reporter.set_retrying(Some("the disk is full; removing unused images".to_owned()));
        leases.extend(stored_layers());
        let store = self.store.clone();
        blocking(move || store.reclaim(u64::MAX, Recent::Remove)).await;
        self.attempt(key, plan, reporter).await
    }

    async fn attempt(
        &self,
        key: &ImageKey,
        plan: &PullPlan,
        reporter: &Reporter,
    ) -> Result<Image, PullError> {
        reporter.start(plan.total_bytes(), plan.steps.len());
        let pipeline = Pipeline::new(self, plan, reporter);
        let layers = pipeline.run().await?;
        let accounts = self.read_accounts(&layers).await?;
        let content =
            Content::new(key.clone(), plan.config.clone(), CONFIG_VERSION, accounts, layers);
        self.commit(Arc::new(content)).await
    }

    fn disk_full_error<T>(&self, plan: &PullPlan) -> Result<T, PullError> {
        Err(PullError::DiskFull {
            directory: self.config.directory.clone(),
            download_bytes: plan.missing_bytes(&self.store),
            available_bytes: self.store.space()?.usable(),
            advice: self.store.report_lack_of_room(),
        })
    }

    async fn read_accounts(&self, layers: &[Arc<Layer>]) -> Result<Accounts, PullError> {
        let layers = self.store.layer_paths(layers);
        let accounts = blocking(move || Accounts::read(&layers)).await;
        accounts.map_err(|error| PullError::Accounts(Arc::new(error)))
    }

    /// Returns whether the reference's tag is stored with the pulled image. In `NAME:TAG@DIGEST`,
    /// only the registry may decide that. Otherwise a requester could redirect the tag for other
    /// tenants.
    async fn may_take_tag(&self) -> bool {
        let Some(digest) = self.reference.digest else { return true };
        if self.reference.tag.is_none() {
            return false;
        }

        let tagged = Reference { digest: None, ..Reference::clone(&self.reference) };
        // The tasks that name only the tag must keep the image that they have had.
        if self.store.contains(&tagged) {
            return false;
        }

        let lookup = resolve(self.config.clone(), tagged, self.credentials.clone());
        let answer = tokio::time::timeout(RESOLVE_WAIT, lookup).await;
        matches!(answer, Ok(Ok(Some(current))) if current == digest)
    }

    async fn commit(&self, content: Arc<Content>) -> Result<Image, PullError> {
        let store = self.store.clone();
        let reference = self.reference.clone();
        let access = self.access;
        let moves_tag = self.may_take_tag().await;
        let (image, ticket) =
            blocking(move || store.commit(reference, access, content, moves_tag)).await?;

        if let Some(ticket) = ticket {
            tracing::debug!(
                image = %self.reference,
                "wrote the records of a pulled image; waiting until they are on disk"
            );
            ticket.await.map_err(|error| PullError::Store(error.into()))?;
        }
        Ok(image)
    }
}
