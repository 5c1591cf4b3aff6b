//! Reads Buildah's storage, which has the base images.
//!
//! The files that this module reads are no public interface, but the version of Buildah is fixed,
//! and the digest of each layer proves that it was read correctly.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::digest::Digest;
use crate::image::Image;
use crate::layer::{Layer, Origin};

const LAYER_RECORDS: &str = "overlay-layers";
const IMAGE_RECORDS: &str = "overlay-images";
const LAYER_FILES: &str = "overlay";
/// The directory of [`LAYER_FILES`] with a short link to each layer.
const LINKS: &str = "l";

/// The directory in which Buildah keeps images and layers. Buildah replaces its lists by renaming,
/// so they can be read while other builds run.
pub struct Storage {
    directory: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LayerRecord {
    id: Digest,
    parent: Option<Digest>,
    /// The digest of the layer's archive. It is missing while the layer is incomplete.
    diff_digest: Option<Digest>,
    #[serde(default)]
    diff_size: u64,
}

#[derive(Deserialize)]
pub struct StoredImage {
    pub id: Digest,
    #[serde(default)]
    pub names: Vec<String>,
    /// The id of the top layer.
    layer: Option<Digest>,
}

impl Storage {
    pub fn new(directory: PathBuf) -> Storage {
        Storage { directory }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn containers_dir(&self) -> PathBuf {
        self.directory.join("overlay-containers")
    }

    /// Returns the complete layers.
    pub fn layers(&self) -> io::Result<Vec<Layer>> {
        Ok(self.records()?.values().filter_map(|record| self.layer(record)).collect())
    }

    /// Returns the layers of an image, the lowest first.
    pub fn layers_of(&self, image: Digest) -> io::Result<Vec<Layer>> {
        let missing = || io::Error::other("a base image is missing from the cache");
        let image = self.images()?.into_iter().find(|other| other.id == image);
        let mut records = self.records()?;

        let mut layers = Vec::new();
        let mut next = image.ok_or_else(missing)?.layer;
        while let Some(id) = next {
            let record = records.remove(&id).ok_or_else(missing)?;
            layers.push(self.layer(&record).ok_or_else(missing)?);
            next = record.parent;
        }
        layers.reverse();
        Ok(layers)
    }

    /// Returns each image with the layers that no other image has.
    pub fn images_with_own_layers(&self) -> io::Result<Vec<(StoredImage, Vec<Layer>)>> {
        let images = self.images()?;
        let records = self.records()?;
        let parents = records.values().filter_map(|record| record.parent);
        let mut users: BTreeMap<Digest, usize> = BTreeMap::new();
        for id in parents.chain(images.iter().filter_map(|image| image.layer)) {
            *users.entry(id).or_default() += 1;
        }

        let own = |id: Option<Digest>| records.get(&id?).filter(|record| users[&record.id] == 1);
        let with_layers = images.into_iter().map(|image| {
            let chain = std::iter::successors(own(image.layer), |record| own(record.parent));
            let layers = chain.filter_map(|record| self.layer(record)).collect();
            (image, layers)
        });
        Ok(with_layers.collect())
    }

    fn records(&self) -> io::Result<BTreeMap<Digest, LayerRecord>> {
        let list =
            read_list::<LayerRecord>(&self.directory.join(LAYER_RECORDS).join("layers.json"));
        Ok(list?.into_iter().map(|record| (record.id, record)).collect())
    }

    fn layer(&self, record: &LayerRecord) -> Option<Layer> {
        let name = record.id.hex();
        let index = self.directory.join(LAYER_RECORDS).join(format!("{name}.tar-split.gz"));
        Some(Layer {
            id: record.id,
            diff: record.diff_digest?,
            bytes: record.diff_size,
            files: self.directory.join(LAYER_FILES).join(name).join("diff"),
            origin: Origin::Pulled { index },
        })
    }

    /// Returns the images, oldest first.
    fn images(&self) -> io::Result<Vec<StoredImage>> {
        read_list(&self.directory.join(IMAGE_RECORDS).join("images.json"))
    }

    /// Returns the image that has exactly this name.
    pub fn find(&self, name: &str) -> io::Result<Option<Digest>> {
        let mut images = self.images()?.into_iter();
        Ok(images.find(|image| image.names.iter().any(|own| own == name)).map(|image| image.id))
    }

    pub fn config(&self, image: Digest) -> io::Result<Image> {
        let name = format!("={}", BASE64_STANDARD.encode(image.text()));
        Ok(serde_json::from_slice(&fs::read(self.image_dir(image).join(name))?)?)
    }

    /// Returns the directory with the records of an image.
    pub fn image_dir(&self, image: Digest) -> PathBuf {
        self.directory.join(IMAGE_RECORDS).join(image.hex())
    }

    /// Removes the files of the containers of killed builds. No build may run.
    pub fn remove_containers(&self) -> io::Result<()> {
        let layers: BTreeSet<Digest> = self.records()?.into_keys().collect();
        let directory = self.directory.join(LAYER_FILES);

        for entry in fs::read_dir(&directory).into_iter().flatten() {
            let entry = entry?;
            let id = entry.file_name().to_string_lossy().parse::<Digest>();
            if id.is_ok_and(|id| !layers.contains(&id)) {
                fs::remove_dir_all(entry.path())?;
            }
        }

        for entry in fs::read_dir(directory.join(LINKS)).into_iter().flatten() {
            let link = entry?.path();
            if !link.exists() {
                fs::remove_file(link)?;
            }
        }
        Ok(())
    }
}

fn read_list<T: DeserializeOwned>(path: &Path) -> io::Result<Vec<T>> {
    match fs::read(path) {
        Ok(json) => Ok(serde_json::from_slice::<Option<_>>(&json)?.unwrap_or_default()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use serde_json::{Value, json};

    use super::*;

    /// Returns the id of the layer, and of its image, that [`add_image`] creates for `content`.
    pub fn id_of(content: &str) -> Digest {
        Digest::of(format!("id of {content}").as_bytes())
    }

    /// Returns the path of the only file in that layer.
    pub fn file_of(storage: &Storage, content: &str) -> PathBuf {
        storage.directory.join(LAYER_FILES).join(id_of(content).hex()).join("diff/file")
    }

    /// Adds an image whose top layer has the archive `header:CONTENT`.
    pub fn add_image(storage: &Storage, content: &str, parent: Option<&str>) {
        let id = id_of(content);
        let diff = Digest::of(format!("header:{content}").as_bytes());
        write(&file_of(storage, content), content.as_bytes());

        let mut index = GzEncoder::new(Vec::new(), Compression::fast());
        let header = json!({"type": 2, "payload": BASE64_STANDARD.encode("header:")});
        let file = json!({"type": 1, "name": "/file", "size": content.len()});
        writeln!(index, "{header}\n{file}").unwrap();
        let layer_records = storage.directory.join(LAYER_RECORDS);
        write(&layer_records.join(format!("{}.tar-split.gz", id.hex())), &index.finish().unwrap());

        let layer = json!({
            "id": id, "parent": parent.map(id_of), "diff-digest": diff, "diff-size": content.len(),
        });
        append(&layer_records.join("layers.json"), layer);

        let image_records = storage.directory.join(IMAGE_RECORDS);
        let config = json!({"rootfs": {"diff_ids": [diff]}}).to_string();
        let name = format!("{}/={}", id.hex(), BASE64_STANDARD.encode(id.text()));
        write(&image_records.join(name), config.as_bytes());
        append(
            &image_records.join("images.json"),
            json!({"id": id, "layer": id, "names": [content]}),
        );
    }

    fn write(path: &Path, content: &[u8]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn append(path: &Path, record: Value) {
        let mut records: Vec<Value> = read_list(path).unwrap();
        records.push(record);
        write(path, &serde_json::to_vec(&records).unwrap());
    }
}
