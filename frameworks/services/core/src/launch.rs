//! Builds the tasks of a pod.

use std::time::Duration;

use mezzo_backups::RoleStorage;
use mezzo_proto::v1;
use mezzo_proto::v1::environment::{Variable, variable};
use mezzo_proto::v1::volume::source::{self, SandboxPath, sandbox_path};
use mezzo_toolkit::master_limits::{LAUNCH_BYTES_MAX, SizeError, check_size, check_task};
use mezzo_toolkit::{Demand, PortDemand, VolumeDemand};
use mezzo_types::{BACKUP_STORAGE_SECRET, Scalar};

use crate::definition::{Setup, Sizes};
use crate::node::Node;
use crate::package::{NodeType, TaskSpec};
use crate::pod::TaskRole;

/// The resources of the pod itself. On agents that cannot share software, its sandbox holds a copy.
const POD_CPUS: Scalar = Scalar::from_thousandths(10);
const POD_MEM_MB: Scalar = Scalar::from_units(32);
const POD_DISK_MB: Scalar = Scalar::from_units(512);

const HELPER_CPUS_MIN: Scalar = Scalar::from_thousandths(20);

const GRACE: Duration = Duration::from_secs(120);
const TIMEOUT: Duration = Duration::from_secs(600);
const READY_INTERVAL: Duration = Duration::from_secs(2);

const RUNNER: &str = include_str!("runner.sh");

/// Estimated size of a variable, a file or a download without its texts.
const ENTRY_BYTES: usize = 64;

/// The volume's path in each sandbox.
pub(crate) const DATA: &str = "data";

/// A task that lacks its id, agent and resources.
pub(crate) struct Blueprint {
    pub role: TaskRole,
    pub demand: Demand,
    pub info: v1::TaskInfo,
}

/// Returns the needs of the pod itself, which holds the volume and the ports.
pub(crate) fn pod_demand(role: String, sizes: &Sizes, ports: impl Iterator<Item = u16>) -> Demand {
    let volume = VolumeDemand {
        container_path: DATA.to_owned(),
        size_mb: sizes.volume_mb,
        ..VolumeDemand::default()
    };
    let ports = ports.map(PortDemand::Fixed).collect();
    Demand {
        role,
        disk_mb: POD_DISK_MB,
        ports,
        volumes: vec![volume],
        ..demand(POD_CPUS, POD_MEM_MB)
    }
}

/// Adds the needs of the server, its sidecars and one hook to those of the pod.
pub(crate) fn reservation(mut pod: Demand, sizes: &Sizes) -> Demand {
    let helpers = sizes
        .sidecar_mem_mb
        .values()
        .chain([&sizes.hook_mem_mb])
        .map(|mem_mb| (helper_cpus(sizes), *mem_mb));
    for (cpus, mem_mb) in helpers.chain([(sizes.cpus, sizes.mem_mb)]) {
        pod.cpus = pod.cpus.saturating_add(cpus);
        pod.mem_mb = pod.mem_mb.saturating_add(mem_mb);
    }
    pod
}

/// Returns the part of a reservation that a running server uses.
pub(crate) fn without_hook(mut reservation: Demand, sizes: &Sizes) -> Demand {
    let hook = hook_demand(sizes);
    reservation.cpus = reservation.cpus.saturating_sub(hook.cpus);
    reservation.mem_mb = reservation.mem_mb.saturating_sub(hook.mem_mb);
    reservation
}

pub(crate) fn hook_demand(sizes: &Sizes) -> Demand {
    demand(helper_cpus(sizes), sizes.hook_mem_mb)
}

/// Returns the server and its sidecars, unless the master would refuse them for their size.
pub(crate) fn servers(
    node: &Node,
    kind: &NodeType,
    sizes: &Sizes,
    setup: &Setup,
) -> Result<Vec<Blueprint>, SizeError> {
    check_size("the server and its sidecars", group_bytes(kind, setup), LAUNCH_BYTES_MAX)?;

    let grace_period = Some(duration(kind.grace.map_or(GRACE, |grace| grace.0)));
    let kill_policy = Some(v1::KillPolicy { grace_period });
    let interval = kind.ready_interval.map_or(READY_INTERVAL, |interval| interval.0);
    let check = v1::CheckInfo {
        r#type: Some(v1::check_info::Type::Command as i32),
        command: Some(v1::check_info::Command {
            command: runner("check", kind.ready.as_deref().unwrap_or("true")),
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(interval.as_secs_f64()),
        ..Default::default()
    };

    let command = runner("server", &kind.run);
    let info =
        v1::TaskInfo { check: Some(check), kill_policy, ..task(node.name.clone(), command, setup) };
    let server =
        Blueprint { role: TaskRole::Server, demand: demand(sizes.cpus, sizes.mem_mb), info };

    let sidecars = kind.sidecars.iter().map(|(name, sidecar)| Blueprint {
        role: TaskRole::Sidecar,
        demand: demand(helper_cpus(sizes), sizes.sidecar_mem_mb[name]),
        info: v1::TaskInfo {
            kill_policy,
            ..task(format!("{}.{name}", node.name), runner("sidecar", &sidecar.run), setup)
        },
    });

    let group = Vec::from_iter([server].into_iter().chain(sidecars));
    for task in &group {
        check_task(&task.info)?;
    }
    Ok(group)
}

/// Estimates the size of a group without building it. Each sidecar repeats the server's files,
/// variables and downloads.
fn group_bytes(kind: &NodeType, setup: &Setup) -> usize {
    let entries = setup.env.iter().chain(&setup.files);
    let repeated: usize = entries.map(|(name, text)| ENTRY_BYTES + name.len() + text.len()).sum();
    let downloads: usize = setup.software.uris.iter().map(|uri| ENTRY_BYTES + uri.len()).sum();
    (1 + kind.sidecars.len()) * (RUNNER.len() + repeated + downloads)
}

pub(crate) fn hook(
    node: &Node,
    name: &str,
    spec: &TaskSpec,
    sizes: &Sizes,
    setup: &Setup,
) -> Blueprint {
    let command = runner("hook", &spec.run);
    let max_completion_time = Some(duration(spec.timeout.map_or(TIMEOUT, |timeout| timeout.0)));
    let info = v1::TaskInfo {
        max_completion_time,
        ..task(format!("{}.{name}", node.name), command, setup)
    };
    Blueprint { role: TaskRole::Hook, demand: hook_demand(sizes), info }
}

/// Returns the guaranteed CPU share of a sidecar or hook: a tenth of the server's share, so that a
/// gate finishes beside a busy server. All tasks may also use idle CPUs.
fn helper_cpus(sizes: &Sizes) -> Scalar {
    Scalar::from_thousandths(sizes.cpus.thousandths() / 10).max(HELPER_CPUS_MIN)
}

fn demand(cpus: Scalar, mem_mb: Scalar) -> Demand {
    Demand { cpus, mem_mb, ..Demand::default() }
}

fn duration(duration: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: duration.as_nanos().try_into().unwrap_or(i64::MAX) }
}

fn runner(role: &str, command: &str) -> v1::CommandInfo {
    // An image can have another working directory than the sandbox.
    let arguments = ["bash", "-c", r#"source "$MESOS_SANDBOX/.runner""#, "bash", role, command];
    v1::CommandInfo {
        shell: Some(false),
        value: Some("/bin/bash".to_owned()),
        arguments: arguments.map(str::to_owned).into(),
        ..Default::default()
    }
}

fn downloads(setup: &Setup) -> Vec<v1::command_info::Uri> {
    // With `cache`, a failed download or a new version does not fetch the other files again.
    let download = |uri: &String| v1::command_info::Uri {
        value: uri.clone(),
        cache: Some(true),
        ..Default::default()
    };
    setup.software.uris.iter().map(download).collect()
}

/// Passes all files and variables as secrets, which neither the API nor the sandbox reveals.
fn task(name: String, command: v1::CommandInfo, setup: &Setup) -> v1::TaskInfo {
    let mut variables =
        Vec::from_iter(setup.env.iter().map(|(name, value)| variable(name, secret(value))));
    if setup.has_storage {
        let storage = |name| variable(name, stored_secret(BACKUP_STORAGE_SECRET, Some(name)));
        variables.extend(RoleStorage::VARIABLES.map(storage));
    }
    let environment = Some(v1::Environment { variables });

    let mut volumes =
        vec![pod_directory(DATA), pod_directory("pod"), file(".runner", secret(RUNNER))];
    volumes.extend(setup.files.iter().map(|(path, text)| file(path, secret(text))));
    volumes.extend(setup.secrets.iter().map(|(path, name)| file(path, stored_secret(name, None))));

    let image = setup.software.image.clone().map(|name| v1::Image {
        r#type: v1::image::Type::Docker as i32,
        docker: Some(v1::image::Docker { name, ..Default::default() }),
        ..Default::default()
    });
    let container = v1::ContainerInfo {
        r#type: v1::container_info::Type::Mesos as i32,
        volumes,
        mesos: Some(v1::container_info::MesosInfo { image }),
        linux_info: Some(v1::LinuxInfo { share_cgroups: Some(false), ..Default::default() }),
        ..Default::default()
    };

    v1::TaskInfo {
        name,
        command: Some(v1::CommandInfo { environment, shared_uris: downloads(setup), ..command }),
        container: Some(container),
        limits: [("cpus".to_owned(), v1::value::Scalar { value: f64::INFINITY })].into(),
        ..Default::default()
    }
}

fn secret(text: &str) -> v1::Secret {
    let value = Some(v1::secret::Value { data: text.to_owned().into() });
    v1::Secret { r#type: Some(v1::secret::Type::Value as i32), value, reference: None }
}

fn stored_secret(name: &str, key: Option<&str>) -> v1::Secret {
    let reference =
        Some(v1::secret::Reference { name: name.to_owned(), key: key.map(str::to_owned) });
    v1::Secret { r#type: Some(v1::secret::Type::Reference as i32), value: None, reference }
}

fn variable(name: &str, content: v1::Secret) -> Variable {
    Variable {
        name: name.to_owned(),
        r#type: Some(variable::Type::Secret as i32),
        secret: Some(content),
        value: None,
    }
}

fn file(path: &str, content: v1::Secret) -> v1::Volume {
    let source = v1::volume::Source {
        r#type: Some(source::Type::Secret as i32),
        secret: Some(content),
        // The default in an image is 0444, but Java refuses a JMX password file that other users
        // can read.
        file_mode: Some(0o400),
        ..Default::default()
    };
    volume(path, v1::volume::Mode::Ro, source)
}

fn pod_directory(path: &str) -> v1::Volume {
    let sandbox_path = Some(SandboxPath {
        r#type: Some(sandbox_path::Type::Parent as i32),
        path: path.to_owned(),
    });
    let source = v1::volume::Source {
        r#type: Some(source::Type::SandboxPath as i32),
        sandbox_path,
        ..Default::default()
    };
    volume(path, v1::volume::Mode::Rw, source)
}

fn volume(path: &str, mode: v1::volume::Mode, source: v1::volume::Source) -> v1::Volume {
    v1::Volume {
        mode: mode as i32,
        container_path: path.to_owned(),
        source: Some(source),
        ..Default::default()
    }
}
