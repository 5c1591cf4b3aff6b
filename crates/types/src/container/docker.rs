//! Containers of type DOCKER. Their `parameters` are the long options of `docker run`, without the dashes.

use mezzo_proto::v1::container_info::DockerInfo;
use mezzo_proto::v1::container_info::docker_info::Network;

use super::volumes::{is_local_driver, normalized};
use super::{
    ContainerError, ContainerRequest, ImageRequest, NO_NETWORKS_RULE, Rlimit, SeccompRequest,
    VolumeRequest, VolumeSource, capability_bit,
};

/// Docker parameters that are accepted but ignored. They are either only descriptive, or control something that the
/// task's resources or its framework already determine. `docs/tasks/images.md` gives the reason for each.
const IGNORED_PARAMETERS: [&str; 10] = [
    "cpu-shares",
    "gpus",
    "init",
    "label",
    "memory-swap",
    "name",
    "net-alias",
    "network-alias",
    "restart",
    "storage-opt",
];

/// Maximum number of additional groups.
const GROUPS_MAX: usize = 256;

impl ContainerRequest {
    pub(super) fn read_docker_info(&mut self, docker: &DockerInfo) -> Result<(), ContainerError> {
        self.is_docker = true;
        let always_pull = docker.force_pull_image();
        self.image = Some(ImageRequest::new(&docker.image, always_pull, docker.config.as_ref())?);
        self.privileged = docker.privileged();
        self.no_network = match docker.network() {
            Network::Host => false,
            Network::None => true,
            other @ (Network::Bridge | Network::User) => {
                let setting = format!("container.docker.network {}", other.as_str_name());
                return Err(ContainerError::new(setting, NO_NETWORKS_RULE));
            }
        };
        if !docker.port_mappings.is_empty() {
            return Err(ContainerError::new("container.docker.port_mappings", NO_NETWORKS_RULE));
        }
        if !is_local_driver(docker.volume_driver()) {
            return Err(ContainerError::new("container.docker.volume_driver", LOCAL_DRIVER_RULE));
        }
        docker
            .parameters
            .iter()
            .try_for_each(|parameter| self.read_parameter(&parameter.key, &parameter.value))
    }

    fn read_parameter(&mut self, key: &str, value: &str) -> Result<(), ContainerError> {
        let invalid = |rule: &str| {
            ContainerError::with_value("the Docker parameter", &format!("{key}={value}"), rule)
        };
        let refuse = |rule| Err(invalid(rule));
        let boolean = || parse_boolean(value).ok_or_else(|| invalid("use true or false"));
        let overrides = &mut self.overrides;
        match (key, value) {
            _ if value.contains('\0') => return refuse("it must not contain a NUL byte"),
            _ if IGNORED_PARAMETERS.contains(&key) => {}
            ("env", _) => {
                let variable = value.split_once('=').filter(|(name, _)| !name.is_empty());
                let (name, value) = variable.ok_or_else(|| invalid("use NAME=VALUE"))?;
                overrides.environment.push((name.to_owned(), value.to_owned()));
            }
            ("user", _) => overrides.user = Some(value.to_owned()).filter(|user| !user.is_empty()),
            ("group-add", _) if overrides.groups.len() >= GROUPS_MAX => {
                return Err(invalid(&format!("at most {GROUPS_MAX} groups can be added")));
            }
            ("group-add", _) => overrides.groups.push(value.to_owned()),
            ("workdir", _) if !value.starts_with('/') => return refuse("use an absolute path"),
            ("workdir", _) => overrides.working_dir = Some(value.to_owned()),
            ("entrypoint", _) => overrides.entrypoint = Some(value.to_owned()),
            ("hostname", _) => {
                self.hostname = Some(value.to_owned()).filter(|name| !name.is_empty())
            }
            ("read-only", _) => self.read_only_root = boolean()?,
            ("privileged", _) => self.privileged = boolean()?,
            ("tty", _) => self.terminal = boolean()?,
            ("net" | "network", "host" | "none") => self.no_network = value == "none",
            ("net" | "network", _) => return refuse(NO_NETWORKS_RULE),
            ("pid", "host" | "private" | "") => self.host_pid_namespace = value == "host",
            ("ipc", "host" | "private" | "shareable" | "") => {
                self.host_ipc_namespace = value == "host"
            }
            ("pid" | "ipc", _) => return refuse("the value must be 'host' or 'private'"),
            ("shm-size", _) => {
                self.shm_bytes = Some(parse_size(value).ok_or_else(|| invalid(SIZE_RULE))?)
            }
            ("ulimit", _) => {
                let rule = "use NAME=SOFT[:HARD], for example nofile=1024:4096";
                self.add_rlimit(Rlimit::parse_ulimit(value).ok_or_else(|| invalid(rule))?)?;
            }
            ("cap-add", _) => {
                self.capabilities.added |= parse_capability(value).map_err(invalid)?
            }
            ("cap-drop", _) => {
                self.capabilities.dropped |= parse_capability(value).map_err(invalid)?
            }
            ("security-opt", _) => self.read_security_option(value).map_err(invalid)?,
            ("volume", _) => self.add_volume(parse_volume(value, invalid)?)?,
            ("tmpfs", _) => self.add_volume(parse_tmpfs(value, invalid)?)?,
            ("device", _) => self.add_volume(parse_device(value, invalid)?)?,
            ("volume-driver", _) if !is_local_driver(value) => return refuse(LOCAL_DRIVER_RULE),
            ("volume-driver", _) | ("cgroupns", "host") | ("runtime", "runc" | "nvidia") => {}
            ("cgroupns", _) => return refuse("only the value 'host' is supported"),
            ("runtime", _) => {
                return refuse(
                    "other runtimes are not supported, because Mezzo runs containers itself; \
                     remove the parameter",
                );
            }
            // Quote only the parameter's name in the error, because its value may be a secret.
            _ => {
                let rule =
                    "it is not supported; docs/tasks/images.md lists the supported parameters";
                return Err(ContainerError::with_value("the Docker parameter", key, rule));
            }
        }
        Ok(())
    }

    fn read_security_option(&mut self, option: &str) -> Result<(), &'static str> {
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", value) => {
                self.no_new_privileges = parse_boolean(value).ok_or("use true or false")?;
            }
            ("seccomp", "unconfined") => self.seccomp = SeccompRequest::Unconfined,
            ("seccomp", name) => self.seccomp = SeccompRequest::Profile(name.to_owned()),
            // Accept options that turn AppArmor or SELinux off, because Mezzo applies neither.
            ("apparmor", "unconfined") | ("label", "disable") => {}
            _ => return Err("use no-new-privileges, seccomp=PROFILE or seccomp=unconfined"),
        }
        Ok(())
    }
}

const LOCAL_DRIVER_RULE: &str = "only the volume driver 'local' is supported";
const SIZE_RULE: &str = "use a positive size in bytes, or with the suffix k, m or g";

/// Parses the value of a boolean option. An empty value means true.
fn parse_boolean(text: &str) -> Option<bool> {
    match text {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Parses a size such as `64m` or `1GB`. The suffixes are powers of 1024.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(1 << shift).filter(|bytes| *bytes > 0)
}

fn parse_capability(name: &str) -> Result<u64, &'static str> {
    match name.to_ascii_uppercase().as_str() {
        "ALL" => Ok(u64::MAX),
        name => capability_bit(name).ok_or("use a capability such as NET_ADMIN, or ALL"),
    }
}

/// Parses `SOURCE:TARGET[:ro|rw]`. The source is an absolute path or the name of a volume.
fn parse_volume(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let (source, target, read_only) = match Vec::from_iter(text.splitn(4, ':'))[..] {
        [source, target] | [source, target, "rw"] => (source, target, false),
        [source, target, "ro"] => (source, target, true),
        _ => return Err(invalid("use SOURCE:TARGET, optionally followed by :ro or :rw")),
    };
    let source = if source.starts_with('/') {
        VolumeSource::path(source)
    } else {
        VolumeSource::named(source)
    };
    VolumeRequest::new(target, source?, read_only)
}

/// Parses `TARGET[:OPTION,…]`.
fn parse_tmpfs(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut bytes = None;
    for option in options.split(',') {
        match option.strip_prefix("size=") {
            Some(size) => bytes = Some(parse_size(size).ok_or_else(|| invalid(SIZE_RULE))?),
            // Accept options that match how Mezzo mounts every tmpfs volume anyway.
            None if matches!(option, "" | "rw" | "exec" | "nosuid" | "nodev" | "mode=1777") => {}
            None => return Err(invalid("use TARGET or TARGET:size=SIZE")),
        }
    }
    VolumeRequest::new(target, VolumeSource::Tmpfs { bytes }, false)
}

/// Parses `SOURCE[:TARGET][:rwm]`. The agent's `--allowed-devices` decides which access is possible.
fn parse_device(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let paths = text.strip_suffix(":rwm").or_else(|| text.strip_suffix(":rw")).unwrap_or(text);
    let (source, target) = paths.split_once(':').unwrap_or((paths, paths));
    if !source.starts_with("/dev/") || !target.starts_with('/') || target.contains(':') {
        return Err(invalid("use /dev/NAME or /dev/NAME:TARGET"));
    }
    VolumeRequest::new(target, VolumeSource::Device(normalized("the device", source)?), false)
}
