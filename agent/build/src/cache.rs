//! The named volume that the builds of a role share on an agent.
//!
//! | Path | Content |
//! |---|---|
//! | `lock` | Each build holds a shared lock. Without the exclusive lock, only unused results are removed |
//! | `pulling` | Each pull of a base image holds a shared lock, because it reuses the layers of other base images |
//! | `verified` | The id of the boot in which the layers were last verified |
//! | `storage/` | Buildah's [`Storage`] with the base images |
//! | `steps/`, `step-keys/` | The results of [`Steps`] |
//! | `layers/`, `layer-links/` | The [`Compressed`] layers |
//! | `mounts/` | The directories of `RUN --mount=type=cache` |
//! | `workspaces/` | The contexts and the temporary files of each build |
//!
//! A build holds a shared lock on the directory of each base image and each result that it uses.
//!
//! The cache may take the agent's `--build-cache-size`. Beyond that size, the next build removes
//! the least recently used steps until a quarter is free, and clears the cache if cache mounts
//! alone are too large. After a reboot, it clears the cache if a power loss has damaged a layer.
//!
//! `--no-cache` keeps the cache mounts. If all steps come from the cache, the image has the same
//! digest as before. No running app and no rollback needs the cache.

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

use crate::compressed::Compressed;
use crate::digest::Digest;
use crate::layer::Layer;
use crate::steps::{Draft, STEPS_DIR, Steps};
use crate::storage::Storage;

const LOCK_FILE: &str = "lock";
const PULLING_FILE: &str = "pulling";
const VERIFIED_FILE: &str = "verified";
const STORAGE_DIR: &str = "storage";
const MOUNTS_DIR: &str = "mounts";
const WORKSPACES_DIR: &str = "workspaces";

/// Maximum number of results and base images in the cache of a role. Each build reads the records
/// of all of them. Beyond the limit, the next build removes old results.
const ENTRIES_MAX: usize = 512;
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
    /// The time of use for this build's entries, so that no entry is older than its children.
    opened: SystemTime,
    /// The locks of these entries, by their inodes.
    used: Mutex<BTreeMap<u64, File>>,
}

/// A part of the cache that can give way.
struct Entry {
    kind: EntryKind,
    directory: PathBuf,
    /// The space that its removal frees.
    bytes: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum EntryKind {
    /// The last step of a build is the least likely to be needed again, so it goes first.
    Step {
        created: Reverse<Option<String>>,
    },
    BaseImage {
        id: Digest,
        has_name: bool,
    },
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
        Ok(self.bytes_of(&self.layers()?).saturating_add(tree_bytes(self.mounts_dir())))
    }

    pub fn storage(&self) -> Storage {
        Storage::new(self.directory.join(STORAGE_DIR))
    }

    pub fn compressed(&self) -> Compressed {
        Compressed::new(&self.directory)
    }

    fn steps(&self) -> Steps {
        Steps::new(&self.directory)
    }

    fn layers(&self) -> io::Result<Vec<Layer>> {
        Ok([self.storage().layers()?, self.steps().all()?].concat())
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

    /// Returns the base image with this name, and [protects](Self::protect) it.
    pub fn find_image(&self, name: &str) -> io::Result<Option<Digest>> {
        let Some(image) = self.storage().find(name)? else { return Ok(None) };
        Ok(if_found(self.use_image(image))?.map(|()| image))
    }

    pub fn use_image(&self, image: Digest) -> io::Result<()> {
        self.protect(&self.storage().image_dir(image))
    }

    /// Returns the latest result of a step, and [protects](Self::protect) it.
    pub fn find_step(&self, key: Digest) -> io::Result<Option<Layer>> {
        let Some(id) = self.steps().keys.get(key) else { return Ok(None) };
        if_found(self.use_step(id))
    }

    /// Stores a sealed draft as the result of a step, and [protects](Self::protect) it.
    pub fn add_step(&self, key: Digest, id: Digest, draft: &Draft) -> io::Result<Layer> {
        // Either may become the result, which must not give way as soon as it appears.
        if_found(self.protect(&self.steps().path(id)))?;
        self.protect(draft.path())?;

        self.steps().add(key, id, draft)?;
        self.use_step(id)
    }

    fn use_step(&self, id: Digest) -> io::Result<Layer> {
        self.protect(&self.steps().path(id))?;
        self.steps().read(id)
    }

    /// Keeps an entry until the end of this build, and notes its use. Fails with
    /// [`ErrorKind::NotFound`] if the entry has just given way.
    fn protect(&self, path: &Path) -> io::Result<()> {
        let directory = File::open(path)?;
        directory.lock_shared()?;
        let inode = directory.metadata()?.ino();
        if path.metadata()?.ino() != inode {
            return Err(ErrorKind::NotFound.into());
        }

        directory.set_modified(self.opened)?;
        self.used.lock().insert(inode, directory);
        Ok(())
    }

    /// Protects all base images while the returned file is open.
    pub fn protect_base_images(&self) -> io::Result<File> {
        let lock = File::create(self.directory.join(PULLING_FILE))?;
        lock.lock_shared()?;
        Ok(lock)
    }

    /// Frees about `bytes` during a build, by removing the oldest entries that no build uses.
    pub fn give_way(&self, remover: &impl ImageRemover, bytes: u64) -> io::Result<()> {
        self.remove_oldest(remover, bytes, 0)?;
        self.remove_leftovers()
    }

    /// Removes unused entries until both `bytes` and `count` are reached.
    fn remove_oldest(
        &self,
        remover: &impl ImageRemover,
        mut bytes: u64,
        mut count: usize,
    ) -> io::Result<()> {
        let entries = self.entries_by_last_use()?;
        let image_locks = self.lock_removable_images(&entries)?;
        let mut images = Vec::new();
        let mut locks = Vec::new();

        for Entry { kind, directory, bytes: freed_bytes } in &entries {
            if bytes == 0 && count == 0 {
                break;
            }
            match kind {
                EntryKind::Step { .. } => {
                    let Some(_lock) = try_lock(directory) else { continue };
                    self.discard(directory)?;
                }
                EntryKind::BaseImage { .. } if image_locks.is_none() => continue,
                EntryKind::BaseImage { id, has_name: false } => images.push(*id),
                EntryKind::BaseImage { id, has_name: true } => {
                    let Some(lock) = try_lock(directory) else { continue };
                    locks.push(lock);
                    images.push(*id);
                }
            }
            bytes = bytes.saturating_sub(*freed_bytes);
            count = count.saturating_sub(1);
        }

        if images.is_empty() { Ok(()) } else { remover.remove_images(&images) }
    }

    /// Returns the locks without which no base image may go. A pull reuses the layers of other
    /// images, and Buildah removes an image without a name together with its last child.
    fn lock_removable_images(&self, entries: &[Entry]) -> io::Result<Option<Vec<File>>> {
        let pulls = self.directory.join(PULLING_FILE);
        File::create(&pulls)?;

        let unnamed = entries
            .iter()
            .filter(|entry| matches!(entry.kind, EntryKind::BaseImage { has_name: false, .. }));
        let paths = unnamed.map(|entry| &entry.directory).chain([&pulls]);
        Ok(paths.map(|path| try_lock(path)).collect())
    }

    /// Returns the least recently used entry first.
    fn entries_by_last_use(&self) -> io::Result<Vec<Entry>> {
        let storage = self.storage();
        let steps = self.steps();
        let mut entries = Vec::new();

        for (image, layers) in storage.images_with_own_layers()? {
            let kind = EntryKind::BaseImage { id: image.id, has_name: !image.names.is_empty() };
            let directory = storage.image_dir(image.id);
            entries.push(Entry { kind, directory, bytes: self.bytes_of(&layers) });
        }
        for layer in steps.all()? {
            let kind = EntryKind::Step { created: Reverse(layer.created().map(str::to_owned)) };
            let directory = steps.path(layer.id);
            entries.push(Entry { kind, directory, bytes: self.bytes_of(&[layer]) });
        }

        entries.sort_by(|first, second| first.kind.cmp(&second.kind));
        entries.sort_by_cached_key(|entry| {
            entry.directory.metadata().and_then(|directory| directory.modified()).ok()
        });
        Ok(entries)
    }

    /// Removes the compressed layers and the keys of entries that have gone.
    fn remove_leftovers(&self) -> io::Result<()> {
        self.steps().keys.remove_dangling()?;
        self.compressed().retain(&self.layers()?, SystemTime::now())
    }

    /// Makes the next build verify the layers.
    pub fn distrust(&self) {
        let _ = fs::remove_file(self.directory.join(VERIFIED_FILE));
    }

    fn maintain(&self, remover: &impl ImageRemover) -> io::Result<()> {
        if_found(fs::remove_dir_all(self.directory.join(WORKSPACES_DIR)))?;

        // No build syncs the files of a layer, so a power loss can leave them empty.
        let is_verified = self.is_verified();
        if self.storage().remove_containers().is_err() || !(is_verified || self.is_intact()) {
            println!("Clearing the build cache, which is damaged");
            self.clear()?;
        }

        if !self.shrink(remover).unwrap_or(false) {
            let size = format_size(self.bytes_max);
            println!("Clearing the build cache, for which the agent has only {size}");
            self.clear()?;
        }

        self.remove_leftovers()?;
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

        // Room for further steps saves the next builds this work.
        let bytes = self.bytes()?.saturating_sub(self.bytes_max / 4 * 3);
        let count = self.entries_by_last_use()?.len().saturating_sub(ENTRIES_MAX / 4 * 3);
        println!("Removing old results from the build cache");
        self.remove_oldest(remover, bytes, count)?;
        Ok(!self.is_too_large()?)
    }

    /// Returns the space of `layers`, unpacked and compressed.
    fn bytes_of(&self, layers: &[Layer]) -> u64 {
        let compressed = self.compressed();
        let sizes = layers.iter().flat_map(|layer| [layer.bytes, compressed.bytes_of(layer)]);
        sizes.fold(0, u64::saturating_add)
    }

    fn clear(&self) -> io::Result<()> {
        for name in [STORAGE_DIR, STEPS_DIR, MOUNTS_DIR] {
            if_found(self.discard(&self.directory.join(name)))?;
        }
        Ok(())
    }

    /// Removes a directory at once. If the build is killed meanwhile, the next build removes the
    /// remaining files as a workspace.
    fn discard(&self, directory: &Path) -> io::Result<()> {
        // A full disk has no room for a new directory.
        let inode = directory.metadata()?.ino();
        let trash = self.directory.join(WORKSPACES_DIR).join(inode.to_string());
        fs::create_dir_all(self.directory.join(WORKSPACES_DIR))?;

        fs::rename(directory, &trash)?;
        fs::remove_dir_all(trash)
    }

    fn is_verified(&self) -> bool {
        fs::read_to_string(self.directory.join(VERIFIED_FILE)).is_ok_and(|id| id == self.boot_id)
    }

    fn is_too_large(&self) -> io::Result<bool> {
        Ok(self.bytes()? > self.bytes_max || self.entries_by_last_use()?.len() > ENTRIES_MAX)
    }

    fn is_intact(&self) -> bool {
        let Ok(layers) = self.layers() else { return false };
        if !layers.is_empty() {
            println!("Verifying the build cache");
        }
        layers.iter().all(|layer| layer.write_archive(io::sink()).is_ok())
    }
}

/// Returns `None` if a build uses `path`.
fn try_lock(path: &Path) -> Option<File> {
    File::open(path).ok().filter(|file| file.try_lock().is_ok())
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

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;
    use crate::files::Changes;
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

    /// Returns a build that has begun this many seconds after the first build.
    fn build_at(directory: &TempDir, seconds: u64) -> Cache {
        let opened = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        Cache { opened, ..Cache::new(directory.path(), u64::MAX, String::new()) }
    }

    /// The length of the archive of each [`add_step`].
    const STEP_BYTES: u64 = 2048;

    fn add_step(cache: &Cache, name: &str) -> Layer {
        let draft = Draft::create(&cache.workspace().unwrap().keep()).unwrap();
        fs::write(draft.files().join("file"), name).unwrap();
        let changes = Changes::read(&draft.files()).unwrap();

        let id = draft.seal(None, &changes, BTreeSet::new()).unwrap();
        cache.add_step(Digest::of(name.as_bytes()), id, &draft).unwrap()
    }

    fn remaining<'a>(cache: &Cache, names: &[&'a str]) -> Vec<&'a str> {
        let steps = cache.steps();
        let id = |name: &str| steps.keys.get(Digest::of(name.as_bytes()));
        names
            .iter()
            .copied()
            .filter(|name| id(name).is_some_and(|id| steps.path(id).exists()))
            .collect()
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
        for is_step in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let (cache, _) = start_build(&directory, u64::MAX, "first");
            add_image(&cache.storage(), "base", None);
            let step = add_step(&cache, "step").files.join("file");

            start_build(&directory, u64::MAX, "second");
            assert_eq!(cache.layers().unwrap().len(), 2);

            fs::write(if is_step { step } else { file_of(&cache.storage(), "base") }, "").unwrap();
            start_build(&directory, u64::MAX, "third");
            assert_eq!(cache.layers().unwrap().len(), 0);
        }
    }

    #[test]
    fn large_cache_loses_its_oldest_results() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["dependencies", "ver1", "ver2", "ver3", "ver4"];
        for (version, seconds) in names[1..].iter().zip(1..) {
            let build = build_at(&directory, seconds);
            if build.find_step(Digest::of(b"dependencies")).unwrap().is_none() {
                add_step(&build, "dependencies");
            }
            add_step(&build, version);
        }

        let (cache, _) = start_build(&directory, 4 * STEP_BYTES, "boot");
        assert_eq!(remaining(&cache, &names), ["dependencies", "ver3", "ver4"]);

        start_build(&directory, 2 * STEP_BYTES, "boot");
        assert_eq!(remaining(&cache, &names), ["dependencies"]);
    }

    #[test]
    fn running_build_gives_up_only_the_oldest_results_that_no_build_uses() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["ver1", "ver2", "ver3", "ver4"];
        let mut builds = Vec::from_iter((1..=4).map(|seconds| build_at(&directory, seconds)));
        for (build, name) in builds.iter().zip(names) {
            add_step(build, name);
        }
        let running = builds.swap_remove(1);
        drop(builds);

        running.give_way(&Requests::default(), STEP_BYTES + 1).unwrap();
        assert_eq!(remaining(&running, &names), ["ver2", "ver4"]);

        running.give_way(&Requests::default(), u64::MAX).unwrap();
        assert_eq!(remaining(&running, &names), ["ver2"]);
    }

    #[test]
    fn base_image_gives_way_unless_a_build_or_a_pull_may_need_it() {
        let directory = tempfile::tempdir().unwrap();
        let build = build_at(&directory, 1);
        add_image(&build.storage(), "used", None);
        add_image(&build.storage(), "unused", Some("used"));
        build.find_image("used").unwrap().unwrap();
        let removed = || {
            let requests = Requests::default();
            build.give_way(&requests, u64::MAX).unwrap();
            requests.0.into_inner()
        };

        assert_eq!(removed(), [id_of("unused")]);

        let _pull = build.protect_base_images().unwrap();
        assert!(removed().is_empty());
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
