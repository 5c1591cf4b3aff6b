//! The settings of a container that only some agents allow. An agent announces its policy, so that
//! a scheduler can avoid a launch that must fail. The agent still checks each launch.

use std::fmt;

use mezzo_proto::v1::ContainerPolicy;
use mezzo_proto::v1::r_limit_info::r_limit::Type;

use super::{ContainerRequest, SeccompRequest, VolumeSource};

/// The devices that every agent allows, besides the pseudo-terminals.
const SAFE_DEVICES: [&str; 7] =
    ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty", "/dev/ptmx"];

/// A setting that a container has only if its agent agrees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerNeed {
    Privileged,
    HostPidNamespace,
    HostIpcNamespace,
    /// A hard limit of setrlimit(2).
    HardLimit(Type, u64),
    Device(String),
    SeccompProfile(String),
    /// A user or group id beyond 16 bits.
    Id(u32),
    /// A host path that shows the machine's processes, in a container that is not privileged.
    ProcessPath(String),
}

/// A need that an agent does not meet. Displays as a phrase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmetNeed {
    pub need: ContainerNeed,
    /// The highest value that the agent allows, for a limit or an id.
    max: Option<u64>,
}

impl ContainerRequest {
    /// Returns the settings that an agent may refuse, for a container with an image.
    pub fn needs(&self) -> Vec<ContainerNeed> {
        // An agent that allows such a container restricts none of its other settings.
        if self.privileged {
            return vec![ContainerNeed::Privileged];
        }

        let mut needs = Vec::new();
        needs.extend(self.host_pid_namespace.then_some(ContainerNeed::HostPidNamespace));
        needs.extend(self.host_ipc_namespace.then_some(ContainerNeed::HostIpcNamespace));
        if let SeccompRequest::Profile(name) = &self.seccomp {
            needs.push(ContainerNeed::SeccompProfile(name.clone()));
        }
        for limit in &self.rlimits {
            needs.push(ContainerNeed::HardLimit(limit.kind, limit.hard));
        }

        for volume in &self.volumes {
            match &volume.source {
                VolumeSource::Device(path) if !is_safe_device(path) => {
                    needs.push(ContainerNeed::Device(path.clone()));
                }
                VolumeSource::HostPath(path) if matches!(path.as_str(), "/" | "/proc") => {
                    needs.push(ContainerNeed::ProcessPath(path.clone()));
                }
                _ => {}
            }
        }

        let user = self.overrides.user.iter().flat_map(|user| user.split(':'));
        let names = user.chain(self.overrides.groups.iter().map(String::as_str));
        let ids = names.filter_map(|name| name.parse::<u32>().ok());
        needs.extend(ids.filter(|id| *id > u32::from(u16::MAX)).map(ContainerNeed::Id));
        needs
    }
}

fn is_safe_device(path: &str) -> bool {
    SAFE_DEVICES.contains(&path) || path.starts_with("/dev/pts/")
}

impl ContainerNeed {
    /// Returns `None` if an agent with this policy meets the need.
    pub fn check(self, policy: &ContainerPolicy) -> Option<UnmetNeed> {
        let mut max = None;
        let is_met = match &self {
            Self::Privileged => policy.allows_privileged(),
            Self::HostPidNamespace | Self::HostIpcNamespace => policy.allows_host_namespaces(),
            Self::HardLimit(kind, value) => {
                let limit = policy.hard_limits.iter().find(|limit| limit.r#type() == *kind);
                max = limit.and_then(|limit| limit.hard);
                policy.allows_privileged() || max.is_none_or(|max| *value <= max)
            }
            Self::Device(path) => policy.may_allow_other_devices() || policy.devices.contains(path),
            Self::SeccompProfile(_) => policy.has_seccomp_profiles(),
            Self::Id(id) => {
                max = policy.max_id.map(u64::from);
                max.is_none_or(|max| u64::from(*id) <= max)
            }
            Self::ProcessPath(_) => false,
        };
        (!is_met).then_some(UnmetNeed { need: self, max })
    }

    /// Returns the next step for a user whose need is not met, as a sentence.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Privileged | Self::HostPidNamespace | Self::HostIpcNamespace => {
                "Remove the setting, or start an agent with --allow-privileged."
            }
            Self::HardLimit(..) => "Lower the limit, or raise that of the agent's process.",
            Self::Device(_) => "Remove the device, or add it to an agent's --allowed-devices.",
            Self::SeccompProfile(_) => {
                "Remove the profile, or put it into an agent's --seccomp-config-dir."
            }
            Self::Id(_) => "Use a lower id.",
            Self::ProcessPath(_) => "Remove the mount, or mount a more specific path.",
        }
    }
}

impl fmt::Display for UnmetNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let max = self.max.unwrap_or_default();
        match &self.need {
            ContainerNeed::Privileged => write!(f, "privileged containers are not allowed"),
            ContainerNeed::HostPidNamespace => write!(f, "the host's PID namespace is not allowed"),
            ContainerNeed::HostIpcNamespace => write!(f, "the host's IPC namespace is not allowed"),
            ContainerNeed::HardLimit(kind, _) => {
                let name = kind.as_str_name().trim_start_matches("RLMT_").to_ascii_lowercase();
                write!(f, "the limit {name} may be at most {max}")
            }
            ContainerNeed::Device(path) => write!(f, "the device {path} is not allowed"),
            ContainerNeed::SeccompProfile(name) => {
                write!(f, "the seccomp profile {name} is not installed")
            }
            ContainerNeed::Id(id) => write!(f, "the user or group id {id} is above {max}"),
            ContainerNeed::ProcessPath(path) => {
                write!(f, "only a privileged container may mount the host path {path}")
            }
        }
    }
}
