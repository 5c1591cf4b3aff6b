//! The compressed layers, from which the agent takes those that it does not keep yet.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use mezzo_atomic_file::Draft;
use mezzo_builds::BuildTask;

use crate::digest::{Digest, DigestWriter};
use crate::layer::Layer;
use crate::links::Links;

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
pub struct Compressed {
    blobs_dir: PathBuf,
    links: Links,
}

impl Compressed {
    pub fn new(cache_dir: &Path) -> Compressed {
        Compressed {
            blobs_dir: cache_dir.join(BuildTask::LAYERS_DIR),
            links: Links::new(cache_dir.join(LINKS_DIR)),
        }
    }

    /// Returns the compressed form of a layer, if a build has made it.
    pub fn find(&self, layer: &Layer) -> Option<Blob> {
        let digest = self.links.get(layer.diff)?;
        let file = File::open(self.blobs_dir.join(digest.hex())).ok()?;
        file.set_modified(SystemTime::now()).ok()?;
        Some(Blob { digest, bytes: file.metadata().ok()?.len() })
    }

    /// Concurrent builds may compress the same layer at once.
    pub fn add(&self, layer: &Layer) -> io::Result<Blob> {
        fs::create_dir_all(&self.blobs_dir)?;
        let draft = Draft::beside(&self.blobs_dir.join(layer.diff.hex()))?;
        let encoder = zstd::Encoder::new(DigestWriter::new(draft), ZSTD_LEVEL)?;
        let output = layer.write_archive(encoder)?.finish()?;

        let bytes = output.bytes();
        let (draft, digest) = output.finish();
        let path = self.blobs_dir.join(digest.hex());
        draft.commit(&path)?;
        self.links.set(layer.diff, &path)?;
        Ok(Blob { digest, bytes })
    }

    /// Returns the length of a layer's compressed form, or 0.
    pub fn bytes_of(&self, layer: &Layer) -> u64 {
        self.path_of(layer).and_then(|path| path.metadata().ok()).map_or(0, |file| file.len())
    }

    /// Removes the files that neither `layers` nor a recent build need.
    pub fn retain(&self, layers: &[Layer], now: SystemTime) -> io::Result<()> {
        let needed = BTreeSet::from_iter(layers.iter().filter_map(|layer| self.path_of(layer)));

        for entry in fs::read_dir(&self.blobs_dir).into_iter().flatten() {
            let entry = entry?;
            let age = now.duration_since(entry.metadata()?.modified()?);
            // A time in the future means that the clock was set back, and may stay there for years.
            let is_recent = age.unwrap_or_else(|error| error.duration()) < BuildTask::HANDOVER_TIME;
            if !is_recent && !needed.contains(&entry.path()) {
                fs::remove_file(entry.path())?;
            }
        }
        self.links.remove_dangling()
    }

    fn path_of(&self, layer: &Layer) -> Option<PathBuf> {
        Some(self.blobs_dir.join(self.links.get(layer.diff)?.hex()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Storage;
    use crate::storage::tests::add_image;

    #[test]
    fn unneeded_layer_stays_until_the_agent_has_had_time_to_keep_it() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::new(directory.path().join("storage"));
        add_image(&storage, "a", None);
        let layers = storage.layers().unwrap();
        let compressed = Compressed::new(directory.path());
        let blob = compressed.add(&layers[0]).unwrap();

        compressed.retain(&layers, SystemTime::now() + BuildTask::HANDOVER_TIME * 2).unwrap();
        compressed.retain(&[], SystemTime::now()).unwrap();
        assert_eq!(compressed.find(&layers[0]), Some(blob));

        compressed.retain(&[], SystemTime::now() + BuildTask::HANDOVER_TIME * 2).unwrap();
        assert_eq!(fs::read_dir(&compressed.blobs_dir).unwrap().count(), 0);
        assert_eq!(compressed.links.get(layers[0].diff), None);
    }
}
