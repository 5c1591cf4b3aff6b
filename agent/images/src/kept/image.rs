//! The record of a kept image.

use std::collections::BTreeSet;

use mezzo_builds::BuiltImage;
use serde::{Deserialize, Serialize};

use super::blobs::BlobId;
use super::documents::Documents;
use crate::digest::Digest;

/// A built image whose blobs an agent keeps. The store has it as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptImage {
    name: BuiltImage,
    /// The architecture from the image's configuration, such as `amd64`.
    architecture: String,
    /// The manifest, the configuration and the layers, with their sizes in bytes.
    blobs: BTreeSet<(Digest, u64)>,
}

impl KeptImage {
    pub(super) fn new(name: BuiltImage, documents: &Documents) -> KeptImage {
        let contents = documents.contents().map(|bytes| (Digest::of(bytes), bytes.len() as u64));
        let layers = documents.layers().iter().map(|layer| (layer.digest, layer.size));
        let blobs = layers.chain(contents).collect();
        KeptImage { name, architecture: documents.platform().architecture.clone(), blobs }
    }

    /// Returns the image's role, name and digest.
    pub fn name(&self) -> &BuiltImage {
        &self.name
    }

    /// Returns the architecture as agents report their own, such as `x86_64`.
    pub fn architecture(&self) -> &str {
        match self.architecture.as_str() {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            other => other,
        }
    }

    /// Returns the digest and the size in bytes of the manifest, the configuration and each layer.
    pub fn blobs(&self) -> impl Iterator<Item = (String, u64)> {
        self.blobs.iter().map(|(digest, size_bytes)| (digest.to_string(), *size_bytes))
    }

    pub(super) fn blob_ids(&self) -> impl ExactSizeIterator<Item = (BlobId, u64)> {
        let role = self.name.role();
        self.blobs.iter().map(move |(digest, size_bytes)| (BlobId::new(role, *digest), *size_bytes))
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.blobs.iter().map(|(_, size_bytes)| *size_bytes).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An agent deletes a record that it cannot read, and with it perhaps the last copy.
    #[test]
    fn reads_the_record_of_version_0_3() {
        let digest = Digest::of("manifest");
        let name = format!("mezzo://shop/web@{digest}");
        let record =
            format!(r#"{{"name":"{name}","architecture":"arm64","blobs":[["{digest}",8]]}}"#);

        let image: KeptImage = serde_json::from_str(&record).unwrap();
        assert_eq!(image.name().to_string(), name);
        assert_eq!(image.architecture(), "aarch64");
        assert_eq!(Vec::from_iter(image.blobs()), [(digest.to_string(), 8)]);
    }
}
