//! Manifests and indexes, in the formats of OCI and Docker v2.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::digest::Digest;

/// Size limit of a manifest or an image configuration. Registries apply the same limit to
/// manifests.
pub(crate) const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// Maximum nesting depth of image indexes (manifest lists). Real images have at most one index.
pub(crate) const INDEX_DEPTH_MAX: usize = 3;

/// Maximum number of layers in an image. overlayfs allows 500 lower directories, and the
/// containerizer adds one layer of its own.
pub(crate) const LAYERS_MAX: usize = 499;

/// Maximum number of names, and of characters per name, that an error quotes from an untrusted
/// document.
const QUOTED_NAMES_MAX: usize = 16;
const QUOTED_CHARS_MAX: usize = 100;

const LAYER_TYPES: [&str; 6] = [
    "application/vnd.oci.image.layer.v1.tar",
    "application/vnd.oci.image.layer.v1.tar+gzip",
    "application/vnd.oci.image.layer.v1.tar+zstd",
    "application/vnd.docker.image.rootfs.diff.tar",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
    "application/vnd.docker.image.rootfs.diff.tar.zstd",
];

const CONFIG_TYPES: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// A manifest, an index or an image configuration that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The JSON parser's message is omitted, because it quotes the input. A registry can redirect
    /// the agent to an internal server, whose response must not reach the requester.
    #[error("the image's {document} is invalid at line {line}, column {column}; rebuild the image")]
    Syntax { document: &'static str, line: usize, column: usize },

    #[error("the image is invalid: {0}; rebuild the image")]
    Invalid(&'static str),

    #[error(
        "the image uses the obsolete Docker manifest schema 1; push it again with a current \
         version of Docker or skopeo"
    )]
    Schema1,

    #[error(
        "the image is not available for {wanted}, only for [{available}]; build it for {wanted}"
    )]
    Platform { wanted: String, available: String },

    #[error(
        "media type {0} is not supported; use a container image whose layers are unencrypted tar, gzip or zstd archives"
    )]
    MediaType(String),

    #[error("the image has {0} layers, but at most {LAYERS_MAX} can be mounted; merge some layers")]
    TooManyLayers(usize),
}

impl ManifestError {
    pub(crate) const NESTED_TOO_DEEPLY: ManifestError =
        ManifestError::Invalid("its image indexes (manifest lists) are nested too deeply");
}

/// An OCI descriptor, which refers to a blob or a manifest. Its field `urls` is ignored, because an
/// image could use it to make the agent send requests to other hosts.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    pub(crate) platform: Option<Platform>,
    pub(crate) annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    pub(crate) os: String,
    pub(crate) architecture: String,
    pub(crate) variant: String,
}

pub(crate) enum Manifest {
    Index(Vec<Descriptor>),
    Image { config: Descriptor, layers: Vec<Descriptor> },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema_version: u32,
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

impl Manifest {
    /// Parses a manifest or an index. The JSON fields, not the media type, decide which of the two
    /// it is, so the same bytes always parse the same way.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        match parse_json("manifest", bytes)? {
            Document { schema_version: 1, .. } => Err(ManifestError::Schema1),
            Document { manifests: Some(manifests), config: None, layers: None, .. } => {
                Ok(Manifest::Index(manifests))
            }
            Document { manifests: None, config: Some(config), layers, .. } => {
                let layers = layers.unwrap_or_default();
                config.check_type(&CONFIG_TYPES)?;
                for layer in &layers {
                    layer.check_type(&LAYER_TYPES)?;
                }
                Ok(Manifest::Image { config, layers })
            }
            _ => Err(ManifestError::Invalid(
                "its manifest is neither an image manifest nor an image index (manifest list)",
            )),
        }
    }
}

impl Descriptor {
    fn check_type(&self, supported: &[&str]) -> Result<(), ManifestError> {
        if supported.contains(&self.media_type.as_str()) {
            return Ok(());
        }
        Err(ManifestError::MediaType(quote([&self.media_type])))
    }

    pub(crate) fn matches_content(&self, bytes: &[u8]) -> bool {
        self.size == bytes.len() as u64 && self.digest == Digest::of(bytes)
    }
}

impl Platform {
    /// Returns the platform `linux/ARCHITECTURE`. `architecture` may end with a variant, as in
    /// `arm/v7`.
    pub(crate) fn linux(architecture: &str) -> Platform {
        let (architecture, variant) = architecture.split_once('/').unwrap_or((architecture, ""));
        Platform { os: "linux".into(), architecture: architecture.into(), variant: variant.into() }
    }

    /// Selects this platform's entry of an index, or else an entry without a platform.
    pub(crate) fn select(&self, index: Vec<Descriptor>) -> Result<Descriptor, ManifestError> {
        let matches = |other: &Platform| other.normalized() == self.normalized();
        let exact = index.iter().find(|entry| entry.platform.as_ref().is_some_and(matches));
        let selected = exact.or_else(|| index.iter().find(|entry| entry.platform.is_none()));
        selected.cloned().ok_or_else(|| {
            let platforms = index.iter().filter_map(|entry| entry.platform.as_ref());
            // Leave build attestations out of the error. They are not images, and have the platform
            // unknown/unknown.
            self.unavailable_error(platforms.filter(|platform| platform.os != "unknown"))
        })
    }

    pub(crate) fn unavailable_error<'a>(
        &self,
        available: impl IntoIterator<Item = &'a Platform>,
    ) -> ManifestError {
        let available = quote(available.into_iter().map(Platform::name));
        ManifestError::Platform { wanted: self.name(), available }
    }

    /// Returns the OS, architecture and variant for comparisons. Drops the architecture's default
    /// variant, because an index may omit it.
    fn normalized(&self) -> [&str; 3] {
        match [self.os.as_str(), &self.architecture, &self.variant] {
            [os, architecture @ "amd64", "v1"]
            | [os, architecture @ "arm64", "v8"]
            | [os, architecture @ "arm", "v7"] => [os, architecture, ""],
            fields => fields,
        }
    }

    fn name(&self) -> String {
        format!("{}/{}/{}", self.os, self.architecture, self.variant).trim_end_matches('/').into()
    }
}

pub(crate) fn parse_json<T: DeserializeOwned>(
    document: &'static str,
    bytes: &[u8],
) -> Result<T, ManifestError> {
    serde_json::from_slice(bytes).map_err(|error| ManifestError::Syntax {
        document,
        line: error.line(),
        column: error.column(),
    })
}

/// Formats untrusted names for an error message. Limits their number and length, and keeps control
/// characters out of the message.
pub(crate) fn quote(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let printable = |name: &str| -> String {
        name.chars().filter(char::is_ascii_graphic).take(QUOTED_CHARS_MAX).collect()
    };
    let names = names.into_iter().take(QUOTED_NAMES_MAX).map(|name| printable(name.as_ref()));
    Vec::from_iter(names).join(", ")
}
