//! The stored form of the index. Keys are text, and values are JSON.

use mezzo_store::{Layout, Store};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::StoreError;
use super::blobs::Origin;
use super::catalog::Reader;
use crate::digest::Digest;
use crate::image_config::ImageConfig;
use crate::users::Accounts;

/// Column family that maps a ChainID to a [`LayerRecord`].
pub(super) const LAYERS: &str = "layers";
/// Column family that maps `LOCATION@DIGEST` to an [`ImageRecord`].
pub(super) const IMAGES: &str = "images";
/// Column family that maps `LOCATION@DIGEST` to the time of the image's last use. The time is
/// stored separately, because it changes far more often than the image's record.
pub(super) const USES: &str = "uses";
/// Column family that maps a lease holder to a list of [`LeaseRecord`]s.
pub(super) const LEASES: &str = "leases";
/// Column family that maps the digest of a cache key to a [`FileRecord`].
pub(super) const FILES: &str = "files";

pub(super) fn layout() -> Layout {
    Layout::new("image-store", 1, [LAYERS, IMAGES, USES, LEASES, FILES])
}

#[derive(Serialize, Deserialize)]
pub(super) struct LayerRecord {
    pub(super) number: u64,
    pub(super) size_bytes: u64,
    pub(super) origins: Vec<Origin>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ImageRecord {
    pub(super) location: String,
    pub(super) digest: Digest,
    pub(super) tags: Vec<Option<String>>,
    pub(super) is_public: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) readers: Vec<Reader>,
    /// The ChainIDs, bottom first.
    pub(super) layers: Vec<Digest>,
    pub(super) config: ImageConfig,
    #[serde(default)]
    pub(super) config_version: u32,
    pub(super) accounts: Accounts,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LeaseRecord {
    pub(super) reference: String,
    pub(super) digest: Digest,
}

#[derive(Serialize, Deserialize)]
pub(super) struct FileRecord {
    pub(super) number: u64,
    pub(super) size_bytes: u64,
    pub(super) last_used_micros: u64,
    /// The containers that have mounted this entry, which is then a directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) holders: Vec<String>,
}

pub(super) fn encode(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect(
        "serializing cannot fail: image store records contain only strings, numbers and lists",
    )
}

/// Passes each record of the RocksDB column family `family` to `restore`. If a record cannot be
/// decoded, or `restore` returns `None`, adds the record's deletion to the batch `stale`. The data
/// of such a record is downloaded again when it is needed.
pub(super) fn load<T: DeserializeOwned>(
    records: &Store,
    family: &'static str,
    stale: &mut mezzo_store::Batch,
    mut restore: impl FnMut(&str, T) -> Option<()>,
) -> Result<(), StoreError> {
    for record in records.scan(family, []) {
        let (key, value) = record?;
        let name = String::from_utf8_lossy(&key);
        if serde_json::from_slice(&value).ok().and_then(|value| restore(&name, value)).is_none() {
            tracing::info!(
                family, key = %name,
                "deleting a record of the image store, because it is unreadable or its files are \
                 missing"
            );
            stale.add_delete(family, key);
        }
    }
    Ok(())
}
