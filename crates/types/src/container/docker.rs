//! Containers of type DOCKER. Their `parameters` are the long options of `docker run`, without the
//! dashes.

use mezzo_proto::v1::container_info::DockerInfo;

use super::docker_mounts::{parse_device, parse_mount, parse_tmpfs, parse_volume};
use super::docker_values::{SIZE_RULE, parse_boolean, parse_size};
use super::{
    ContainerError, ContainerRequest, ImageRequest, Rlimit, SeccompRequest, capability_bit,
    parse_stop_signal,
};

/// Docker parameters that are accepted but ignored. They are either only descriptive, or control
/// something that the task's resources or its framework already determine.
/// `docs/apps/containers.md` gives the reason for each.
const IGNORED_PARAMETERS: &[&str] = &[
    "cpu-shares",
    "expose",
    "gpus",
    "label",
    "memory-swap",
    "name",
    "net-alias",
    "network-alias",
    "no-healthcheck",
    "restart",
    "rm",
    "storage-opt",
];

/// Maximum number of additional groups.
const GROUPS_MAX: usize = 256;

impl ContainerRequest {
    /// Checks one Docker parameter, without regard to the rest of the container.
    ///
    /// # Errors
    /// Fails if the parameter is not supported, or if its value is invalid.
    pub fn check_docker_parameter(key: &str, value: &str) -> Result<(), ContainerError> {
        ContainerRequest::default().read_parameter(key, value, "local")
    }

    /// Returns whether a Docker parameter is accepted, but has no effect.
    pub fn ignores_docker_parameter(key: &str, value: &str) -> bool {
        let mut request = ContainerRequest::default();
        request.read_parameter(key, value, "local").is_ok()
            && (IGNORED_PARAMETERS.contains(&key) || !request.logs.ignored.is_empty())
    }

    pub(super) fn read_docker_info(&mut self, docker: &DockerInfo) -> Result<(), ContainerError> {
        self.is_docker = true;
        let always_pull = docker.force_pull_image();
        let image = ImageRequest::new(&docker.image, always_pull, docker.config.as_ref())?;
        self.image = Some(image.with_holders(&docker.holders)?);
        self.privileged = docker.privileged();
        let driver = docker.parameters.iter().rfind(|parameter| parameter.key == "volume-driver");
        let driver = driver.map_or(docker.volume_driver(), |parameter| &parameter.value);
        for parameter in &docker.parameters {
            self.read_parameter(&parameter.key, &parameter.value, driver)?;
        }
        Ok(())
    }

    fn read_parameter(
        &mut self,
        key: &str,
        value: &str,
        volume_driver: &str,
    ) -> Result<(), ContainerError> {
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
                self.hostname = Some(value.to_owned()).filter(|name| !name.is_empty());
            }
            ("read-only", _) => self.read_only_root = boolean()?,
            ("privileged", _) => self.privileged = boolean()?,
            ("init", _) => self.no_init = !boolean()?,
            ("stop-signal", _) => {
                overrides.stop_signal = Some(parse_stop_signal("the stop signal", value)?);
            }
            ("tty", _) => self.terminal = boolean()?,
            ("interactive", _) => self.open_stdin = boolean()?,
            // `NetworkMode` reads this parameter.
            ("net" | "network", _) => {}
            ("dns" | "dns-search" | "dns-option" | "dns-opt" | "add-host", _) => {
                self.dns.read_parameter(key, value, invalid)?;
            }
            ("log-driver", _) => self.logs.read_driver(value),
            ("log-opt", _) => self.logs.read_option(value, invalid)?,
            ("pid", "host" | "private" | "") => self.host_pid_namespace = value == "host",
            ("ipc", "host" | "private" | "shareable" | "") => {
                self.host_ipc_namespace = value == "host";
            }
            ("cgroupns", "host" | "private" | "") => self.host_cgroup_namespace = value == "host",
            ("pid" | "ipc" | "cgroupns", _) => {
                return refuse("the value must be 'host' or 'private'");
            }
            ("shm-size", _) => {
                self.shm_bytes = Some(parse_size(value).ok_or_else(|| invalid(SIZE_RULE))?);
            }
            ("ulimit", _) => {
                let rule = "use NAME=SOFT[:HARD], for example nofile=1024:4096";
                self.add_rlimit(Rlimit::parse_ulimit(value).ok_or_else(|| invalid(rule))?)?;
            }
            ("sysctl", _) => self.read_sysctl(value, invalid)?,
            ("cap-add", _) => self.capabilities.added |= parse_capability(value, invalid)?,
            ("cap-drop", _) => self.capabilities.dropped |= parse_capability(value, invalid)?,
            ("security-opt", _) => self.read_security_option(value, invalid)?,
            ("volume", _) => self.add_volume(parse_volume(value, volume_driver, invalid)?)?,
            ("mount", _) => self.add_volume(parse_mount(value, invalid)?)?,
            ("tmpfs", _) => self.add_volume(parse_tmpfs(value, invalid)?)?,
            ("device", _) => self.add_volume(parse_device(value, invalid)?)?,
            ("volume-driver", _) | ("runtime", "runc" | "nvidia") => {}
            ("runtime", _) => {
                return refuse(
                    "other runtimes are not supported, because Mezzo runs containers itself; \
                     remove the parameter",
                );
            }
            // Quote only the parameter's name in the error, because its value may be a secret.
            _ => {
                let rule = "it is not supported; docs/apps/containers.md lists the supported \
                            parameters";
                return Err(ContainerError::with_value("the Docker parameter", key, rule));
            }
        }
        Ok(())
    }

    fn read_security_option(
        &mut self,
        option: &str,
        invalid: impl Fn(&str) -> ContainerError,
    ) -> Result<(), ContainerError> {
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", value) => {
                self.no_new_privileges =
                    parse_boolean(value).ok_or_else(|| invalid("use true or false"))?;
            }
            ("seccomp", "unconfined") => self.seccomp = SeccompRequest::Unconfined,
            ("seccomp", name) => self.seccomp = SeccompRequest::Profile(name.to_owned()),
            // Accept options that turn AppArmor or SELinux off, because Mezzo applies neither.
            ("apparmor", "unconfined") | ("label", "disable") => {}
            _ => {
                return Err(invalid(
                    "use no-new-privileges, seccomp=PROFILE or seccomp=unconfined",
                ));
            }
        }
        Ok(())
    }
}

fn parse_capability(
    name: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<u64, ContainerError> {
    match name.to_ascii_uppercase().as_str() {
        "ALL" => Ok(u64::MAX),
        name => capability_bit(name)
            .ok_or_else(|| invalid("use a capability such as NET_ADMIN, or ALL")),
    }
}
