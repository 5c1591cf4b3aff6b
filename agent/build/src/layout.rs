//! Writes the OCI layout of an image.

use std::path::Path;
use std::{fs, io};

use serde::Serialize;

use crate::cache::Cache;
use crate::digest::Digest;
use crate::image::Image;
use crate::layers::Blob;
use crate::storage::Storage;

const SCHEMA_VERSION: u8 = 2;
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
const PLAIN_LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";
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

/// Writes the layout of `image` into `directory`, and its layers into the cache. `is_fresh`
/// compresses even those layers that the cache has.
pub fn export(cache: &Cache, image: &Image, is_fresh: bool, directory: &Path) -> io::Result<()> {
    let storage = cache.storage();
    let mut layers = Vec::new();

    for &diff in &image.rootfs.diff_ids {
        let Blob { digest, bytes } = match cache.layers().find(diff) {
            Some(blob) if !is_fresh => blob,
            _ => cache.layers().compress(&storage, &storage.layer(diff)?, diff)?,
        };
        layers.push(Descriptor { media_type: LAYER_TYPE, digest, size: bytes });
    }
    write_layout(image, layers, directory).map(drop)
}

/// Writes a layout without its layers, which Buildah finds in `storage`. Returns the image's id.
pub fn describe_stored(storage: &Storage, image: &Image, directory: &Path) -> io::Result<Digest> {
    let describe = |&digest: &Digest| {
        let size = storage.layer(digest)?.diff_size;
        Ok(Descriptor { media_type: PLAIN_LAYER_TYPE, digest, size })
    };
    let layers = image.rootfs.diff_ids.iter().map(describe).collect::<io::Result<_>>()?;
    write_layout(image, layers, directory)
}

fn write_layout(image: &Image, layers: Vec<Descriptor>, directory: &Path) -> io::Result<Digest> {
    let config = write_blob(directory, CONFIG_TYPE, &serde_json::to_vec(image)?)?;
    let id = config.digest;
    let manifest =
        Manifest { schema_version: SCHEMA_VERSION, media_type: MANIFEST_TYPE, config, layers };
    let manifest = write_blob(directory, MANIFEST_TYPE, &serde_json::to_vec(&manifest)?)?;

    let index = Index { schema_version: SCHEMA_VERSION, manifests: [manifest] };
    fs::write(directory.join("oci-layout"), LAYOUT_MARKER)?;
    fs::write(directory.join("index.json"), serde_json::to_vec(&index)?)?;
    Ok(id)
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
        let cache = Cache::new(directory.path(), u64::MAX, String::new());
        add_image(&cache.storage(), "a", None);
        let image = cache.storage().config(id_of("a")).unwrap();

        export(&cache, &image, false, &path("first")).unwrap();
        let index = read_json(&path("first/index.json"));
        let manifest = read_json(&path("first/blobs/sha256").join(hex_of(&index["manifests"][0])));
        let layer = path(BuildTask::LAYERS_DIR).join(hex_of(&manifest["layers"][0]));
        assert_eq!(zstd::decode_all(&fs::read(layer).unwrap()[..]).unwrap(), b"header:a");

        fs::write(file_of(&cache.storage(), "a"), "b").unwrap();
        export(&cache, &image, false, &path("second")).unwrap();
        assert_eq!(read_json(&path("second/index.json")), index);
        export(&cache, &image, true, &path("third")).unwrap_err();
    }
}
