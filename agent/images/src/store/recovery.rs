//! Opens the store, and reconciles its records with its directories.

use std::collections::HashSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use mezzo_store::{Batch, Store};
use parking_lot::{Condvar, Mutex};

use super::blobs::BlobFile;
use super::files::CachedFile;
use super::index::{BlobEntry, FileEntry, ImageEntry, Index, LayerEntry, now_micros};
use super::paths::{Paths, delete, list_directory};
use super::records::{
    FILES, FileRecord, IMAGES, ImageRecord, LAYERS, LEASES, LayerRecord, LeaseRecord, USES, layout,
    load,
};
use super::{Counter, ImageStore, Layer, Retention, StoreError};
use crate::config::ImagesConfig;
use crate::image::{Content, Image, ImageKey};
use crate::image_config::CONFIG_VERSION;
use crate::kept::KeptStore;
use crate::reference::Reference;

/// Reserves the directory `layers/0` for the containerizer, which creates a layer with the
/// containers' mount points there. The store never uses or deletes that directory.
const RESERVED_LAYER: u64 = 0;

/// Mode of the store's directory. Layers contain setuid programs and private data, so only root may
/// access them.
const ROOT_MODE: u32 = 0o700;

impl ImageStore {
    pub(crate) fn exists(directory: &Path) -> Result<bool, StoreError> {
        Paths::new(directory).records.try_exists().map_err(StoreError::io("read", directory))
    }

    pub(crate) fn open(config: &ImagesConfig) -> Result<ImageStore, StoreError> {
        let parse = |name: &String| Ok(name.parse::<Reference>()?.qualified(config.default_host()));
        let excluded =
            config.excluded_images.iter().map(parse).collect::<Result<_, StoreError>>()?;

        let paths = Paths::new(&config.directory);
        for directory in [&paths.layers, &paths.blobs, &paths.files] {
            fs::create_dir_all(directory).map_err(StoreError::io("create", directory))?;
        }
        fs::set_permissions(&paths.root, Permissions::from_mode(ROOT_MODE))
            .map_err(StoreError::io("set the mode of", &paths.root))?;

        // Opening the database takes a lock that keeps other processes out of the store, so open it
        // before deleting anything.
        let records = Store::open(&paths.records, &layout())
            .map_err(|error| StoreError::Open(Arc::new(error)))?;

        let mut recovery = Recovery {
            paths: &paths,
            index: Index::default(),
            layer_numbers: Counter::default(),
            file_numbers: Counter::default(),
        };
        let stale = recovery.load(&records)?;
        if !stale.is_empty() {
            // Sync the deletion of the stale records now. New layers and files may reuse the
            // numbered paths that these records name, so a power loss must not restore the records.
            records.write_and_sync(stale)?;
        }
        recovery.sweep()?;

        let Recovery { index, layer_numbers, file_numbers, .. } = recovery;
        Ok(ImageStore {
            kept: KeptStore::open(&paths.kept)?,
            paths,
            records,
            index: Mutex::new(index),
            filled: Condvar::new(),
            collecting: Mutex::default(),
            layer_numbers,
            file_numbers,
            retention: Retention {
                headroom: config.disk_headroom.clamp(0.0, 1.0),
                max_age: config.max_age,
            },
            disk_reserve_bytes: config.disk_reserve_bytes,
            space_source: config.space_source.clone(),
            opened_at: Instant::now(),
            excluded,
        })
    }
}

struct Recovery<'a> {
    paths: &'a Paths,
    index: Index,
    layer_numbers: Counter,
    file_numbers: Counter,
}

impl Recovery<'_> {
    /// Builds the in-memory index from the database. Returns a write batch that deletes the records
    /// that are unreadable or whose files are missing.
    fn load(&mut self, records: &Store) -> Result<Batch, StoreError> {
        let mut stale = Batch::new();
        load(records, LAYERS, &mut stale, |key, record| self.restore_layer(key, record))?;
        load(records, IMAGES, &mut stale, |_, record| self.restore_image(record))?;
        load(records, USES, &mut stale, |key, micros| self.restore_use(key, micros))?;
        load(records, LEASES, &mut stale, |key, record| self.restore_lease(key, record))?;
        load(records, FILES, &mut stale, |key, record| self.restore_file(key, record))?;
        Ok(stale)
    }

    fn restore_layer(&mut self, key: &str, record: LayerRecord) -> Option<()> {
        let LayerRecord { number, size_bytes, origins } = record;
        let chain_id = key.parse().ok()?;
        self.layer_numbers.advance_past(number);
        require_exists(&self.paths.layer(number))?;
        let layer = Arc::new(Layer { chain_id, number, size_bytes });
        let entry = LayerEntry { layer, origins, is_durable: true, last_used_micros: 0 };
        self.index.layers.insert(chain_id, entry);
        Some(())
    }

    fn restore_image(&mut self, record: ImageRecord) -> Option<()> {
        let ImageRecord {
            location,
            digest,
            tags,
            is_public,
            readers,
            layers,
            config,
            config_version,
            accounts,
        } = record;

        let layer = |chain_id| Some(self.index.layers.get(chain_id)?.layer.clone());
        let layers = layers.iter().map(layer).collect::<Option<_>>()?;
        let key = ImageKey { location, digest };
        // The fields of a later version were dropped in decoding.
        let config_version = config_version.min(CONFIG_VERSION);
        let content = Arc::new(Content::new(key.clone(), config, config_version, accounts, layers));

        let entry = ImageEntry {
            content,
            tags,
            is_public,
            credentials: Vec::new(),
            readers,
            last_used_micros: 0,
            successors: 0,
        };
        self.index.images.insert(key, entry);
        Some(())
    }

    fn restore_use(&mut self, key: &str, micros: u64) -> Option<()> {
        let (location, digest) = key.rsplit_once('@')?;
        let key = ImageKey { location: location.to_owned(), digest: digest.parse().ok()? };
        self.index.images.get_mut(&key)?.last_used_micros = micros;
        Some(())
    }

    fn restore_lease(&mut self, holder: &str, records: Vec<LeaseRecord>) -> Option<()> {
        let image = |record: &LeaseRecord| {
            let reference = record.reference.parse().ok()?;
            let entry = self.index.images.get(&ImageKey::new(&reference, record.digest))?;
            Some(Image::new(Arc::new(reference), entry.content.clone()))
        };
        let images = records.iter().map(image).collect::<Option<_>>()?;
        self.index.leases.insert(holder.to_owned(), images);
        Some(())
    }

    fn restore_file(&mut self, key: &str, record: FileRecord) -> Option<()> {
        let FileRecord { number, size_bytes, last_used_micros, holders } = record;
        let key = key.parse().ok()?;
        let path = self.paths.file(number);
        self.file_numbers.advance_past(number);
        require_exists(&path)?;
        let file = CachedFile::new(number, path, size_bytes);
        for holder in holders {
            self.index.directory_leases.insert(holder, (key, file.clone()));
        }
        self.index.files.insert(key, FileEntry { file, last_used_micros });
        Some(())
    }

    /// Deletes layer directories and cached files that have no record in the database. Adds partial
    /// downloads to the index, so that pulls can resume them.
    fn sweep(&mut self) -> Result<(), StoreError> {
        let layers = self.index.layers.values().map(|entry| entry.layer.number);
        let layers = layers.chain([RESERVED_LAYER]).map(|number| self.paths.layer(number));
        let files = self.index.files.values().map(|entry| entry.file.path().to_owned());
        let recorded = HashSet::<PathBuf>::from_iter(layers.chain(files));
        for path in
            [list_directory(&self.paths.layers)?, list_directory(&self.paths.files)?].concat()
        {
            if !recorded.contains(&path) {
                delete(&path);
            }
        }

        for path in list_directory(&self.paths.blobs)? {
            match BlobFile::parse_name(&path) {
                Some((origin, number)) if !self.index.blobs.contains_key(&origin) => {
                    self.file_numbers.advance_past(number);
                    let entry = BlobEntry {
                        blob: BlobFile::new_shared(path),
                        last_used_micros: now_micros(),
                    };
                    self.index.blobs.insert(origin, entry);
                }
                _ => delete(&path),
            }
        }
        Ok(())
    }
}

/// Returns `Some` if `path` exists. An I/O error counts as "exists", so that a failing disk does
/// not cause records to be deleted.
fn require_exists(path: &Path) -> Option<()> {
    path.try_exists().unwrap_or(true).then_some(())
}
