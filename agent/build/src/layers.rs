//! The compressed layers, from which the agent takes those that it does not keep yet.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mezzo_atomic_file::Draft;
use mezzo_builds::BuildTask;

use crate::digest::{Digest, DigestWriter};
use crate::storage::{Layer, Storage};

/// The directory with a link to each compressed layer, named by the digest of its archive.
const LINKS_DIR: &str = "layer-links";
/// Another level would give all layers new digests, and the agents would store them again.
const ZSTD_LEVEL: i32 = 3;

/// A file with a known digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blob {
    pub digest: Digest,
    pub bytes: u64,
}

/// The part of the cache with the compressed layers. Each layer is compressed only once.
pub struct Layers {
    blobs_dir: PathBuf,
    links_dir: PathBuf,
}

impl Layers {
    pub fn new(cache_dir: &Path) -> Layers {
        Layers {
            blobs_dir: cache_dir.join(BuildTask::LAYERS_DIR),
            links_dir: cache_dir.join(LINKS_DIR),
        }
    }

    /// Returns the compressed form of the archive `diff`, if a build has made it.
    pub fn find(&self, diff: Digest) -> Option<Blob> {
        let link = self.links_dir.join(diff.hex());
        let digest = fs::read_link(&link).ok()?.file_name()?.to_str()?.parse().ok()?;

        let file = File::open(link).ok()?;
        file.set_modified(SystemTime::now()).ok()?;
        Some(Blob { digest, bytes: file.metadata().ok()?.len() })
    }

    /// Compresses the layer whose archive is `diff`. Concurrent builds may do that at once.
    pub fn compress(&self, storage: &Storage, layer: &Layer, diff: Digest) -> io::Result<Blob> {
        fs::create_dir_all(&self.blobs_dir)?;
        fs::create_dir_all(&self.links_dir)?;

        let draft = Draft::beside(&self.blobs_dir.join(diff.hex()))?;
        let encoder = zstd::Encoder::new(DigestWriter::new(draft), ZSTD_LEVEL)?;
        let (draft, digest) = storage.write_archive(layer, encoder)?.finish()?.finish();
        let path = self.blobs_dir.join(digest.hex());
        draft.commit(&path)?;

        let link = self.links_dir.join(diff.hex());
        let _ = fs::remove_file(&link);
        match symlink(&path, link) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(Blob { digest, bytes: path.metadata()?.len() }),
        }
    }

    /// Returns the total length of the compressed forms of `layers`.
    pub fn bytes_of(&self, layers: &[Layer]) -> u64 {
        let links = layers.iter().filter_map(|layer| layer.diff_digest);
        let files = links.filter_map(|diff| self.links_dir.join(diff.hex()).metadata().ok());
        files.map(|file| file.len()).sum()
    }

    /// Removes the files that neither `layers` nor a recent build need.
    pub fn retain(&self, layers: &[Layer], now: SystemTime) -> io::Result<()> {
        let links = layers.iter().filter_map(|layer| layer.diff_digest);
        let needed: BTreeSet<PathBuf> =
            links.filter_map(|diff| fs::read_link(self.links_dir.join(diff.hex())).ok()).collect();

        for entry in fs::read_dir(&self.blobs_dir).into_iter().flatten() {
            let entry = entry?;
            let age = now.duration_since(entry.metadata()?.modified()?);
            // A time in the future means that the clock was set back, and may stay there for years.
            let is_recent = age.unwrap_or_else(|error| error.duration()) < BuildTask::HANDOVER_TIME;
            if !is_recent && !needed.contains(&entry.path()) {
                fs::remove_file(entry.path())?;
            }
        }

        for entry in fs::read_dir(&self.links_dir).into_iter().flatten() {
            let link = entry?.path();
            if !link.exists() {
                fs::remove_file(link)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::tests::add_image;

    #[test]
    fn unneeded_layer_stays_until_the_agent_has_had_time_to_keep_it() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::new(directory.path().join("storage"));
        add_image(&storage, "a", None);
        let stored = storage.layers().unwrap();
        let diff = stored[0].diff_digest.unwrap();
        let layers = Layers::new(directory.path());
        let blob = layers.compress(&storage, &stored[0], diff).unwrap();

        layers.retain(&stored, SystemTime::now() + BuildTask::HANDOVER_TIME * 2).unwrap();
        layers.retain(&[], SystemTime::now()).unwrap();
        assert_eq!(layers.find(diff), Some(blob));

        layers.retain(&[], SystemTime::now() + BuildTask::HANDOVER_TIME * 2).unwrap();
        assert_eq!(fs::read_dir(&layers.blobs_dir).unwrap().count(), 0);
        assert_eq!(fs::read_dir(&layers.links_dir).unwrap().count(), 0);
    }
}
