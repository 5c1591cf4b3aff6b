//! Reads Buildah's storage.
//!
//! `buildah push` would compress all layers again for each build, and would drop `HEALTHCHECK` from
//! an OCI layout. The files that this module reads are no public interface, but the version of
//! Buildah is fixed, and the digest of each layer proves that it was read correctly.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::digest::{Digest, DigestWriter};
use crate::image::Image;
use crate::tar_split;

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
pub struct Layer {
    pub id: Digest,
    pub parent: Option<Digest>,
    /// The digest of the layer's archive. It is missing while the layer is incomplete.
    pub diff_digest: Option<Digest>,
    /// The length of that archive.
    #[serde(default)]
    pub diff_size: u64,
}

/// The result of one step of a build, or a base image.
#[derive(Deserialize)]
pub struct StoredImage {
    pub id: Digest,
    #[serde(default)]
    pub names: Vec<String>,
    /// The id of the top layer.
    pub layer: Option<Digest>,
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

    /// Returns the layers, oldest first.
    pub fn layers(&self) -> io::Result<Vec<Layer>> {
        read_list(&self.directory.join(LAYER_RECORDS).join("layers.json"))
    }

    /// Returns the images, oldest first.
    pub fn images(&self) -> io::Result<Vec<StoredImage>> {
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

    /// Returns the latest layer with this archive.
    pub fn layer(&self, diff: Digest) -> io::Result<Layer> {
        let layer = self.layers()?.into_iter().rfind(|layer| layer.diff_digest == Some(diff));
        layer.ok_or_else(|| io::Error::other("a layer is missing from the cache"))
    }

    /// Writes the archive of a layer. Fails at the end if the layer is damaged.
    pub fn write_archive<W: Write>(&self, layer: &Layer, output: W) -> io::Result<W> {
        let id = layer.id.hex();
        let index = self.directory.join(LAYER_RECORDS).join(format!("{id}.tar-split.gz"));
        let files = self.directory.join(LAYER_FILES).join(&id).join("diff");

        let mut output = DigestWriter::new(output);
        tar_split::assemble(&index, &files, &mut output)?;

        let (output, digest) = output.finish();
        if layer.diff_digest != Some(digest) {
            return Err(io::Error::other("the cache is damaged, and the next build will clear it"));
        }
        Ok(output)
    }

    /// Removes the files of the containers of killed builds. No build may run.
    pub fn remove_containers(&self) -> io::Result<()> {
        let layers: BTreeSet<Digest> = self.layers()?.iter().map(|layer| layer.id).collect();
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
