//! The manifest and the configuration of a built image.

use mezzo_builds::BuiltImage;
use serde::Deserialize;

use super::blobs::{BlobId, KeptBlobs};
use super::error::KeepError;
use super::layout::{self, Layout};
use crate::digest::Digest;
use crate::image_config::ImageConfig;
use crate::manifest::{Descriptor, Manifest, ManifestError, Platform, parse_json};
use crate::pull::PullError;
use crate::registry::Repository;
use crate::sync::blocking;

/// Maximum length of an architecture, which records and API responses repeat.
const ARCHITECTURE_BYTES_MAX: usize = 32;

/// A valid manifest and its valid configuration.
pub(crate) struct Documents {
    manifest: Vec<u8>,
    config: Vec<u8>,
    layers: Vec<Descriptor>,
    platform: Platform,
}

#[derive(Deserialize)]
struct Architecture {
    architecture: String,
}

impl Documents {
    /// Reads the documents of a layout's only image, unless they are kept for `role`. Blocks.
    pub(super) fn read(
        role: &str,
        kept: &KeptBlobs,
        layout: &impl Layout,
    ) -> Result<Documents, KeepError> {
        let read = |blob: &Descriptor| -> Result<Vec<u8>, KeepError> {
            let bytes = match kept.read_document(BlobId::new(role, blob.digest)) {
                Some(bytes) => bytes,
                None => layout::read_document(layout, blob.digest)?,
            };
            if !blob.matches_content(&bytes) {
                return Err(KeepError::WrongContent { digest: blob.digest.to_string() });
            }
            Ok(bytes)
        };

        let manifest = read(&layout::only_image(layout)?)?;
        let (config, layers) = parse_manifest(&manifest)?;
        Ok(Documents::new(manifest, read(&config)?, layers)?)
    }

    /// Takes the documents of `image` from this agent's own copy, or else from a holder.
    pub(crate) async fn fetch(
        image: &BuiltImage,
        kept: &KeptBlobs,
        holders: &Repository,
    ) -> Result<Documents, PullError> {
        let read_own = |digest| {
            let kept = kept.clone();
            let blob = BlobId::new(image.role(), digest);
            blocking(move || kept.read_document(blob))
        };

        let digest = Digest::from(image);
        let manifest = match read_own(digest).await {
            Some(manifest) => manifest,
            None => holders.manifest(digest).await?,
        };
        let (config, layers) = parse_manifest(&manifest)?;
        let config = match read_own(config.digest).await {
            Some(config) => config,
            None => holders.document(&config).await?,
        };
        Ok(Documents::new(manifest, config, layers)?)
    }

    fn new(
        manifest: Vec<u8>,
        config: Vec<u8>,
        layers: Vec<Descriptor>,
    ) -> Result<Documents, ManifestError> {
        let Architecture { architecture } = parse_json("configuration", &config)?;
        let is_word = (1..=ARCHITECTURE_BYTES_MAX).contains(&architecture.len())
            && architecture.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if !is_word {
            return Err(ManifestError::Invalid("its configuration has an invalid architecture"));
        }

        // Refuse a configuration with which no task could start.
        let platform = Platform::linux(&architecture);
        ImageConfig::parse(&config, &platform, layers.len())?;
        Ok(Documents { manifest, config, layers, platform })
    }

    /// Returns the digest of the manifest, which is that of the image.
    pub(super) fn digest(&self) -> Digest {
        Digest::of(&self.manifest)
    }

    /// Returns the manifest and the configuration.
    pub(super) fn contents(&self) -> [&[u8]; 2] {
        [&self.manifest, &self.config]
    }

    pub(crate) fn config(&self) -> &[u8] {
        &self.config
    }

    /// Returns the layers, bottom first.
    pub(crate) fn layers(&self) -> &[Descriptor] {
        &self.layers
    }

    /// Returns the image's own platform. An agent of any platform may keep the image, describe it
    /// and mount it as a volume, so the scheduler decides where the image runs.
    pub(crate) fn platform(&self) -> &Platform {
        &self.platform
    }
}

/// Returns the configuration and the layers.
fn parse_manifest(manifest: &[u8]) -> Result<(Descriptor, Vec<Descriptor>), ManifestError> {
    match Manifest::parse(manifest)? {
        Manifest::Image { config, layers } => Ok((config, layers)),
        Manifest::Index(_) => Err(ManifestError::Invalid(
            "it is an image index (manifest list), but a built image has one platform",
        )),
    }
}
