//! Unpacked layers. Other pulls can use a new layer immediately, but the layer is recorded in the
//! database only when the whole image has been pulled.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::blobs::Origin;
use super::index::{LayerEntry, now_micros, push_bounded};
use super::paths::{TemporaryPath, delete};
use super::{ImageStore, StoreError};
use crate::digest::Digest;

/// Maximum number of origins (registry blobs known to contain the layer) to remember per layer.
/// Beyond this limit the oldest origin is forgotten, so a later pull of that blob downloads it
/// again.
const ORIGINS_MAX: usize = 16;

/// A complete and verified layer.
pub(crate) struct Layer {
    pub(crate) chain_id: Digest,
    pub(crate) number: u64,
    pub(crate) size_bytes: u64,
}

impl ImageStore {
    /// Returns a stored layer and protects it from garbage collection. Checks no permissions:
    /// before giving the layer to a requester, the caller must verify that the requester can obtain
    /// the same content from its source.
    pub(crate) fn layer(&self, chain_id: Digest) -> Option<Arc<Layer>> {
        Some(self.index.lock().layers.get(&chain_id)?.layer.clone())
    }

    /// Returns a stored layer and protects it from garbage collection, but only if the registry
    /// blob `origin` was verified earlier to contain this layer.
    pub(crate) fn layer_from(&self, chain_id: Digest, origin: Origin) -> Option<Arc<Layer>> {
        let index = self.index.lock();
        let entry = index.layers.get(&chain_id).filter(|entry| entry.origins.contains(&origin))?;
        Some(entry.layer.clone())
    }

    /// Notes that the blob `origin` was verified to contain `layer`.
    pub(crate) fn add_origin(&self, layer: &Layer, origin: Origin) {
        if let Some(entry) = self.index.lock().layers.get_mut(&layer.chain_id) {
            push_bounded(&mut entry.origins, origin, ORIGINS_MAX);
        }
    }

    pub(crate) fn layer_paths(&self, layers: &[Arc<Layer>]) -> Vec<PathBuf> {
        layers.iter().map(|layer| self.paths.layer(layer.number)).collect()
    }

    /// Creates a layer. `unpack` fills a temporary directory, verifies the content and returns its
    /// size in bytes.
    pub(crate) fn create_layer<E: From<StoreError>>(
        &self,
        chain_id: Digest,
        unpack: impl FnOnce(&Path) -> Result<u64, E>,
    ) -> Result<Arc<Layer>, E> {
        let number = self.layer_numbers.next();
        let path = self.paths.layer(number);
        let partial = TemporaryPath::of(&path);
        fs::create_dir(&partial.path).map_err(StoreError::io("create", &partial.path))?;

        tracing::debug!(number, "unpacking an image layer");
        let size_bytes = unpack(&partial.path)?;
        tracing::debug!(number, size_bytes, "unpacked an image layer");
        partial.publish(&path)?;

        let mut index = self.index.lock();
        let entry = index.layers.entry(chain_id).or_insert_with(|| LayerEntry {
            layer: Arc::new(Layer { chain_id, number, size_bytes }),
            origins: Vec::new(),
            is_durable: false,
            last_used_micros: now_micros(),
        });
        let layer = entry.layer.clone();
        drop(index);

        if layer.number != number {
            // Delete this copy: a pull from another source stored the same layer first.
            delete(&path);
        }
        Ok(layer)
    }
}
