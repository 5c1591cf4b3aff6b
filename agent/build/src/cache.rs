//! The named volume that the builds of a role share on an agent.
//!
//! | Path | Content |
//! |---|---|
//! | `lock` | Each build holds a shared lock. Without the exclusive lock, only unused results are removed |
//! | `pulling` | Each pull of a base image holds a shared lock, because it reuses the layers of other base images |
//! | `verified` | The id of the boot in which the layers were last verified |
//! | `storage/` | Buildah's [`Storage`]. A build holds a shared lock on the directory of each image that it uses |
//! | `layers/`, `layer-links/` | The compressed [`Layers`] |
//! | `mounts/` | The directories of `RUN --mount=type=cache` |
//! | `workspaces/` | The contexts and the temporary files of each build |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mezzo_types::format_size;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::digest::Digest;
use crate::layers::Layers;
use crate::storage::{Layer, Storage, StoredImage};

const LOCK_FILE: &str = "lock";
const PULLING_FILE: &str = "pulling";
const VERIFIED_FILE: &str = "verified";
const STORAGE_DIR: &str = "storage";
const MOUNTS_DIR: &str = "mounts";
const WORKSPACES_DIR: &str = "workspaces";

/// The beginning of the name of each result of a step.
pub const STEP_REPOSITORY: &str = "localhost/mezzo-step";

/// Maximum number of cached steps. Buildah reads the list of all steps for each call.
const IMAGES_MAX: usize = 512;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The program that may change the lists of a [`Storage`].
pub trait ImageRemover {
    /// Removes images, and those of their ancestors and layers that no other image needs.
    fn remove_images(&self, ids: &[Digest]) -> io::Result<()>;
}

pub struct Cache {
    directory: PathBuf,
    bytes_max: u64,
    boot_id: String,
    /// The time of use for all images of this build, so that none is older than its children.
    opened: SystemTime,
    /// The locks of these images.
    used: Mutex<Vec<File>>,
}

impl Cache {
    pub fn new(directory: &Path, bytes_max: u64, boot_id: String) -> Cache {
        let directory = directory.to_owned();
        Cache { directory, bytes_max, boot_id, opened: SystemTime::now(), used: Mutex::default() }
    }

    /// Lowers the size above which [`lock`](Self::lock) shrinks the cache.
    pub fn limit(&mut self, bytes_max: u64) {
        self.bytes_max = self.bytes_max.min(bytes_max);
    }

    pub fn bytes(&self) -> io::Result<u64> {
        let layers = self.storage().layers()?;
        let sizes = layers.iter().map(|layer| layer.diff_size);
        let other_sizes = [self.layers().bytes_of(&layers), tree_bytes(self.mounts_dir())];
        Ok(sizes.chain(other_sizes).fold(0, u64::saturating_add))
    }

    pub fn storage(&self) -> Storage {
        Storage::new(self.directory.join(STORAGE_DIR))
    }

    pub fn layers(&self) -> Layers {
        Layers::new(&self.directory)
    }

    pub fn mounts_dir(&self) -> PathBuf {
        self.directory.join(MOUNTS_DIR)
    }

    /// Makes the cache fit for a build, and protects its content while the returned file is open.
    /// Waits for other builds only if the cache is too large, or may be damaged.
    pub fn lock(&self, remover: &impl ImageRemover) -> io::Result<File> {
        let lock = File::create(self.directory.join(LOCK_FILE))?;

        if lock.try_lock().is_err() {
            lock.lock_shared()?;
            if self.is_verified() && !self.is_too_large().unwrap_or(true) {
                return Ok(lock);
            }

            println!("Waiting for the other builds of the role, to clean up their cache");
            lock.unlock()?;
            lock.lock()?;
        }

        self.maintain(remover)?;
        lock.lock_shared()?;
        Ok(lock)
    }

    /// Creates a directory for one build, which must hold the [lock](Self::lock).
    pub fn workspace(&self) -> io::Result<TempDir> {
        let parent = self.directory.join(WORKSPACES_DIR);
        fs::create_dir_all(&parent)?;
        fs::create_dir_all(self.mounts_dir())?;
        tempfile::tempdir_in(parent)
    }

    /// Returns the image with this name, and [protects](Self::note_use) it.
    pub fn find(&self, name: &str) -> io::Result<Option<Digest>> {
        let Some(image) = self.storage().find(name)? else { return Ok(None) };
        match self.note_use(image) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            noted => noted.map(|()| Some(image)),
        }
    }

    /// Protects an image until the end of this build. The least recently used images go first.
    /// Fails with [`ErrorKind::NotFound`] if the image has just given way.
    pub fn note_use(&self, image: Digest) -> io::Result<()> {
        let path = self.storage().image_dir(image);
        let directory = File::open(&path)?;
        directory.lock_shared()?;
        path.metadata()?;

        directory.set_modified(self.opened)?;
        self.used.lock().push(directory);
        Ok(())
    }

    /// Protects all base images while the returned file is open.
    pub fn protect_base_images(&self) -> io::Result<File> {
        let lock = File::create(self.directory.join(PULLING_FILE))?;
        lock.lock_shared()?;
        Ok(lock)
    }

    /// Frees about `bytes` during a build, by removing the oldest results that no build uses.
    pub fn give_way(&self, remover: &impl ImageRemover, mut bytes: u64) -> io::Result<()> {
        let storage = self.storage();
        let layers = storage.layers()?;
        let pulls = File::create(self.directory.join(PULLING_FILE))?;
        let is_pulling = pulls.try_lock().is_err();

        let mut locks = Vec::new();
        let mut unused = Vec::new();
        for image in self.images_by_last_use()?.iter().rev() {
            let directory = File::open(storage.image_dir(image.id))?;
            // A newer image may be a result that its build is about to lock.
            let is_wanted = bytes > 0
                && directory.metadata()?.modified()? < self.opened
                && (!is_pulling || image.names.iter().any(|it| it.starts_with(STEP_REPOSITORY)));
            if !is_wanted && !image.names.is_empty() {
                continue;
            }

            match directory.try_lock() {
                // Buildah removes an image without a name together with its last child.
                Err(_) if image.names.is_empty() => return Ok(()),
                Err(_) => continue,
                Ok(()) => locks.push(directory),
            }
            if is_wanted {
                let top = layers.iter().find(|layer| Some(layer.id) == image.layer);
                bytes = bytes.saturating_sub(top.map_or(0, |layer| self.bytes_of(layer)));
                unused.push(image.id);
            }
        }

        if !unused.is_empty() {
            remover.remove_images(&unused)?;
        }
        self.layers().retain(&storage.layers()?, SystemTime::now())
    }

    /// Makes the next build verify the layers.
    pub fn distrust(&self) {
        let _ = fs::remove_file(self.directory.join(VERIFIED_FILE));
    }

    fn maintain(&self, remover: &impl ImageRemover) -> io::Result<()> {
        remove_tree(&self.directory.join(WORKSPACES_DIR))?;

        // Buildah does not sync the files of a layer, so a power loss can leave them empty.
        let is_verified = self.is_verified();
        let storage = self.storage();
        if storage.remove_containers().is_err() || !(is_verified || is_intact(&storage)) {
            println!("Clearing the build cache, which is damaged");
            self.clear()?;
        }

        if !self.shrink(remover).unwrap_or(false) {
            let size = format_size(self.bytes_max);
            println!("Clearing the build cache, for which the agent has only {size}");
            self.clear()?;
        }

        self.layers().retain(&storage.layers()?, SystemTime::now())?;
        if !is_verified {
            fs::write(self.directory.join(VERIFIED_FILE), &self.boot_id)?;
        }
        Ok(())
    }

    /// Removes old results if the cache is too large. Returns whether the cache fits then.
    fn shrink(&self, remover: &impl ImageRemover) -> io::Result<bool> {
        if !self.is_too_large()? {
            return Ok(true);
        }

        let old_results = self.old_results()?;
        if !old_results.is_empty() {
            println!("Removing old results from the build cache");
            remover.remove_images(&old_results)?;
        }
        Ok(!self.is_too_large()?)
    }

    /// Returns the least recently used images, children first, without which the cache fits. It
    /// leaves room for further steps, so that not each build has to shrink the cache.
    fn old_results(&self) -> io::Result<Vec<Digest>> {
        let storage = self.storage();
        let images = self.images_by_last_use()?;

        let layers = storage.layers()?;
        let mut uncounted = BTreeMap::from_iter(layers.iter().map(|layer| (layer.id, layer)));
        let mut bytes = tree_bytes(self.mounts_dir());
        let mut kept = 0;

        for image in images.iter().take(IMAGES_MAX / 4 * 3) {
            let mut next = image.layer;
            while let Some(layer) = next.and_then(|id| uncounted.remove(&id)) {
                bytes += self.bytes_of(layer);
                next = layer.parent;
            }
            if bytes > self.bytes_max / 4 * 3 {
                break;
            }
            kept += 1;
        }
        Ok(images[kept..].iter().rev().map(|image| image.id).collect())
    }

    /// Returns the most recently used image first, and each image before its children.
    fn images_by_last_use(&self) -> io::Result<Vec<StoredImage>> {
        let storage = self.storage();
        let mut images = storage.images()?;
        images.sort_by_cached_key(|image| {
            Reverse(storage.image_dir(image.id).metadata().and_then(|dir| dir.modified()).ok())
        });
        Ok(images)
    }

    fn bytes_of(&self, layer: &Layer) -> u64 {
        layer.diff_size + self.layers().bytes_of(std::slice::from_ref(layer))
    }

    /// Empties the cache. If the build is killed meanwhile, the next build removes the remaining
    /// files as a workspace.
    fn clear(&self) -> io::Result<()> {
        let trash = self.directory.join(WORKSPACES_DIR);
        fs::create_dir_all(&trash)?;

        for name in [STORAGE_DIR, MOUNTS_DIR] {
            ignore_missing(fs::rename(self.directory.join(name), trash.join(name)))?;
        }
        remove_tree(&trash)
    }

    fn is_verified(&self) -> bool {
        fs::read_to_string(self.directory.join(VERIFIED_FILE)).is_ok_and(|id| id == self.boot_id)
    }

    fn is_too_large(&self) -> io::Result<bool> {
        Ok(self.bytes()? > self.bytes_max || self.storage().images()?.len() > IMAGES_MAX)
    }
}

fn is_intact(storage: &Storage) -> bool {
    let Ok(mut layers) = storage.layers() else { return false };
    layers.retain(|layer| layer.diff_digest.is_some());

    if !layers.is_empty() {
        println!("Verifying the build cache");
    }
    layers.iter().all(|layer| storage.write_archive(layer, io::sink()).is_ok())
}

/// Returns the disk space of a directory. Skips the files that other builds remove meanwhile.
fn tree_bytes(directory: PathBuf) -> u64 {
    let mut bytes = 0;
    let mut directories = vec![directory];

    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            bytes += metadata.blocks() * BLOCK_BYTES;
            if metadata.is_dir() {
                directories.push(entry.path());
            }
        }
    }
    bytes
}

/// Removes a directory with its files, if it exists.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(path))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::storage::tests::{add_image, file_of, id_of};

    /// Notes the images that it should remove.
    #[derive(Default)]
    struct Requests(RefCell<Vec<Digest>>);

    impl ImageRemover for Requests {
        fn remove_images(&self, ids: &[Digest]) -> io::Result<()> {
            self.0.borrow_mut().extend(ids);
            Ok(())
        }
    }

    fn start_build(directory: &TempDir, bytes_max: u64, boot_id: &str) -> (Cache, File) {
        let cache = Cache::new(directory.path(), bytes_max, boot_id.to_owned());
        let lock = cache.lock(&Requests::default()).unwrap();
        (cache, lock)
    }

    #[test]
    fn files_of_a_build_are_removed_only_after_it_has_ended() {
        let directory = tempfile::tempdir().unwrap();
        let (cache, lock) = start_build(&directory, u64::MAX, "boot");
        let workspace = cache.workspace().unwrap().keep();
        add_image(&cache.storage(), "layer", None);
        let container = file_of(&cache.storage(), "container");
        fs::create_dir_all(&container).unwrap();

        start_build(&directory, u64::MAX, "boot");
        assert!(workspace.exists() && container.exists());

        lock.unlock().unwrap();
        start_build(&directory, u64::MAX, "boot");
        assert!(!workspace.exists() && !container.exists());
        assert!(file_of(&cache.storage(), "layer").exists());
    }

    #[test]
    fn reboot_clears_only_a_damaged_cache() {
        let directory = tempfile::tempdir().unwrap();
        let storage = start_build(&directory, u64::MAX, "first").0.storage();
        add_image(&storage, "layer", None);

        start_build(&directory, u64::MAX, "second");
        assert_eq!(storage.images().unwrap().len(), 1);

        fs::write(file_of(&storage, "layer"), "").unwrap();
        start_build(&directory, u64::MAX, "third");
        assert_eq!(storage.images().unwrap().len(), 0);
    }

    #[test]
    fn large_cache_loses_its_old_results_and_then_everything() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::new(directory.path(), 24, "boot".to_owned());
        add_image(&cache.storage(), "dependencies", None);
        for version in ["ver1", "ver2", "ver3", "ver4"] {
            add_image(&cache.storage(), version, Some("dependencies"));
        }
        let mut build = Cache::new(directory.path(), 0, String::new());
        for version in ["ver2", "ver3", "ver4", "ver1"] {
            build.opened += std::time::Duration::from_secs(1);
            build.note_use(id_of("dependencies")).unwrap();
            build.note_use(id_of(version)).unwrap();
        }
        let requests = Requests::default();

        cache.lock(&requests).unwrap();

        assert_eq!(requests.0.into_inner(), ["ver2", "ver3", "ver4"].map(id_of));
        assert!(!cache.storage().directory().exists());
    }

    #[test]
    fn running_build_gives_up_only_the_oldest_results_that_no_build_uses() {
        let directory = tempfile::tempdir().unwrap();
        let build_at = |seconds| Cache {
            opened: SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds),
            ..Cache::new(directory.path(), 0, String::new())
        };
        let versions = ["ver1", "ver2", "ver3", "ver4", "ver5"];
        let mut builds = Vec::from_iter((1..=5).map(build_at));
        for (build, version) in builds.iter().zip(versions) {
            add_image(&build.storage(), version, None);
            build.note_use(id_of(version)).unwrap();
        }
        // The second build still runs.
        builds.drain(2..);
        builds.remove(0);

        let removed = |bytes| {
            let requests = Requests::default();
            build_at(5).give_way(&requests, bytes).unwrap();
            requests.0.into_inner()
        };

        assert_eq!(removed(5), ["ver1", "ver3"].map(id_of));
        assert_eq!(removed(u64::MAX), ["ver1", "ver3", "ver4"].map(id_of));

        // The images of this test are named like base images.
        let _pull = build_at(5).protect_base_images().unwrap();
        assert!(removed(u64::MAX).is_empty());
    }

    #[test]
    fn cache_mounts_count_towards_the_size() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::new(directory.path(), 1 << 19, "boot".to_owned());
        fs::create_dir_all(cache.mounts_dir().join("id")).unwrap();
        fs::write(cache.mounts_dir().join("id/file"), vec![1; 1 << 20]).unwrap();

        cache.lock(&Requests::default()).unwrap();

        assert!(!cache.mounts_dir().exists());
    }
}
