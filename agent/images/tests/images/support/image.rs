//! Builds OCI images in memory.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;

use flate2::write::GzEncoder;
use ring::digest::SHA256;
use serde_json::{Value, json};

use super::archive::{archive, file};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

#[derive(Clone, Copy)]
pub enum Compression {
    None,
    /// gzip, written as two concatenated members to test that the unpacker reads both.
    Gzip,
    /// zstd, written as two concatenated frames to test that the unpacker reads both.
    Zstd,
}

#[derive(Clone, Default)]
pub struct TestImage {
    /// Blobs and manifests by digest.
    pub blobs: BTreeMap<String, Vec<u8>>,
    /// The manifest or index, and the configuration. A test may change them.
    pub manifest: Value,
    pub config: Value,
}

impl TestImage {
    pub fn new(layers: &[Vec<u8>], compression: Compression) -> TestImage {
        let mut image = TestImage::default();
        let descriptors = Vec::from_iter(layers.iter().map(|layer| {
            let (suffix, blob) = compress(layer, compression);
            image.add(&format!("application/vnd.oci.image.layer.v1.tar{suffix}"), blob)
        }));
        image.manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "layers": descriptors});
        let rootfs =
            json!({"type": "layers", "diff_ids": Vec::from_iter(layers.iter().map(digest))});
        image.configure(|config| {
            *config = json!({"os": "linux", "architecture": "amd64", "rootfs": rootfs});
        })
    }

    /// Returns an image with one uncompressed layer per file.
    pub fn of_files(files: &[(&str, &[u8])]) -> TestImage {
        let layers = files.iter().map(|(path, content)| archive([file(path, *content)]));
        TestImage::new(&Vec::from_iter(layers), Compression::None)
    }

    /// Returns an index of images, by the `architecture` and `variant` of their configurations.
    pub fn index(images: &[&TestImage]) -> TestImage {
        let mut index = TestImage::default();
        let mut manifests = Vec::new();
        for image in images {
            index.blobs.extend(image.blobs.clone());
            let mut descriptor = index.add(MANIFEST, image.manifest_bytes());
            descriptor["platform"] = json!({
                "os": "linux",
                "architecture": image.config["architecture"],
                "variant": image.config["variant"].as_str().unwrap_or_default(),
            });
            manifests.push(descriptor);
        }

        index.manifest = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
        index
    }

    pub fn configure(mut self, change: impl FnOnce(&mut Value)) -> TestImage {
        change(&mut self.config);
        let config = self.config.to_string().into();
        self.manifest["config"] = self.add("application/vnd.oci.image.config.v1+json", config);
        self
    }

    pub fn manifest_bytes(&self) -> Vec<u8> {
        self.manifest.to_string().into()
    }

    pub fn digest(&self) -> String {
        digest(self.manifest_bytes())
    }

    pub fn layer_digest(&self, position: usize) -> String {
        self.manifest["layers"][position]["digest"].as_str().unwrap().to_owned()
    }

    /// Writes the image to `directory` as an OCI layout with the tag `test`, and returns a
    /// reference for pulling it.
    pub fn write_layout(&self, directory: &Path) -> String {
        let mut image = self.clone();
        let mut root =
            image.add(self.manifest["mediaType"].as_str().unwrap(), self.manifest_bytes());
        root["annotations"] = json!({"org.opencontainers.image.ref.name": "test"});

        fs::create_dir_all(directory.join("blobs/sha256")).unwrap();
        for (digest, blob) in &image.blobs {
            fs::write(directory.join("blobs").join(digest.replace(':', "/")), blob).unwrap();
        }

        let index = json!({"schemaVersion": 2, "manifests": [root]});
        fs::write(directory.join("index.json"), index.to_string()).unwrap();
        fs::write(directory.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#).unwrap();
        format!("oci:{}:test", directory.display())
    }

    fn add(&mut self, media_type: &str, blob: Vec<u8>) -> Value {
        let digest = digest(&blob);
        let descriptor = json!({"mediaType": media_type, "digest": digest, "size": blob.len()});
        self.blobs.insert(digest, blob);
        descriptor
    }
}

pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    let digest = ring::digest::digest(&SHA256, bytes.as_ref());
    format!("sha256:{}", hex::encode(digest))
}

fn compress(layer: &[u8], compression: Compression) -> (&'static str, Vec<u8>) {
    let halves: [&[u8]; 2] = layer.split_at(layer.len() / 2).into();
    let gzip = |half: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(half).unwrap();
        encoder.finish().unwrap()
    };
    match compression {
        Compression::None => ("", layer.to_vec()),
        Compression::Gzip => ("+gzip", halves.map(gzip).concat()),
        Compression::Zstd => {
            ("+zstd", halves.map(|half| zstd::encode_all(half, 1).unwrap()).concat())
        }
    }
}
