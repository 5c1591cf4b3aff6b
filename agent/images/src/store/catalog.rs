//! The stored images: their tags, and who may use them.

use std::fs::File;
use std::sync::Arc;

use mezzo_store::{Batch, Ticket};
use rustix::fs::syncfs;
use serde::{Deserialize, Serialize};

use super::index::{ImageEntry, Index, is_leased, push_bounded};
use super::records::{IMAGES, ImageRecord, LAYERS, LayerRecord, USES, encode};
use super::{ImageStore, StoreError};
use crate::digest::Digest;
use crate::image::{Content, Image, ImageKey};
use crate::image_config::ImageConfig;
use crate::reference::Reference;

/// Maximum number of tags, and of accepted task credentials, to remember per image. Beyond this
/// limit the oldest are forgotten, so a later pull that uses them misses the cache and contacts the
/// registry.
const TAGS_MAX: usize = 64;
const CREDENTIALS_MAX: usize = 64;
/// Maximum number of [`Reader`]s to remember per image. These pairs of principal and role can start
/// a private image while its registry is down. Beyond the limit, the oldest pair needs the registry
/// again.
const READERS_MAX: usize = 64;

/// Identifies the credentials that an image pull uses for the registry. A cached private image is
/// served only to requests with credentials that the registry has accepted for that image and for
/// the same role. So a role cannot use revoked credentials just because another role has used them
/// earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Access {
    /// The request has no task credentials. It reads anonymously or with the agent's own
    /// credentials, which every task may use.
    Public,
    /// The credentials and the role of a task, identified by their digest.
    Task(Digest),
}

impl Access {
    pub(crate) fn of(role: &str, credentials: Option<&[u8]>) -> Access {
        let Some(credentials) = credentials else { return Access::Public };
        // A role contains no space, so the separator is unambiguous.
        Access::Task(Digest::of([role.as_bytes(), b" ", credentials].concat()))
    }
}

/// Identifies an owner and a full role that have obtained a private image. Unlike [`Access`], it
/// reveals nothing about credentials, so it may be written to disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reader(Digest);

impl Reader {
    pub(crate) fn of(owner: &str, role: &str) -> Reader {
        // A role contains no space, so the separator is unambiguous.
        Reader(Digest::of(format!("{role} {owner}")))
    }
}

/// A stored image, as [`Images::list`](crate::Images::list) reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSummary {
    /// The image's name, in the syntax of an image reference such as `docker.io/library/alpine:3`.
    pub name: String,
    /// See [`Image::digest`].
    pub digest: String,
    /// Approximate disk usage, including the layers that other images share.
    pub size_bytes: u64,
    /// Time at which the image was last requested or released.
    pub last_used_unix_secs: u64,
    /// True if the image is in use, for example by a container, so that garbage collection cannot
    /// remove it.
    pub in_use: bool,
}

impl ImageStore {
    /// Looks up an image in the cache, without any I/O. Finds the image only if it was pulled
    /// before without task credentials, or with the task credentials that `access` identifies.
    pub(crate) fn cached_image(&self, reference: &Arc<Reference>, access: Access) -> Option<Image> {
        let mut index = self.index.lock();
        let entry = index.find(reference).filter(|entry| entry.admits(access))?;
        entry.mark_used();
        Some(Image::new(reference.clone(), entry.content.clone()))
    }

    /// Looks up a private image that `reader` has obtained before, without any I/O.
    pub(crate) fn image_read_by(
        &self,
        reference: &Arc<Reference>,
        reader: Reader,
    ) -> Option<Image> {
        let mut index = self.index.lock();
        let entry = index.find(reference).filter(|entry| entry.readers.contains(&reader))?;
        entry.mark_used();
        Some(Image::new(reference.clone(), entry.content.clone()))
    }

    /// Returns whether [`ImageStore::add_reader`] is needed, without any I/O.
    pub(crate) fn is_new_reader(&self, key: &ImageKey, reader: Reader) -> bool {
        let index = self.index.lock();
        let entry = index.images.get(key);
        entry.is_some_and(|entry| !entry.is_public && !entry.readers.contains(&reader))
    }

    /// Records that `reader` has obtained an image. Logs a failure, which must not stop a launch.
    pub(crate) fn add_reader(&self, key: &ImageKey, reader: Reader) {
        let mut index = self.index.lock();
        let Some(entry) = index.images.get_mut(key) else { return };
        push_bounded(&mut entry.readers, reader, READERS_MAX);

        let mut batch = Batch::new();
        entry.record(&mut batch);
        if let Err(error) = self.records.write(batch) {
            tracing::warn!(image = %key, %error, "could not record the use of a private image");
        }
    }

    /// Returns a stored image and protects it from garbage collection. Checks no credentials, so
    /// the caller must just have fetched the image's manifest, which proves that the requester may
    /// read the image.
    pub(crate) fn content(&self, key: &ImageKey) -> Option<Arc<Content>> {
        Some(self.index.lock().images.get(key)?.content.clone())
    }

    /// Returns whether any tenant has stored an image under `reference`.
    pub(crate) fn contains(&self, reference: &Reference) -> bool {
        self.index.lock().find(reference).is_some()
    }

    /// Stores a pulled image: syncs its new layers to disk, writes the database records of the
    /// layers and the image, and with `moves_tag` points the reference's tag to the image. If any
    /// record changed, also returns a `Ticket`, with which the caller can wait until the records
    /// are on disk.
    pub(crate) fn commit(
        &self,
        reference: Arc<Reference>,
        access: Access,
        content: Arc<Content>,
        moves_tag: bool,
    ) -> Result<(Image, Option<Ticket>), StoreError> {
        if !self.index.lock().is_durable(&content) {
            let layers = &self.paths.layers;
            let synced = File::open(layers).and_then(|directory| Ok(syncfs(directory)?));
            synced.map_err(StoreError::io("sync", layers))?;
            tracing::debug!(image = %content.key, "synced the layers of an image to disk");
        }

        let mut index = self.index.lock();
        let mut batch = Batch::new();
        let content = index.add_image(content, access, &mut batch);
        if moves_tag {
            index.move_tag(&reference.tag, &content.key, &mut batch);
        }

        let ticket = if batch.is_empty() { None } else { Some(self.records.write_synced(batch)?) };
        Ok((Image::new(reference, content), ticket))
    }

    /// Replaces an outdated configuration. The record is not synced, because the configuration can
    /// be read again.
    pub(crate) fn refresh_config(
        &self,
        key: &ImageKey,
        config: ImageConfig,
    ) -> Result<(), StoreError> {
        let index = self.index.lock();
        if let Some(entry) = index.images.get(key)
            && entry.content.refreshed_config.set(config).is_ok()
        {
            let mut batch = Batch::new();
            entry.record(&mut batch);
            self.records.write_derived(batch)?;
        }
        Ok(())
    }

    pub(crate) fn list(&self) -> Vec<ImageSummary> {
        let mut summaries = Vec::new();
        for (key, entry) in &self.index.lock().images {
            let summary = |name| ImageSummary {
                name,
                digest: key.digest.to_string(),
                size_bytes: entry.content.layers.iter().map(|layer| layer.size_bytes).sum(),
                last_used_unix_secs: entry.last_used_micros / 1_000_000,
                in_use: is_leased(&entry.content),
            };
            summaries.extend(entry.tags.iter().map(|tag| match tag {
                Some(tag) => summary(format!("{}:{tag}", key.location)),
                None => summary(key.location.clone()),
            }));
            if entry.tags.is_empty() {
                summaries.push(summary(key.to_string()));
            }
        }

        summaries.sort_by(|a, b| a.name.cmp(&b.name));
        summaries
    }
}

impl Index {
    fn is_durable(&self, content: &Content) -> bool {
        let mut entries =
            content.layers.iter().filter_map(|layer| self.layers.get(&layer.chain_id));
        entries.all(|entry| entry.is_durable)
    }

    /// Adds an image to the index, unless it is there already, and lets requests with the
    /// credentials `access` use it. The image's layers must already be synced to disk. Returns the
    /// content that the index now holds.
    fn add_image(
        &mut self,
        content: Arc<Content>,
        access: Access,
        batch: &mut Batch,
    ) -> Arc<Content> {
        let is_new = !self.images.contains_key(&content.key);
        if is_new {
            for layer in &content.layers {
                let Some(entry) = self.layers.get_mut(&layer.chain_id) else { continue };
                entry.is_durable = true;
                let origins = entry.origins.clone();
                let record =
                    LayerRecord { number: layer.number, size_bytes: layer.size_bytes, origins };
                batch.add_put(LAYERS, layer.chain_id.to_string(), encode(&record));
            }
            for older in self.images_at(&content.key.location) {
                older.successors = older.successors.saturating_add(1);
            }
        }

        let entry = self.images.entry(content.key.clone()).or_insert_with(|| ImageEntry {
            content,
            tags: Vec::new(),
            is_public: false,
            credentials: Vec::new(),
            readers: Vec::new(),
            last_used_micros: 0,
            successors: 0,
        });

        let was_public = entry.is_public;
        match access {
            Access::Public => entry.is_public = true,
            Access::Task(digest) => push_bounded(&mut entry.credentials, digest, CREDENTIALS_MAX),
        }
        entry.mark_used();

        if is_new || entry.is_public != was_public {
            entry.record(batch);
        }
        entry.content.clone()
    }

    fn move_tag(&mut self, tag: &Option<String>, image: &ImageKey, batch: &mut Batch) {
        for entry in self.images_at(&image.location) {
            match (entry.content.key == *image, entry.tags.contains(tag)) {
                (true, false) => push_bounded(&mut entry.tags, tag.clone(), TAGS_MAX),
                (false, true) => entry.tags.retain(|other| other != tag),
                _ => continue,
            }
            entry.record(batch);
        }
    }
}

impl ImageEntry {
    fn admits(&self, access: Access) -> bool {
        self.is_public
            || matches!(access, Access::Task(digest) if self.credentials.contains(&digest))
    }

    pub(super) fn record(&self, batch: &mut Batch) {
        let Content { key, accounts, layers, .. } = &*self.content;
        let record = ImageRecord {
            location: key.location.clone(),
            digest: key.digest,
            tags: self.tags.clone(),
            is_public: self.is_public,
            readers: self.readers.clone(),
            layers: layers.iter().map(|layer| layer.chain_id).collect(),
            config: self.content.config().clone(),
            config_version: self.content.config_version(),
            accounts: accounts.clone(),
        };
        batch.add_put(IMAGES, key.to_string(), encode(&record));
        self.record_use(batch);
    }

    pub(super) fn record_use(&self, batch: &mut Batch) {
        batch.add_put(USES, self.content.key.to_string(), encode(&self.last_used_micros));
    }
}
