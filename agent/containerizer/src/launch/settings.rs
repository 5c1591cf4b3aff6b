//! Applies the namespaces, capabilities and resource limits that a container asks for, within the
//! agent's policy.
//!
//! Without an image, `effective_capabilities` needs the masters' permission for root, and for
//! another user also `--allow-privileged`. An `rtprio` above 0 needs the permission for root too. A
//! privileged container has all devices, and neither a user namespace nor a seccomp filter.

use mezzo_agent_container::{Confinement, Namespaces, ProcessSpec, ResourceLimit};
use mezzo_agent_images::Image;
use mezzo_agent_sys::hard_resource_limit;
use mezzo_proto::v1::r_limit_info::RLimit;
use mezzo_proto::v1::r_limit_info::r_limit::Type;
use mezzo_types::{
    ContainerError, ContainerRequest, NetworkMode, Rlimit, SeccompRequest, capability_bit,
    parse_stop_signal,
};
use nix::libc;

const NEEDS_PRIVILEGED: &str = "it needs an agent that was started with --allow-privileged";

/// The agent's settings, and the task's user and network, which together decide what a container
/// may ask for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// The agent was started with `--allow-privileged`.
    pub(super) allow_privileged: bool,
    /// The command runs as root, either on the host or in the container's user namespace.
    pub(super) is_root: bool,
    /// The container is on a CNI network.
    pub(super) uses_cni: bool,
}

/// Applies the container settings in `request`, such as namespaces and capabilities, to `process`,
/// which the isolators have already filled in. Fails if `policy` forbids a setting.
pub(super) fn apply(
    request: &ContainerRequest,
    policy: Policy,
    process: &mut ProcessSpec,
) -> Result<(), ContainerError> {
    if matches!(request.seccomp, SeccompRequest::Profile(_))
        && process.system_calls.is_empty()
        && !request.privileged
    {
        return Err(needs_isolator("a seccomp profile", "seccomp"));
    }

    set_namespaces(request, policy, process)?;
    set_capabilities(request, policy, process)?;
    process.terminal = request.terminal;
    process.sysctls.clone_from(&request.sysctls);
    let limits = request.rlimits.iter().map(|limit| resource_limit(*limit, policy));
    process.rlimits = limits.collect::<Result<_, _>>()?;
    Ok(())
}

/// Rejects a privileged container unless the agent allows privileged containers. Called early in
/// the launch, so that no image is pulled in vain.
pub(super) fn check_privileged(
    request: &ContainerRequest,
    is_allowed: bool,
) -> Result<(), ContainerError> {
    if request.privileged && !is_allowed {
        return Err(ContainerError::new("a privileged container", NEEDS_PRIVILEGED));
    }
    Ok(())
}

/// Returns the stop signal that the task sets, or else the stop signal of its image.
pub(super) fn stop_signal(
    request: &ContainerRequest,
    image: Option<&Image>,
) -> Result<Option<u32>, ContainerError> {
    let name = image.map(|image| &image.config().stop_signal).filter(|name| !name.is_empty());
    Ok(match (request.overrides.stop_signal, name) {
        (None, Some(name)) => Some(parse_stop_signal("the image's STOPSIGNAL", name)?.into()),
        (signal, _) => signal.map(u32::from),
    })
}

fn set_namespaces(
    request: &ContainerRequest,
    policy: Policy,
    process: &mut ProcessSpec,
) -> Result<(), ContainerError> {
    let mut namespaces =
        if request.image.is_some() { Namespaces::ALL } else { process.namespaces() };
    let may_share = process.confinement.is_none() || policy.allow_privileged;
    if request.host_pid_namespace && !may_share {
        return Err(ContainerError::new("sharing the host's PID namespace", NEEDS_PRIVILEGED));
    }
    // Restrict sharing the host's IPC namespace too, because shared memory segments that the task
    // creates there would outlive the task.
    if request.host_ipc_namespace && !may_share {
        return Err(ContainerError::new("sharing the host's IPC namespace", NEEDS_PRIVILEGED));
    }

    // A container with its own network also has its own host name and its own files in `/etc`.
    if request.network != NetworkMode::Host {
        namespaces.uts = true;
        namespaces.mount = true;
    }
    namespaces.pid &= !request.host_pid_namespace;
    namespaces.ipc &= !request.host_ipc_namespace;

    if !request.volumes.is_empty() && !namespaces.mount {
        return Err(needs_isolator("container.volumes", "namespaces/mount"));
    }
    if request.hostname.is_some() && !namespaces.uts {
        return Err(needs_isolator("container.hostname", "namespaces/uts"));
    }
    if request.shm_bytes.is_some() && !(namespaces.ipc && namespaces.mount) {
        return Err(needs_isolator("the size of /dev/shm", "namespaces"));
    }

    process.set_namespaces(namespaces);
    process.nested_pid_namespace = request.no_init && namespaces.pid;
    process.user_namespace = request.has_user_namespace();
    process.hostname.clone_from(&request.hostname);
    process.shm_bytes = request.shm_bytes.unwrap_or(0);
    Ok(())
}

fn set_capabilities(
    request: &ContainerRequest,
    policy: Policy,
    process: &mut ProcessSpec,
) -> Result<(), ContainerError> {
    let wanted = request.capabilities;
    if request.image.is_some() {
        process
            .confinement
            .get_or_insert(Confinement { capabilities: u64::MAX, ..Confinement::default() });
    }
    let Some(confinement) = &mut process.confinement else {
        let is_default = wanted == Default::default();
        return if is_default {
            Ok(())
        } else {
            Err(needs_isolator("capabilities", "confinement"))
        };
    };

    let allowed = confinement.capabilities
        | ping_capability(request, policy, policy.is_root || !confinement.no_new_privileges);
    // When root executes a program, it gains all capabilities of its bounding set. So for root, use
    // the requested effective capabilities as the bounding set.
    let bounding_set = match wanted.effective {
        Some(effective) if policy.is_root => effective,
        _ => wanted.bounding_set(allowed),
    };
    let ambient = if policy.is_root { 0 } else { wanted.effective.unwrap_or(0) & bounding_set };

    // Restrict the requested capabilities only for a task without an image. A task with an image
    // normally runs in a user namespace, where capabilities give no power over the host.
    if request.image.is_none() {
        if bounding_set & !allowed != 0 {
            let rule = "each of them must be in the agent's --bounding-capabilities";
            return Err(ContainerError::new("the capabilities of a task without an image", rule));
        }
        if ambient != 0 && !policy.allow_privileged {
            let setting = "effective_capabilities of a task without an image";
            return Err(ContainerError::new(setting, NEEDS_PRIVILEGED));
        }
    }

    // Each set of capabilities needs its own zygote, and the launcher keeps only a few. Reserve
    // them for the two default sets: without and with the capability for `ping`.
    process.use_zygote &= bounding_set == confinement.capabilities || bounding_set == allowed;
    confinement.capabilities = bounding_set;
    confinement.no_new_privileges =
        request.no_new_privileges || (confinement.no_new_privileges && !policy.is_root);
    process.ambient_capabilities = ambient;
    Ok(())
}

/// Returns `NET_RAW` if the container can do no harm with it, and otherwise the empty set. Many
/// distributions give `ping` this file capability, and the kernel executes such a file only if the
/// capability is in the bounding set.
///
/// The built-in networks drop forged packets. A CNI network may not, so there the capability must
/// be without effect.
fn ping_capability(request: &ContainerRequest, policy: Policy, can_gain_capabilities: bool) -> u64 {
    let is_harmless = request.network != NetworkMode::Host
        && (!policy.uses_cni || request.has_user_namespace() || !can_gain_capabilities);
    if is_harmless { capability_bit("NET_RAW").unwrap_or(0) } else { 0 }
}

/// Validates an rlimit that a task requests. Unless the agent allows privileged containers, the
/// value must not exceed the agent's own hard limit: a higher value could give the task real-time
/// priority or more kernel memory.
///
/// `RLIMIT_MEMLOCK` is exempt, because databases and RDMA programs commonly raise it. A cap would
/// protect little: the limit applies per process, and a task can also pin pages in pipes.
fn resource_limit(limit: Rlimit, policy: Policy) -> Result<ResourceLimit, ContainerError> {
    let Rlimit { kind, soft, hard } = limit;
    let invalid =
        |rule| ContainerError::new(format!("the resource limit {}", kind.as_str_name()), rule);
    let resource = kernel_number(kind).ok_or_else(|| invalid("it is unknown".to_owned()))?;

    let agent_hard_limit =
        hard_resource_limit(resource).map_err(|error| invalid(error.to_string()))?;
    if hard > agent_hard_limit && kind != Type::RlmtMemlock && !policy.allow_privileged {
        return Err(invalid(format!(
            "it is above the agent's hard limit of {agent_hard_limit}; {NEEDS_PRIVILEGED}"
        )));
    }
    Ok(ResourceLimit { resource, soft, hard })
}

/// Returns the highest hard limits that a task may request without `--allow-privileged`. Omits the
/// kinds that a task may lift entirely.
pub fn hard_limits() -> Vec<RLimit> {
    let policy = Policy { allow_privileged: false, is_root: false, uses_cni: false };
    let kinds = (1..).map_while(|number: i32| Type::try_from(number).ok());

    let mut limits = Vec::new();
    for kind in kinds {
        let unlimited = Rlimit { kind, soft: u64::MAX, hard: u64::MAX };
        if resource_limit(unlimited, policy).is_err()
            && let Some(Ok(hard)) = kernel_number(kind).map(hard_resource_limit)
        {
            limits.push(RLimit { r#type: Some(kind as i32), hard: Some(hard), soft: None });
        }
    }
    limits
}

fn kernel_number(kind: Type) -> Option<u32> {
    Some(match kind {
        Type::Unknown => return None,
        Type::RlmtAs => libc::RLIMIT_AS,
        Type::RlmtCore => libc::RLIMIT_CORE,
        Type::RlmtCpu => libc::RLIMIT_CPU,
        Type::RlmtData => libc::RLIMIT_DATA,
        Type::RlmtFsize => libc::RLIMIT_FSIZE,
        Type::RlmtLocks => libc::RLIMIT_LOCKS,
        Type::RlmtMemlock => libc::RLIMIT_MEMLOCK,
        Type::RlmtMsgqueue => libc::RLIMIT_MSGQUEUE,
        Type::RlmtNice => libc::RLIMIT_NICE,
        Type::RlmtNofile => libc::RLIMIT_NOFILE,
        Type::RlmtNproc => libc::RLIMIT_NPROC,
        Type::RlmtRss => libc::RLIMIT_RSS,
        Type::RlmtRtprio => libc::RLIMIT_RTPRIO,
        Type::RlmtRttime => libc::RLIMIT_RTTIME,
        Type::RlmtSigpending => libc::RLIMIT_SIGPENDING,
        Type::RlmtStack => libc::RLIMIT_STACK,
    })
}

fn needs_isolator(setting: &str, isolator: &str) -> ContainerError {
    ContainerError::new(setting, format!("it needs `{isolator}` in the agent's --isolation"))
}

#[cfg(test)]
mod tests {
    use mezzo_types::{CapabilityRequest, ImageRequest};

    use super::*;

    const DEFAULT: u64 = 0b011;
    const STRICT: Policy = Policy { allow_privileged: false, is_root: false, uses_cni: false };
    const PERMISSIVE: Policy = Policy { allow_privileged: true, ..STRICT };

    fn plan(request: &ContainerRequest, policy: Policy) -> Result<ProcessSpec, String> {
        let confinement = Confinement {
            capabilities: DEFAULT,
            no_new_privileges: true,
            ..Confinement::default()
        };
        let mut process = ProcessSpec {
            confinement: Some(confinement),
            use_zygote: true,
            ..ProcessSpec::default()
        };
        process.set_namespaces(Namespaces::ALL);

        apply(request, policy, &mut process).map_err(|error| error.to_string())?;
        Ok(process)
    }

    fn with_capabilities(capabilities: CapabilityRequest) -> ContainerRequest {
        ContainerRequest { capabilities, ..ContainerRequest::default() }
    }

    #[test]
    fn access_to_the_host_needs_allow_privileged() {
        let default_request = ContainerRequest::default;
        let real_time = Rlimit { kind: Type::RlmtRtprio, soft: u64::MAX, hard: u64::MAX };
        for request in [
            ContainerRequest { host_pid_namespace: true, ..default_request() },
            ContainerRequest { host_ipc_namespace: true, ..default_request() },
            ContainerRequest { rlimits: vec![real_time], ..default_request() },
            with_capabilities(CapabilityRequest { effective: Some(1), ..Default::default() }),
        ] {
            let error = plan(&request, STRICT).unwrap_err();
            assert!(error.contains("--allow-privileged"), "{error}");
            assert_ne!(
                plan(&request, PERMISSIVE).unwrap(),
                plan(&default_request(), PERMISSIVE).unwrap()
            );
        }
    }

    #[test]
    fn announced_hard_limits_are_the_highest_that_pass() {
        let limits = hard_limits();
        assert!(limits.iter().any(|limit| limit.r#type() == Type::RlmtNofile));
        for limit in limits {
            let passes = |hard| {
                resource_limit(Rlimit { kind: limit.r#type(), soft: 0, hard }, STRICT).is_ok()
            };
            assert!(passes(limit.hard()) && !passes(limit.hard() + 1), "{limit:?}");
        }
    }

    #[test]
    fn only_a_user_namespace_allows_more_capabilities() {
        let mut request =
            with_capabilities(CapabilityRequest { bounding: Some(0b100), ..Default::default() });
        assert!(plan(&request, PERMISSIVE).unwrap_err().contains("--bounding-capabilities"));
        request.image = Some(ImageRequest::default());
        let process = plan(&request, STRICT).unwrap();
        assert!(process.user_namespace && !process.use_zygote);
        assert_eq!(process.capabilities(), 0b100);
    }

    #[test]
    fn task_with_own_network_uses_a_zygote() {
        let request = ContainerRequest { network: NetworkMode::None, ..Default::default() };
        let process = plan(&request, STRICT).unwrap();
        assert_eq!(process.capabilities(), DEFAULT | capability_bit("NET_RAW").unwrap());
        assert!(process.use_zygote);
    }

    #[test]
    fn root_has_only_its_effective_capabilities() {
        let wanted =
            CapabilityRequest { bounding: Some(DEFAULT), effective: Some(1), ..Default::default() };
        let process = plan(&with_capabilities(wanted), Policy { is_root: true, ..STRICT }).unwrap();
        assert_eq!((process.capabilities(), process.ambient_capabilities), (1, 0));
        assert!(!process.no_new_privileges());
    }

    #[test]
    fn settings_are_refused_without_their_isolator() {
        let default_request = ContainerRequest::default;
        for (request, isolator) in [
            (
                ContainerRequest { hostname: Some("h".into()), ..default_request() },
                "`namespaces/uts`",
            ),
            (ContainerRequest { shm_bytes: Some(1), ..default_request() }, "`namespaces`"),
            (
                ContainerRequest {
                    seccomp: SeccompRequest::Profile("p".into()),
                    ..default_request()
                },
                "`seccomp`",
            ),
            (
                with_capabilities(CapabilityRequest { dropped: 1, ..Default::default() }),
                "`confinement`",
            ),
        ] {
            let error = apply(&request, STRICT, &mut ProcessSpec::default()).unwrap_err();
            assert!(error.rule.contains(isolator), "{error}");
        }
    }
}
