//! The container of an app, and its volumes.

use serde::{Deserialize, Serialize};

use crate::{Labels, PortMapping, SecretRef};

/// The field `container` of an app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Container {
    #[serde(rename = "type")]
    pub engine: Engine,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker: Option<Docker>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
    pub volumes: Vec<ContainerVolume>,
    /// Set exactly if the app does not use the host's network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_mappings: Option<Vec<PortMapping>>,
}

/// The type of the task's `ContainerInfo`. The agent runs both types itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Engine {
    #[default]
    Docker,
    Mesos,
}

/// A container image and the options for running it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Docker {
    /// A secret that contains Docker's `config.json`, with the credentials for the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_config: Option<SecretRef>,
    pub force_pull_image: bool,
    pub image: String,
    pub parameters: Vec<Parameter>,
    pub privileged: bool,
}

/// An option of `docker run`, without the leading hyphens.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Parameter {
    pub key: String,
    pub value: String,
}

/// Kernel settings of a `MESOS` container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct LinuxInfo {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<Seccomp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipc_info: Option<IpcInfo>,
}

/// The filter of system calls: a profile on the agent, or no filter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Seccomp {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile_name: Option<String>,
    pub unconfined: bool,
}

/// The IPC namespace and `/dev/shm`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct IpcInfo {
    pub mode: IpcMode,
    /// Size of `/dev/shm` in MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<u32>,
}

/// The owner of the IPC namespace: the container or the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum IpcMode {
    Private,
    ShareParent,
}

/// A directory or file in the container. Exactly one of `host_path`, `persistent`, `external`,
/// `secret` and `image` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields, rename = "Volume"))]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerVolume {
    pub container_path: String,
    /// A path on the agent, or the `container_path` of a persistent volume of the same app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub persistent: Option<PersistentVolume>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalVolume>,
    /// Name of an entry of the app's `secrets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Name of an image with its digest. Marathon has no such volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Name of a file in the root directory of `image`, which is mounted instead of all its files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_file: Option<String>,
    /// Set for all volumes except secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<VolumeMode>,
}

impl ContainerVolume {
    /// Returns a mount of a path of the agent or of the sandbox.
    pub fn host(container_path: &str, host_path: &str, mode: VolumeMode) -> ContainerVolume {
        ContainerVolume {
            host_path: Some(host_path.to_owned()),
            mode: Some(mode),
            ..ContainerVolume::at(container_path)
        }
    }

    /// Returns a persistent volume, which lies in the sandbox under `name`.
    pub fn persistent(name: &str, size_mb: u64) -> ContainerVolume {
        let persistent = PersistentVolume { size: size_mb, ..PersistentVolume::default() };
        ContainerVolume { persistent: Some(persistent), ..ContainerVolume::at(name) }
    }

    /// Returns a mount of a plugin's volume.
    pub fn external(
        container_path: &str,
        external: ExternalVolume,
        mode: VolumeMode,
    ) -> ContainerVolume {
        ContainerVolume {
            external: Some(external),
            mode: Some(mode),
            ..ContainerVolume::at(container_path)
        }
    }

    /// Returns a file with the entry `key` of the app's `secrets`.
    pub fn secret(container_path: &str, key: &str) -> ContainerVolume {
        ContainerVolume { secret: Some(key.to_owned()), ..ContainerVolume::at(container_path) }
    }

    /// Returns a read-only mount of an image, or of one `file` of that image.
    pub fn image(container_path: &str, image: &str, file: Option<&str>) -> ContainerVolume {
        ContainerVolume {
            image: Some(image.to_owned()),
            image_file: file.map(str::to_owned),
            mode: Some(VolumeMode::Ro),
            ..ContainerVolume::at(container_path)
        }
    }

    fn at(container_path: &str) -> ContainerVolume {
        ContainerVolume { container_path: container_path.to_owned(), ..ContainerVolume::default() }
    }
}

/// Access to a volume: read and write, or read-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum VolumeMode {
    #[default]
    Rw,
    Ro,
}

/// Reserved disk space that outlives the tasks of an instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct PersistentVolume {
    #[serde(rename = "type")]
    pub disk: DiskType,
    /// Size in MiB.
    pub size: u64,
    /// Size in MiB of the largest `mount` disk that the volume may occupy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile_name: Option<String>,
    /// Each constraint is `["path", "LIKE" or "UNLIKE", pattern]`.
    pub constraints: Vec<Vec<String>>,
}

/// The kind of disk that holds a persistent volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum DiskType {
    #[default]
    Root,
    Path,
    Mount,
}

/// A named volume of a Docker volume driver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct ExternalVolume {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    pub name: String,
    pub provider: String,
    #[serde(skip_serializing_if = "Labels::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub options: Labels,
    /// True if several instances may use the volume.
    pub shared: bool,
}

/// Returns the name of the volume that `--persistent-volume` creates for `target`.
pub fn persistent_volume_name(target: &str) -> String {
    target.trim_matches('/').replace('/', "-")
}
