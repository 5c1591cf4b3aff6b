//! The settings of an agent that apply to its builds.

use serde::{Deserialize, Serialize};

/// The content of the file [`PATH`](Self::PATH) in the image of a [`BuildTask`](crate::BuildTask),
/// as JSON. Every task can read it, so it has no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BuilderSettings {
    /// The architecture of the agent's images, such as `amd64`.
    pub architecture: String,
    /// The size above which a build shrinks the role's cache. The default is a share of the disk.
    pub cache_bytes_max: Option<u64>,
    /// The free space below which the agent stops a build.
    pub disk_reserve_bytes: u64,
    /// The `HOST[:PORT]` of the registry for names without a host.
    pub default_registry: String,
    /// The default registry, Docker Hub, and the registries for which the agent has settings.
    pub registries: Vec<RegistrySettings>,
}

impl BuilderSettings {
    /// The path of the settings in the image.
    pub const PATH: &str = "/etc/mezzo-build.json";
    /// The path of Buildah in the image.
    pub const BUILDAH: &str = "/bin/buildah";
}

/// The servers that deliver the images of one registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RegistrySettings {
    /// The `HOST[:PORT]` with which the names of the images begin.
    pub host: String,
    /// The servers to try first, in this order.
    pub mirrors: Vec<RegistryServer>,
    pub server: RegistryServer,
}

/// A registry or one of its mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RegistryServer {
    /// The `HOST[:PORT]` of the server.
    pub host: String,
    /// The text before the name of each repository: empty, or a path such as `/hub`.
    pub path: String,
    /// True if the server may use plain HTTP or an untrusted certificate.
    pub is_insecure: bool,
    /// True if the server may say which image a tag names.
    pub resolves_tags: bool,
    /// The CA certificates to trust besides those of the machine, as PEM. May be empty.
    pub certificates: String,
}
