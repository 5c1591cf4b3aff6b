//! Writes the OCI layout of an image.

use std::path::Path;
use std::{fs, io};

use serde::Serialize;

use crate::compressed::{Blob, Compressed};
use crate::digest::Digest;
use crate::image::Image;
use crate::layer::Layer;

const SCHEMA_VERSION: u8 = 2;
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
const LAYOUT_MARKER: &str = r#"{"imageLayoutVersion": "1.0.0"}"#;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Index {
    schema_version: u8,
    manifests: [Descriptor; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    schema_version: u8,
    media_type: &'static str,
    config: Descriptor,
    layers: Vec<Descriptor>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: &'static str,
    digest: Digest,
    size: u64,
}

/// Writes the layout of `image` with `layers` into `directory`, and those layers into the cache.
/// `is_fresh` compresses even the layers that the cache has.
pub fn export(
    mut image: Image,
    layers: &[Layer],
    compressed: &Compressed,
    is_fresh: bool,
    directory: &Path,
) -> io::Result<()> {
    let mut descriptors = Vec::new();
    for layer in layers {
        let Blob { digest, bytes } = match compressed.find(layer) {
            Some(blob) if !is_fresh => blob,
            _ => compressed.add(layer)?,
        };
        descriptors.push(Descriptor { media_type: LAYER_TYPE, digest, size: bytes });
    }

    image.rootfs.diff_ids = layers.iter().map(|layer| layer.diff).collect();
    // The time is that of the last layer, so that an image from the cache keeps its digest.
    if let Some(created) = layers.last().and_then(Layer::created) {
        image.created = Some(created.to_owned());
    }
    write_layout(&image, descriptors, directory)
}

fn write_layout(image: &Image, layers: Vec<Descriptor>, directory: &Path) -> io::Result<()> {
    let config = write_blob(directory, CONFIG_TYPE, &serde_json::to_vec(image)?)?;
    let manifest =
        Manifest { schema_version: SCHEMA_VERSION, media_type: MANIFEST_TYPE, config, layers };
    let manifest = write_blob(directory, MANIFEST_TYPE, &serde_json::to_vec(&manifest)?)?;

    let index = Index { schema_version: SCHEMA_VERSION, manifests: [manifest] };
    fs::write(directory.join("oci-layout"), LAYOUT_MARKER)?;
    fs::write(directory.join("index.json"), serde_json::to_vec(&index)?)
}

fn write_blob(layout: &Path, media_type: &'static str, content: &[u8]) -> io::Result<Descriptor> {
    let digest = Digest::of(content);
    let directory = layout.join("blobs/sha256");

    fs::create_dir_all(&directory)?;
    fs::write(directory.join(digest.hex()), content)?;
    Ok(Descriptor { media_type, digest, size: content.len() as u64 })
}

#[cfg(test)]
mod tests {
    use mezzo_builds::BuildTask;
    use serde_json::Value;

    use super::*;
    use crate::storage::Storage;
    use crate::storage::tests::{add_image, file_of, id_of};

    fn read_json(path: &Path) -> Value {
        serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
    }

    fn hex_of(descriptor: &Value) -> String {
        descriptor["digest"].as_str().unwrap().parse::<Digest>().unwrap().hex()
    }

    #[test]
    fn reads_a_layer_only_once_and_checks_its_digest() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let storage = Storage::new(path("storage"));
        add_image(&storage, "a", None);
        let layers = storage.layers_of(id_of("a")).unwrap();
        let compressed = Compressed::new(directory.path());
        let export =
            |is_fresh, name| export(Image::default(), &layers, &compressed, is_fresh, &path(name));

        export(false, "first").unwrap();
        let index = read_json(&path("first/index.json"));
        let manifest = read_json(&path("first/blobs/sha256").join(hex_of(&index["manifests"][0])));
        let layer = path(BuildTask::LAYERS_DIR).join(hex_of(&manifest["layers"][0]));
        assert_eq!(zstd::decode_all(&fs::read(layer).unwrap()[..]).unwrap(), b"header:a");

        fs::write(file_of(&storage, "a"), "b").unwrap();
        export(false, "second").unwrap();
        assert_eq!(read_json(&path("second/index.json")), index);
        export(true, "third").unwrap_err();
    }
}
