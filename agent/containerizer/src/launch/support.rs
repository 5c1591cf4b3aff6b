//! Validates a task's `ContainerInfo`. Unsupported fields are rejected by name, never ignored.

use mezzo_agent_container::{Namespaces, ProcessSpec};
use mezzo_proto::v1;
use mezzo_types::is_secret_volume;

use crate::isolators::SystemCalls;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is not supported by this agent: {rule}")]
pub(super) struct Unsupported {
    field: &'static str,
    rule: &'static str,
}

/// Returns the container's seccomp setting.
pub(super) fn system_calls(
    container: Option<&v1::ContainerInfo>,
) -> Result<SystemCalls, Unsupported> {
    let rule = "give a profile_name, or set unconfined, but not both";
    SystemCalls::of(container).ok_or(Unsupported { field: "container.linux_info.seccomp", rule })
}

/// Combines the isolators' plan and the task's request into namespaces and a host name.
pub(super) fn container(
    container: Option<&v1::ContainerInfo>,
    plan: &ProcessSpec,
) -> Result<(Namespaces, Option<String>), Unsupported> {
    let mut namespaces = plan.namespaces();
    let Some(info) = container else { return Ok((namespaces, None)) };
    let refuse = |field, rule| Err(Unsupported { field, rule });
    if info.r#type() != v1::container_info::Type::Mesos || info.docker.is_some() {
        return refuse("container.type", "it must be MESOS, without docker");
    }
    if info.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some()) {
        return refuse("container.mesos.image", "tasks run on the agent's own file system");
    }
    if !info.volumes.iter().all(is_secret_volume) {
        return refuse("container.volumes", "only secrets can be volumes (source.type SECRET)");
    }
    if !info.volumes.is_empty() && !namespaces.mount {
        return refuse(
            "container.volumes",
            "secrets need namespaces/mount in the agent's --isolation",
        );
    }
    let networked = |network: &v1::NetworkInfo| {
        network.name.as_ref().is_some_and(|name| !name.is_empty())
            || !network.port_mappings.is_empty()
    };
    if info.network_infos.iter().any(networked) {
        return refuse("container.network_infos", "tasks use the network of the agent's machine");
    }
    if info.rlimit_info.as_ref().is_some_and(|rlimits| !rlimits.rlimits.is_empty()) {
        return refuse("container.rlimit_info", "leave it out");
    }
    if info.tty_info.is_some() {
        return refuse("container.tty_info", "tasks have no terminal");
    }
    if let Some(linux) = &info.linux_info {
        #[expect(deprecated, reason = "deprecated in Mesos' API, but asked for all the same")]
        let capabilities =
            [&linux.capability_info, &linux.bounding_capabilities, &linux.effective_capabilities];
        if capabilities.iter().any(|set| set.is_some()) {
            return refuse("container.linux_info capabilities", "leave them out");
        }
        let profile = linux.seccomp.as_ref().and_then(|seccomp| seccomp.profile_name.as_ref());
        if profile.is_some() && plan.system_calls.is_empty() {
            return refuse(
                "container.linux_info.seccomp",
                "profiles need `seccomp` in the agent's --isolation",
            );
        }
        if linux.shm_size.is_some() {
            return refuse("container.linux_info.shm_size", "leave it out");
        }
        if linux.share_pid_namespace() {
            if plan.confinement.is_some() {
                return refuse(
                    "container.linux_info.share_pid_namespace",
                    "sharing the pid namespace needs an agent without `confinement` in --isolation",
                );
            }
            namespaces.pid = false;
        }
        if linux.ipc_mode() == v1::linux_info::IpcMode::ShareParent {
            if plan.confinement.is_some() {
                return refuse(
                    "container.linux_info.ipc_mode",
                    "SHARE_PARENT needs an agent without `confinement` in --isolation, because shared memory would outlive the task",
                );
            }
            namespaces.ipc = false;
        }
    }
    let hostname = info.hostname.clone().filter(|name| !name.is_empty());
    if hostname.is_some() && !namespaces.uts {
        return refuse("container.hostname", "it needs namespaces/uts in the agent's --isolation");
    }
    Ok((namespaces, hostname))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mesos() -> v1::ContainerInfo {
        v1::ContainerInfo { r#type: v1::container_info::Type::Mesos as i32, ..Default::default() }
    }

    #[test]
    fn rejects_unsupported_fields_by_name() {
        let all = Namespaces { pid: true, mount: true, ipc: true, uts: true };
        let mut plan = ProcessSpec::default();
        plan.set_namespaces(all);
        let fields = |change: fn(&mut v1::ContainerInfo)| {
            let mut info = mesos();
            change(&mut info);
            container(Some(&info), &plan).map_err(|refused| refused.field)
        };
        assert_eq!(container(None, &plan), Ok((all, None)));
        assert_eq!(fields(|_| {}), Ok((all, None)));
        assert_eq!(fields(|c| c.hostname = Some("h".into())), Ok((all, Some("h".into()))));
        assert_eq!(
            fields(|c| c.r#type = v1::container_info::Type::Docker as i32),
            Err("container.type")
        );
        assert_eq!(fields(|c| c.volumes.push(v1::Volume::default())), Err("container.volumes"));
        assert_eq!(
            fields(|c| c.mesos =
                Some(v1::container_info::MesosInfo { image: Some(v1::Image::default()) })),
            Err("container.mesos.image")
        );
        let shared = fields(|c| {
            c.linux_info =
                Some(v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() });
        });
        assert_eq!(shared, Ok((Namespaces { pid: false, ..all }, None)));
        let confined = ProcessSpec { confinement: Some(Default::default()), ..plan.clone() };
        for linux_info in [
            v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() },
            v1::LinuxInfo {
                ipc_mode: Some(v1::linux_info::IpcMode::ShareParent as i32),
                ..Default::default()
            },
        ] {
            let info = v1::ContainerInfo { linux_info: Some(linux_info), ..mesos() };
            assert!(container(Some(&info), &plan).is_ok());
            assert!(container(Some(&info), &confined).is_err(), "{info:?}");
        }
        let linux = |linux_info: v1::LinuxInfo| v1::ContainerInfo {
            linux_info: Some(linux_info),
            ..mesos()
        };
        let profile = |unconfined| {
            let profile_name = Some("p".to_owned());
            let seccomp = Some(v1::SeccompInfo { profile_name, unconfined });
            linux(v1::LinuxInfo { seccomp, ..Default::default() })
        };
        let unfiltered = container(Some(&profile(None)), &plan).expect_err("no isolator");
        assert_eq!(unfiltered.field, "container.linux_info.seccomp");
        assert_eq!(system_calls(Some(&profile(None))), Ok(SystemCalls::Profile("p".to_owned())));
        system_calls(Some(&profile(Some(true)))).expect_err("both");
        let no_uts = container(
            Some(&v1::ContainerInfo { hostname: Some("h".into()), ..mesos() }),
            &ProcessSpec::default(),
        );
        assert_eq!(no_uts.expect_err("needs uts").field, "container.hostname");
    }
}
