//! The container that a task or an executor asks for.
//!
//! A `ContainerInfo` can say the same thing in two ways: with Mesos' fields, or with parameters of
//! `docker run`. [`ContainerRequest`] has one form for both. Masters parse it to refuse a task
//! early, and agents parse it to launch the task. An unsupported setting is refused with an error
//! that names the setting.

mod allow_from;
mod appc;
mod capabilities;
mod dns;
mod docker;
mod docker_mounts;
mod docker_values;
mod external_volume;
mod host_paths;
mod io_limits;
mod logs;
mod nesting;
mod network;
mod policy;
mod port_mapping;
mod rlimits;
mod segments;
mod stop_signal;
mod sysctl;
mod view;
mod volumes;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_proto::v1::container_info::Type;
use mezzo_proto::v1::linux_info::IpcMode;
use mezzo_proto::v1::r_limit_info::r_limit::Type as RlimitType;

pub use allow_from::AllowFrom;
pub use capabilities::{CapabilityRequest, capability_bit};
pub use dns::DnsRequest;
pub use external_volume::{ExternalVolumeRequest, VOLUME_DRIVERS_MAX, validate_volume_name};
pub use host_paths::{ALLOWED_HOST_PATHS_MAX, allows_host_path, is_time_zone_file};
pub use io_limits::IoLimits;
pub use logs::LogRequest;
pub use network::{
    BRIDGE_NETWORK, CLUSTER_NETWORK, HOST_NETWORK, NO_NETWORK, NetworkMode, NetworkRequest,
    is_cluster_network,
};
pub use policy::{ContainerNeed, UnmetNeed};
pub use port_mapping::{PortMapping, PortProtocol};
pub use rlimits::Rlimit;
pub use segments::{SEGMENT_BYTES_MAX, Segments, segment_keys};
pub use stop_signal::parse_stop_signal;
pub use sysctl::is_container_sysctl;
pub use view::{
    DELIVERED_FILES_MAX, DeliveredFile, DeliveryRequest, PAUSE_MAX, SEEDS_MAX, SeedRequest,
    ViewRequest, viewed_volume_ids,
};
pub use volumes::{FileRequest, TmpfsRequest, VolumeRequest, VolumeSource};

/// Maximum length of a value in an error, in bytes.
const QUOTED_BYTES_MAX: usize = 200;

/// Maximum length of a host name, as in the kernel.
const HOSTNAME_BYTES_MAX: usize = 64;

/// A validated `ContainerInfo`. The default is a container on the agent's own file system and
/// network.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContainerRequest {
    /// The root file system; `None` for the agent's own.
    pub image: Option<ImageRequest>,
    /// True if the container has the type DOCKER. Its command is then interpreted as by Mesos'
    /// Docker containerizer.
    pub is_docker: bool,
    /// Volumes, in the order of the request.
    pub volumes: Vec<VolumeRequest>,
    pub read_only_root: bool,
    /// The command's standard streams are a terminal.
    pub terminal: bool,
    /// Initial size of the terminal.
    pub window_size: Option<v1::tty_info::WindowSize>,
    /// Clients can write to the command's standard input. Always true with a terminal.
    pub open_stdin: bool,
    pub hostname: Option<String>,
    pub network: NetworkMode,
    pub bandwidth: v1::BandwidthLimits,
    pub dns: DnsRequest,
    pub logs: LogRequest,
    pub host_pid_namespace: bool,
    pub host_ipc_namespace: bool,
    /// The container sees all cgroups of the host, although it has an image.
    pub host_cgroup_namespace: bool,
    /// The command is process 1 of the container.
    pub no_init: bool,
    /// Size of `/dev/shm`. Without it, only the container's memory limit applies.
    pub shm_bytes: Option<u64>,
    /// Resource limits, at most one of each kind.
    pub rlimits: Vec<Rlimit>,
    /// Values of kernel parameters, by their names.
    pub sysctls: BTreeMap<String, String>,
    pub io_limits: IoLimits,
    pub capabilities: CapabilityRequest,
    pub seccomp: SeccompRequest,
    pub no_new_privileges: bool,
    /// The container has all of root's privileges on the host.
    pub privileged: bool,
    /// Settings of the command from Docker parameters.
    pub overrides: CommandOverrides,
}

/// An image to pull.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImageRequest {
    pub name: String,
    /// Ask the registry for the current digest even if the agent has an image of this name.
    pub always_pull: bool,
    /// A Docker configuration file with credentials for the registry.
    pub credentials: Option<v1::Secret>,
    /// The agents that keep a built image, as `HOST:PORT`.
    pub holders: Vec<String>,
}

/// The seccomp profile that a container asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SeccompRequest {
    /// The agent's default profile.
    #[default]
    Default,
    Unconfined,
    Profile(String),
}

/// Settings that replace or extend those of the image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandOverrides {
    /// `USER` or `USER:GROUP`, as names or numbers.
    pub user: Option<String>,
    /// Additional groups, as names or numbers.
    pub groups: Vec<String>,
    /// An absolute path.
    pub working_dir: Option<String>,
    /// The program that replaces the image's entrypoint. The empty string removes the entrypoint.
    pub entrypoint: Option<String>,
    /// Number of the signal that asks the command to stop.
    pub stop_signal: Option<u8>,
    pub environment: Vec<(String, String)>,
}

/// An invalid or unsupported setting of a container.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {rule}")]
pub struct ContainerError {
    /// The name of the invalid field or Docker parameter, optionally followed by its value.
    pub setting: String,
    pub rule: String,
}

impl ContainerError {
    pub fn new(setting: impl Into<String>, rule: impl Into<String>) -> Self {
        ContainerError { setting: setting.into(), rule: rule.into() }
    }

    /// Creates an error that quotes the beginning of `value`.
    pub fn with_value(field: &str, value: &str, rule: impl Into<String>) -> Self {
        let beginning = &value[..value.floor_char_boundary(QUOTED_BYTES_MAX)];
        let ellipsis = if beginning.len() < value.len() { "…" } else { "" };
        ContainerError::new(format!("{field} {beginning:?}{ellipsis}"), rule)
    }
}

impl ContainerRequest {
    /// Validates the `container` of a task or an executor.
    ///
    /// # Errors
    /// Returns the first setting that is invalid or unsupported.
    pub fn parse(info: Option<&v1::ContainerInfo>) -> Result<Self, ContainerError> {
        let mut request = ContainerRequest::default();
        let Some(info) = info else { return Ok(request) };

        request.terminal = info.tty_info.is_some();
        request.window_size = info.tty_info.as_ref().and_then(|tty| tty.window_size);
        request.hostname = info.hostname.clone().filter(|name| !name.is_empty());

        let driver = match &info.docker {
            Some(docker) if info.r#type == Type::Docker as i32 => docker.volume_driver(),
            _ => "",
        };
        for volume in &info.volumes {
            request.add_volume(VolumeRequest::parse(volume, driver)?)?;
        }
        for limit in info.rlimit_info.iter().flat_map(|rlimit_info| &rlimit_info.rlimits) {
            request.add_rlimit(Rlimit::parse(limit)?)?;
        }
        if let Some(linux) = &info.linux_info {
            request.read_linux_info(linux)?;
        }

        let image = info.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
        // As in Mesos, `container.type` decides whether `container.docker` or `container.mesos` is
        // used.
        match (info.r#type == Type::Docker as i32, &info.docker) {
            (true, Some(docker)) => request.read_docker_info(docker)?,
            (true, None) => {
                let rule =
                    "a container of type DOCKER requires this field; set container.docker.image";
                return Err(ContainerError::new("container.docker is missing", rule));
            }
            (false, Some(_)) if image.is_none() => {
                let rule = "this field requires container.type DOCKER; for type MESOS set \
                     container.mesos.image";
                return Err(ContainerError::new("container.docker", rule));
            }
            (false, _) => request.image = image.map(ImageRequest::parse).transpose()?,
        }

        request.open_stdin |= info.open_stdin() || request.terminal;
        request.network = NetworkMode::parse(info, request.is_docker)?;
        request.bandwidth = info.bandwidth.unwrap_or_default();

        request.check_volume_paths()?;
        request.check_file_owners()?;
        request.check_external_volumes()?;
        request.check_deliveries()?;
        request.check_seeds()?;
        request.check_sysctls()?;
        let is_invalid = |name: &&String| {
            name.len() > HOSTNAME_BYTES_MAX || name.contains(|c: char| !c.is_ascii_graphic())
        };
        if let Some(name) = request.hostname.as_ref().filter(is_invalid) {
            let rule = format!(
                "it must have at most {HOSTNAME_BYTES_MAX} ASCII characters, and no spaces"
            );
            return Err(ContainerError::with_value("the host name", name, rule));
        }
        if request.host_ipc_namespace && request.shm_bytes.is_some() {
            let rule =
                "a container that shares the host's IPC namespace has no /dev/shm of its own";
            return Err(ContainerError::new("the size of /dev/shm", rule));
        }
        Ok(request)
    }

    /// Returns whether the container gets a user namespace, which maps its root to an unprivileged
    /// user of the host.
    pub fn has_user_namespace(&self) -> bool {
        self.image.is_some() && !self.privileged
    }

    /// Returns whether the container can affect the host or other tenants even if it runs as an
    /// ordinary user. Such a container needs the same authorization as a container that runs as
    /// root.
    pub fn is_root_equivalent(&self) -> bool {
        let has_capabilities = self.capabilities.effective.is_some_and(|set| set != 0);
        // A nonzero `RLIMIT_RTPRIO` allows a real-time priority. CPU limits do not apply to
        // real-time processes, so the container could starve other tasks.
        let is_real_time = |limit: &Rlimit| limit.kind == RlimitType::RlmtRtprio && limit.hard > 0;
        self.privileged
            || self.rlimits.iter().any(is_real_time)
            || self.host_pid_namespace
            || self.host_ipc_namespace
            || (has_capabilities && !self.has_user_namespace())
    }

    /// Returns all images of the container: first that of the root file system, then those of the
    /// volumes in order.
    pub fn images(&self) -> impl Iterator<Item = &ImageRequest> {
        let volumes = self.volumes.iter().filter_map(|volume| volume.source.image());
        self.image.iter().chain(volumes)
    }

    fn read_linux_info(&mut self, linux: &v1::LinuxInfo) -> Result<(), ContainerError> {
        self.capabilities = CapabilityRequest::parse(linux)?;
        self.host_pid_namespace = linux.share_pid_namespace();
        self.host_ipc_namespace = linux.ipc_mode() == IpcMode::ShareParent;
        self.shm_bytes = linux.shm_size.filter(|mib| *mib > 0).map(|mib| u64::from(mib) << 20);
        self.io_limits = IoLimits::parse(&linux.io_limits.unwrap_or_default())?;

        let Some(seccomp) = &linux.seccomp else { return Ok(()) };
        self.seccomp = match (&seccomp.profile_name, seccomp.unconfined()) {
            (None, false) => SeccompRequest::Default,
            (None, true) => SeccompRequest::Unconfined,
            (Some(name), false) => SeccompRequest::Profile(name.clone()),
            (Some(_), true) => {
                let rule = "give a profile_name, or set unconfined, but not both";
                return Err(ContainerError::new("container.linux_info.seccomp", rule));
            }
        };
        Ok(())
    }
}

/// Maximum length of an image name, which may contain the path of an archive.
const IMAGE_NAME_BYTES_MAX: usize = 4096;

/// Maximum number of holders that a request names for an image. An agent may have to try them all.
pub const IMAGE_HOLDERS_MAX: usize = 8;

/// Maximum length of a holder: the longest host name, a colon and a port.
const HOLDER_BYTES_MAX: usize = 253 + 6;

impl ImageRequest {
    /// Validates the message of an image. Only agents check the syntax of the name.
    ///
    /// # Errors
    /// Returns the first setting that is invalid or unsupported.
    pub fn parse(image: &v1::Image) -> Result<Self, ContainerError> {
        let is_docker = image.r#type == v1::image::Type::Docker as i32;
        if !is_docker && let Some(appc) = &image.appc {
            return ImageRequest::new(&ImageRequest::appc_name(appc)?, !image.cached(), None);
        }

        let docker = match &image.docker {
            Some(docker) if is_docker => docker,
            _ => {
                let rule = "set type DOCKER and docker.name, or type APPC and appc.name";
                return Err(ContainerError::new("the type of an image", rule));
            }
        };

        #[expect(deprecated, reason = "the deprecated field must be refused, not silently ignored")]
        if docker.credential.is_some() {
            let rule = "this field is not supported, because the password would be stored in plain text; \
                 pass a Docker configuration file in docker.config";
            return Err(ContainerError::new("docker.credential of an image", rule));
        }
        ImageRequest::new(&docker.name, !image.cached(), docker.config.as_ref())?
            .with_holders(&image.holders)
    }

    fn with_holders(self, holders: &[String]) -> Result<Self, ContainerError> {
        let is_too_long = |holder: &String| holder.len() > HOLDER_BYTES_MAX;
        if holders.len() > IMAGE_HOLDERS_MAX || holders.iter().any(is_too_long) {
            let rule = format!("name at most {IMAGE_HOLDERS_MAX} agents, each as HOST:PORT");
            return Err(ContainerError::new("the holders of an image", rule));
        }
        Ok(ImageRequest { holders: holders.to_vec(), ..self })
    }

    fn new(
        name: &str,
        always_pull: bool,
        credentials: Option<&v1::Secret>,
    ) -> Result<Self, ContainerError> {
        if name.is_empty() || name.len() > IMAGE_NAME_BYTES_MAX || name.contains(char::is_control) {
            let rule =
                format!("it must have 1 to {IMAGE_NAME_BYTES_MAX} bytes and no control characters");
            return Err(ContainerError::with_value("the image name", name, rule));
        }
        Ok(ImageRequest {
            name: name.to_owned(),
            always_pull,
            credentials: credentials.cloned(),
            holders: Vec::new(),
        })
    }
}
