//! The translation of a pod into a task group. Each container first becomes a plain app, so that
//! pods share the rules and the translation of apps.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use v1::offer::operation::LaunchGroup;
use v1::volume::{Source, source};

use super::{checks, container, discovery, environment, labels, split_off};
use crate::{
    App, Check, CommandLine, ConfigFile, Container, ContainerVolume, Docker, Engine, EnvValue,
    Extensions, HealthCheck, HealthCommand, HealthProtocol, HttpCheck, Launch, PodCheck,
    PodContainer, PodResources, Port, Scheme, TcpCheck, VolumeMode, VolumeMount,
};

impl App {
    /// Returns the tasks of one instance of a pod. `launch.task_id` becomes the id of the executor,
    /// and `task_id` returns the id for the name of a container.
    pub fn task_group(&self, launch: &Launch, task_id: impl Fn(&str) -> String) -> LaunchGroup {
        let ports = self.assigned_ports(&launch.host_ports);
        let mut remaining = launch.resources.clone();
        let mut tasks = Vec::new();
        for container in &self.containers {
            let PodResources { cpus, mem, disk, gpus } = container.resources;
            let amounts = [("cpus", cpus), ("mem", mem), ("disk", disk), ("gpus", gpus.into())];
            let mut resources = Vec::new();
            for (name, amount) in amounts {
                resources.extend(split_off(&mut remaining, name, amount));
            }

            let launch = Launch { task_id: task_id(&container.name), resources, ..launch.clone() };
            tasks.push(task(self, container, &ports, &launch));
        }

        // Ports and volumes stay with the executor, so that they outlive a container that finishes.
        let executor = v1::ExecutorInfo {
            r#type: Some(v1::executor_info::Type::Default as i32),
            executor_id: v1::ExecutorId { value: launch.task_id.clone() },
            name: Some(self.id.discovery_name()),
            container: container::build(self, launch, &ports),
            resources: remaining,
            labels: labels(&self.labels),
            discovery: Some(discovery(self, &ports)),
            ..v1::ExecutorInfo::default()
        };
        LaunchGroup { executor, task_group: v1::TaskGroupInfo { tasks } }
    }

    /// Returns an equivalent app for each container of a pod, with placeholders for the ports.
    pub fn container_apps(&self) -> impl Iterator<Item = App> {
        let ports = self.placeholder_ports();
        self.containers.iter().map(move |container| as_app(self, container, &ports))
    }
}

/// Builds the task of the container's app, and adds the settings that an app cannot express.
fn task(pod: &App, container: &PodContainer, ports: &[Port<'_>], launch: &Launch) -> v1::TaskInfo {
    let mut task = as_app(pod, container, ports).task_info(launch);
    task.name = format!("{}.{}", container.name, task.name);
    task.discovery = None;

    if let Some(command) = &mut task.command
        && let Some(exec) = &container.exec
        && exec.override_entrypoint == Some(true)
    {
        command.value = checks::command(&exec.command).value;
    }

    if let Some(message) = &mut task.health_check
        && let Some(check) = &container.health_check
    {
        message.startup_delay_seconds = checks::startup_delay(pod, message.delay_seconds());
        message.command = check.exec.as_ref().map(|exec| checks::command(&exec.command));
    }

    for volume in task.container.iter_mut().flat_map(|container| &mut container.volumes) {
        if let Some(path) = volume.host_path.take_if(|path| !path.starts_with('/')) {
            let r#type = Some(source::sandbox_path::Type::Parent as i32);
            volume.source = Some(Source {
                r#type: Some(source::Type::SandboxPath as i32),
                sandbox_path: Some(source::SandboxPath { r#type, path }),
                ..Source::default()
            });
        }
    }

    task
}

fn as_app(pod: &App, container: &PodContainer, ports: &[Port<'_>]) -> App {
    let generated = environment::of_container(pod, container, ports).into_iter();
    let generated = generated.map(|(name, value)| (name, EnvValue::Text(value)));

    let own = container.clone();
    let PodResources { cpus, mem, disk, gpus } = own.resources;
    let (cmd, args) = match own.exec.map(|exec| exec.command) {
        Some(CommandLine::Shell(line)) => (Some(line), Vec::new()),
        Some(CommandLine::Argv(words)) => (None, words),
        None => (None, Vec::new()),
    };

    let docker = own.image.map(|image| Docker {
        image: image.id,
        pull_config: image.pull_config,
        force_pull_image: image.force_pull == Some(true),
        ..Docker::default()
    });

    let volumes = own.volume_mounts.into_iter().map(|mount| volume(pod, mount)).collect();
    let mut secret_file_modes = pod.mezzo.secret_file_modes.clone();
    secret_file_modes
        .retain(|path, _| container.volume_mounts.iter().any(|mount| mount.mount_path == *path));
    let grace = own.lifecycle.and_then(|lifecycle| lifecycle.kill_grace_period_seconds);

    App {
        id: pod.id.clone(),
        version: pod.version,
        role: pod.role.clone(),
        secrets: pod.secrets.clone(),
        secret_versions: pod.secret_versions.clone(),
        image_digests: pod.image_digests.clone(),
        env: BTreeMap::from_iter(generated.chain(pod.env.clone()).chain(own.environment)),
        labels: pod.labels.clone().into_iter().chain(own.labels).collect(),
        user: own.user.or_else(|| pod.user.clone()),
        cmd,
        args,
        cpus,
        mem,
        disk,
        gpus,
        resource_limits: own.resource_limits,
        container: Some(Container {
            engine: Engine::Mesos,
            docker,
            linux_info: own.linux_info,
            volumes,
            port_mappings: None,
        }),
        fetch: own.artifacts,
        health_checks: Vec::from_iter(own.health_check.map(|check| health_check(check, ports))),
        check: own.check.map(|check| general_check(check, ports)),
        task_kill_grace_period_seconds: grace.map(|seconds| seconds.ceil() as u32),
        tty: own.tty,
        mezzo: Extensions {
            pre_stop: pod.mezzo.pre_stop.clone(),
            files: files(pod, container),
            secret_file_modes,
            ..Extensions::default()
        },
        ..App::default()
    }
}

fn files(pod: &App, container: &PodContainer) -> Vec<ConfigFile> {
    let own = pod.mezzo.files.iter().filter(|file| file.is_for(&container.name));
    own.map(|file| ConfigFile { container: None, ..file.clone() }).collect()
}

/// An ephemeral or persistent volume gets a relative path, which [`task`] moves to the pod's
/// sandbox.
fn volume(pod: &App, VolumeMount { name, mount_path, read_only }: VolumeMount) -> ContainerVolume {
    let source = pod.pod_volumes.iter().find(|volume| volume.name == name);
    let (host, secret) =
        source.map(|source| (source.host.clone(), source.secret.clone())).unwrap_or_default();
    if secret.is_some() {
        return ContainerVolume {
            container_path: mount_path,
            secret,
            ..ContainerVolume::default()
        };
    }
    let mode = if read_only == Some(true) { VolumeMode::Ro } else { VolumeMode::Rw };
    let host_path = Some(host.unwrap_or(name));
    ContainerVolume {
        container_path: mount_path,
        host_path,
        mode: Some(mode),
        ..ContainerVolume::default()
    }
}

fn health_check(check: PodCheck, ports: &[Port<'_>]) -> HealthCheck {
    let default = HealthCheck::default();
    HealthCheck {
        port: port(&check, ports),
        protocol: match &check.http {
            Some(http) if http.scheme == Some(Scheme::Https) => HealthProtocol::MesosHttps,
            Some(_) => HealthProtocol::MesosHttp,
            None if check.tcp.is_some() => HealthProtocol::MesosTcp,
            None => HealthProtocol::Command,
        },
        path: check.http.and_then(|http| http.path),
        command: check.exec.map(|exec| match exec.command {
            CommandLine::Shell(value) => HealthCommand { value, shell: None },
            CommandLine::Argv(words) => HealthCommand { value: words.join(" "), shell: None },
        }),
        grace_period_seconds: check.grace_period_seconds.unwrap_or(default.grace_period_seconds),
        interval_seconds: check.interval_seconds.unwrap_or(default.interval_seconds),
        max_consecutive_failures: check
            .max_consecutive_failures
            .unwrap_or(default.max_consecutive_failures),
        timeout_seconds: check.timeout_seconds.unwrap_or(default.timeout_seconds),
        delay_seconds: check.delay_seconds.unwrap_or(default.delay_seconds),
        ..default
    }
}

fn general_check(check: PodCheck, ports: &[Port<'_>]) -> Check {
    let HealthCheck { port, path, interval_seconds, timeout_seconds, delay_seconds, .. } =
        health_check(check.clone(), ports);
    let scheme = check.http.map(|http| http.scheme.unwrap_or_default());
    let http = scheme.map(|scheme| HttpCheck { port, path, scheme, port_index: None });
    let tcp = check.tcp.is_some().then_some(TcpCheck { port, port_index: None });
    Check { http, tcp, exec: check.exec, interval_seconds, timeout_seconds, delay_seconds }
}

fn port(check: &PodCheck, ports: &[Port<'_>]) -> Option<u16> {
    let name = &check.http.as_ref().or(check.tcp.as_ref())?.endpoint;
    Some(ports.iter().find(|port| port.name == Some(name))?.container_port)
}
