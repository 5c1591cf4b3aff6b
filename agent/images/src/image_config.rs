//! The configuration document of an image.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::manifest::{LAYERS_MAX, ManifestError, Platform, parse_json};

/// Increase this number when [`ImageConfig`] gains a field, so that the configurations of stored
/// images are read again.
pub(crate) const CONFIG_VERSION: u32 = 2;

/// Memory limit of an [`ImageConfig`], which stays in memory for as long as its image is cached.
const CONFIG_BYTES_MAX: usize = 256 << 10;
/// Maximum number of exposed ports that are kept. Docker lists each port of a range.
const EXPOSED_PORTS_MAX: usize = 64;

/// The defaults that an image sets for its containers. An unset field is empty. No string contains
/// a NUL byte.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageConfig {
    /// The user to run as: `user`, `uid`, `user:group` or `uid:gid`. Pass it to
    /// [`Image::resolve_user`](crate::Image::resolve_user).
    pub user: String,
    /// Environment variables, normally as `NAME=VALUE`.
    pub env: Vec<String>,
    /// The program and its fixed arguments.
    pub entrypoint: Vec<String>,
    /// The default arguments, or the default command if there is no entrypoint.
    pub cmd: Vec<String>,
    /// The paths of the image's `VOLUME` lines, sorted.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// The lowest TCP ports of the image's `EXPOSE` lines, in ascending order.
    #[serde(default)]
    pub tcp_ports: Vec<u16>,
    #[serde(default)]
    pub health_check: Option<HealthConfig>,
    /// Name or number of the signal that asks the command to stop. The records of earlier versions
    /// lack this field.
    #[serde(default)]
    pub stop_signal: String,
    /// The working directory inside the image.
    pub working_dir: String,
}

/// The `HEALTHCHECK` of an image, in Docker's notation. Times are in nanoseconds, and only positive
/// numbers count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthConfig {
    /// `CMD` with a program and its arguments, `CMD-SHELL` with a line, or `NONE`.
    pub test: Option<Vec<String>>,
    pub interval: Option<i64>,
    pub timeout: Option<i64>,
    pub start_period: Option<i64>,
    pub start_interval: Option<i64>,
    pub retries: Option<i64>,
}

/// The two digests that identify a layer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LayerIds {
    /// Digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
    /// Digest of this layer together with all layers below it.
    pub(crate) chain_id: Digest,
}

#[derive(Deserialize)]
struct Document {
    os: Option<String>,
    architecture: Option<String>,
    config: Option<Defaults>,
    rootfs: RootFs,
}

/// The container defaults as they appear in the JSON. The fields are optional, because Docker
/// writes `null` for unset fields.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Defaults {
    user: Option<String>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    healthcheck: Option<HealthConfig>,
    stop_signal: Option<String>,
    working_dir: Option<String>,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

impl ImageConfig {
    /// Parses the configuration of an image whose manifest lists `layer_count` layers. Returns the
    /// bottom layer first.
    pub(crate) fn parse(
        bytes: &[u8],
        platform: &Platform,
        layer_count: usize,
    ) -> Result<(ImageConfig, Vec<LayerIds>), ManifestError> {
        let document: Document = parse_json("configuration", bytes)?;

        let or_default = |field: Option<String>, default: &String| {
            field.filter(|value| !value.is_empty()).unwrap_or_else(|| default.clone())
        };
        let os = or_default(document.os, &platform.os);
        let architecture = or_default(document.architecture, &platform.architecture);
        if os != platform.os || architecture != platform.architecture {
            return Err(platform.unavailable_error([&Platform {
                os,
                architecture,
                ..Platform::default()
            }]));
        }

        if layer_count > LAYERS_MAX {
            return Err(ManifestError::TooManyLayers(layer_count));
        }
        let diff_ids = document.rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != layer_count {
            let reason = "its manifest and its configuration list different numbers of layers";
            return Err(ManifestError::Invalid(reason));
        }

        let defaults = document.config.unwrap_or_default();
        let config = ImageConfig {
            user: defaults.user.unwrap_or_default(),
            env: defaults.env.unwrap_or_default(),
            entrypoint: defaults.entrypoint.unwrap_or_default(),
            cmd: defaults.cmd.unwrap_or_default(),
            volumes: defaults.volumes.unwrap_or_default().into_keys().collect(),
            tcp_ports: tcp_ports(&defaults.exposed_ports.unwrap_or_default()),
            health_check: defaults.healthcheck,
            stop_signal: defaults.stop_signal.unwrap_or_default(),
            working_dir: defaults.working_dir.unwrap_or_default(),
        };
        config.check()?;
        Ok((config, compute_chain_ids(diff_ids)))
    }

    fn strings(&self) -> impl Iterator<Item = &String> {
        let lists = [&self.env, &self.entrypoint, &self.cmd, &self.volumes].into_iter().flatten();
        let test = self.health_check.iter().flat_map(|check| &check.test).flatten();
        lists.chain(test).chain([&self.user, &self.stop_signal, &self.working_dir])
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.strings().map(|text| size_of::<String>() + text.len()).sum()
    }

    pub(crate) fn check(&self) -> Result<(), ManifestError> {
        if self.strings().any(|text| text.contains('\0')) {
            return Err(ManifestError::Invalid("its configuration contains a NUL byte"));
        }
        if self.memory_bytes() > CONFIG_BYTES_MAX {
            return Err(ManifestError::Invalid(
                "its environment variables and command together exceed 256 KiB",
            ));
        }
        Ok(())
    }
}

/// Reads keys such as `80/tcp` or `80`, and skips all other keys.
fn tcp_ports(exposed: &BTreeMap<String, IgnoredAny>) -> Vec<u16> {
    let numbers = exposed.keys().map(|key| key.strip_suffix("/tcp").unwrap_or(key));
    let ports = BTreeSet::<u16>::from_iter(numbers.filter_map(|number| number.parse().ok()));
    ports.into_iter().filter(|port| *port > 0).take(EXPOSED_PORTS_MAX).collect()
}

/// Computes the ChainID of each layer: a digest of the layer and all layers below it.
///
/// A diff ID is the hash of a layer's uncompressed content. In the OCI image specification, the
/// bottom layer's ChainID is its diff ID, and each higher ChainID is the hash of the string
/// `LOWER_CHAIN_ID DIFF_ID`. An attacker could publish a bottom layer that contains exactly that
/// string. It would get the ChainID of another tenant's layers, and so give access to them. To
/// prevent this, Mezzo hashes the bottom diff ID once more.
fn compute_chain_ids(diff_ids: Vec<Digest>) -> Vec<LayerIds> {
    let mut chain_id = Digest::MIN;
    let link = |diff_id| {
        chain_id = Digest::of(format!("{chain_id} {diff_id}"));
        LayerIds { diff_id, chain_id }
    };
    diff_ids.into_iter().map(link).collect()
}
