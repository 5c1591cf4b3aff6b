//! The content of the store, in memory.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use super::blobs::{Blob, Origin};
use super::catalog::Reader;
use super::files::CachedFile;
use super::layers::Layer;
use crate::digest::Digest;
use crate::image::{Content, Image, ImageKey};
use crate::reference::Reference;

/// The in-memory index of the store. Its size is bounded, because garbage collection limits the
/// number of unused entries.
#[derive(Default)]
pub(super) struct Index {
    /// Layers by ChainID.
    pub(super) layers: HashMap<Digest, LayerEntry>,
    pub(super) images: BTreeMap<ImageKey, ImageEntry>,
    pub(super) blobs: HashMap<Origin, BlobEntry>,
    /// Cached files and directories by the digest of their key.
    pub(super) files: HashMap<Digest, FileEntry>,
    /// The keys of the cached files that are being written.
    pub(super) filling: HashSet<Digest>,
    /// The images that each holder, such as a container, protects from garbage collection. These
    /// leases are stored on disk, so they survive a restart.
    pub(super) leases: BTreeMap<String, Vec<Image>>,
    /// The cached directory of each holder, with the digest of its key. These leases survive a
    /// restart too.
    pub(super) directory_leases: BTreeMap<String, (Digest, CachedFile)>,
}

pub(super) struct LayerEntry {
    pub(super) layer: Arc<Layer>,
    /// The registry blobs that were verified to contain this layer.
    pub(super) origins: Vec<Origin>,
    /// False until the layer is synced and has a record.
    pub(super) is_durable: bool,
    pub(super) last_used_micros: u64,
}

pub(super) struct ImageEntry {
    pub(super) content: Arc<Content>,
    /// The tags that point to this image. `None` stands for a local source that was named without a
    /// tag.
    pub(super) tags: Vec<Option<String>>,
    /// True if the image was pulled without the credentials of a task.
    pub(super) is_public: bool,
    /// Digests of the task credentials that the registry accepted. They are never written to disk.
    pub(super) credentials: Vec<Digest>,
    pub(super) readers: Vec<Reader>,
    pub(super) last_used_micros: u64,
    /// Number of new images of the same repository since the last use, or since the store was
    /// opened.
    pub(super) successors: u32,
}

impl ImageEntry {
    pub(super) fn mark_used(&mut self) {
        self.last_used_micros = now_micros();
        self.successors = 0;
    }
}

pub(super) struct BlobEntry {
    pub(super) blob: Blob,
    pub(super) last_used_micros: u64,
}

pub(super) struct FileEntry {
    pub(super) file: CachedFile,
    pub(super) last_used_micros: u64,
}

impl Index {
    /// Returns the images whose reference, without tag and digest, is `location`.
    pub(super) fn images_at(&mut self, location: &str) -> impl Iterator<Item = &mut ImageEntry> {
        let key = |digest| ImageKey { location: location.to_owned(), digest };
        self.images.range_mut(key(Digest::MIN)..=key(Digest::MAX)).map(|(_, entry)| entry)
    }

    pub(super) fn find(&mut self, reference: &Reference) -> Option<&mut ImageEntry> {
        match reference.digest {
            Some(digest) => self.images.get_mut(&ImageKey::new(reference, digest)),
            None => self
                .images_at(&reference.location.to_string())
                .find(|entry| entry.tags.contains(&reference.tag)),
        }
    }
}

/// Returns whether `item` is in use, which means that a clone of the `Arc` exists besides the clone
/// in the index. Garbage collection must keep such an item.
pub(super) fn is_leased<T>(item: &Arc<T>) -> bool {
    Arc::strong_count(item) > 1
}

/// Appends `item` unless the list contains it. Drops the oldest item if the list exceeds `limit`.
pub(super) fn push_bounded<T: PartialEq>(list: &mut Vec<T>, item: T, limit: usize) {
    if !list.contains(&item) {
        list.push(item);
        list.drain(..list.len().saturating_sub(limit));
    }
}

/// Returns the microseconds since 1970.
pub(super) fn now_micros() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_micros() as u64)
}
