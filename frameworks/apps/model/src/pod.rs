//! The containers and volumes of a pod. A pod is an [`App`] that has containers instead of a
//! command.
//!
//! Each instance also takes the `executorResources`. A volume without `host`, `persistent` or
//! `secret` ends with the instance. In a container without an image, `mountPath` must be relative.
//!
//! Every container finds the host port of an endpoint in `ENDPOINT_NAME` and `EP_HOST_NAME`, and
//! the container port in `EP_CONTAINER_NAME`. The `portIndex` of a route counts the endpoints of
//! all containers.
//!
//! Unlike in Marathon, an endpoint's protocol such as `http` becomes `tcp`, the variables
//! `MARATHON_APP_RESOURCE_*` describe the container, and the name of a task is `CONTAINER.POD`. A
//! definition may also use the names of an app's fields, such as `instances` and `env`. `mezzo app
//! show --definition` and `/v2/apps/ID` show a pod in this form.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{
    App, Artifact, CommandLine, EnvValue, ExecCheck, Labels, LinuxInfo, PersistentVolume, Port,
    Protocol, ResourceLimits, Scheme, SecretRef,
};

/// One task of each instance of a pod. Its `environment`, `labels` and `user` override those of the
/// pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct PodContainer {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<PodExec>,
    pub resources: PodResources,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_limits: Option<ResourceLimits>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub endpoints: Vec<Endpoint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<PodImage>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub environment: BTreeMap<String, EnvValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<PodCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<PodCheck>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub volume_mounts: Vec<VolumeMount>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub artifacts: Vec<Artifact>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub labels: Labels,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<PodLifecycle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tty: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
}

/// The command of a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct PodExec {
    pub command: CommandLine,
    /// True if `argv` replaces the image's entrypoint instead of following it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_entrypoint: Option<bool>,
}

/// Amounts of resources. Sizes are in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default)]
pub struct PodResources {
    pub cpus: f64,
    pub mem: f64,
    pub disk: f64,
    pub gpus: u32,
}

impl Default for PodResources {
    fn default() -> PodResources {
        PodResources { cpus: 1.0, mem: 128.0, disk: 0.0, gpus: 0 }
    }
}

/// A port of a container. [`Port`] explains the numbers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Endpoint {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    #[serde(alias = "hostIP", skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    pub protocol: Vec<Protocol>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub labels: Labels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub network_names: Vec<String>,
}

/// The image of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct PodImage {
    pub kind: ImageKind,
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_config: Option<SecretRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force_pull: Option<bool>,
}

/// The format of a [`PodImage`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ImageKind {
    #[default]
    Docker,
}

/// A health check or a general check. Exactly one of `http`, `tcp` and `exec` is set. The other
/// fields have the meanings and defaults of a [`HealthCheck`](crate::HealthCheck).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct PodCheck {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<EndpointCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<EndpointCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<ExecCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_consecutive_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_seconds: Option<u32>,
}

/// The target of a [`PodCheck`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub struct EndpointCheck {
    /// Name of an [`Endpoint`] of the pod.
    pub endpoint: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<Scheme>,
}

/// The way in which a container is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct PodLifecycle {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kill_grace_period_seconds: Option<f64>,
}

/// The place of a [`PodVolume`] in a container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct VolumeMount {
    pub name: String,
    pub mount_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
}

/// A volume that containers can share. Without `host`, `persistent` and `secret`, it ends with the
/// instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub struct PodVolume {
    pub name: String,
    /// An absolute path on the agent, or a relative path in the pod's sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub persistent: Option<PersistentVolume>,
    /// Name of an entry of the pod's `secrets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl App {
    /// Returns whether each instance is a group of tasks.
    pub fn is_pod(&self) -> bool {
        !self.containers.is_empty()
    }
}

impl Endpoint {
    pub(crate) fn port(&self) -> Port<'_> {
        let both = |left, right| if left == right { left } else { Protocol::Both };
        Port {
            name: Some(&self.name),
            protocol: self.protocol.iter().copied().reduce(both).unwrap_or_default(),
            labels: &self.labels,
            host_port: self.host_port,
            host_ip: self.host_ip.filter(|address| !address.is_unspecified()),
            container_port: self.container_port.unwrap_or(0),
            service_port: 0,
            network_names: &self.network_names,
        }
    }
}
