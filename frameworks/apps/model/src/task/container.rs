//! The container of a task.

use mezzo_proto::v1;
use mezzo_types::{BRIDGE_NETWORK, CLUSTER_NETWORK, ContainerError, ContainerRequest};
use v1::container_info::{DockerInfo, MesosInfo, Type, docker_info};
use v1::network_info::PortMapping;
use v1::volume::{Mode, Source, source};

use super::{files, labels, secret, views};
use crate::names::host_name;
use crate::{
    AllowFrom, App, Container, ContainerVolume, Docker, Engine, ExternalVolume, IpcMode, Launch,
    LinuxInfo, Network, NetworkMode, Port, VolumeMode,
};

impl App {
    /// Returns the container as the master will read it, with placeholders for the ports. Never
    /// fails for an app from the [`Parser`](crate::Parser).
    pub fn container_request(&self) -> Result<ContainerRequest, ContainerError> {
        let container = build(self, &Launch::placeholder(self), &self.placeholder_ports());
        ContainerRequest::parse(container.as_ref())
    }

    /// Returns the question whether an agent would launch this app. `default_user` is the user of
    /// the framework.
    pub fn launch_check(&self, default_user: &str) -> v1::master::LaunchCheck {
        let fallback = if self.image().is_some() { "" } else { default_user };
        let user = if self.is_pod() { "" } else { self.user.as_deref().unwrap_or(fallback) };
        let container = build(self, &Launch::placeholder(self), &self.placeholder_ports());
        let command = self.image().map(|_| v1::CommandInfo {
            uris: Vec::new(),
            environment: None,
            ..super::command(self, v1::Environment::default())
        });

        v1::master::LaunchCheck {
            command: command.map(Box::new),
            container: container.map(Box::new),
            user: user.to_owned(),
            has_volumes: self.has_local_volumes(),
            persistence_ids: Vec::new(),
        }
    }

    /// Returns whether the app's tasks have persistent volumes, or views of them.
    pub fn has_local_volumes(&self) -> bool {
        self.is_resident() || self.has_mounts()
    }

    /// Returns the networks of an instance as its agent will read them, which includes Docker's
    /// parameters.
    pub fn task_network(&self) -> mezzo_types::NetworkMode {
        self.container_request().map(|request| request.network).unwrap_or_default()
    }

    /// Returns whether requests may be sent to the address in a task's status. That needs a CNI
    /// network: the address of the host or of a bridge also leads to the ports of other programs,
    /// and a custom executor can report any address. Routers are not on the cluster network. Its
    /// alias `dcos` may name a CNI network, so the core checks those routes.
    pub fn has_routable_address(&self) -> bool {
        let is_on_cni = |request: ContainerRequest| {
            let networks = request.network.networks();
            !networks.is_empty()
                && networks
                    .iter()
                    .all(|network| !matches!(&*network.name, BRIDGE_NETWORK | CLUSTER_NETWORK))
        };
        self.custom_executor().is_none() && self.container_request().is_ok_and(is_on_cni)
    }
}

pub(super) fn build(app: &App, launch: &Launch, ports: &[Port<'_>]) -> Option<v1::ContainerInfo> {
    let has_terminal = app.tty == Some(true);
    let has_input = app.one_off().is_some_and(|job| job.stdin);
    let container = match &app.container {
        Some(container) => container,
        None if has_terminal || has_input || app.is_pod() || app.has_mounts() => {
            &Container::default()
        }
        None => return None,
    };

    let networks = app.networks.iter().filter(|network| network.mode != NetworkMode::Host);
    // A persistent volume is one of the task's resources.
    let volumes = container.volumes.iter().filter(|volume| volume.persistent.is_none());
    let views = app.mounts().iter().map(|mount| views::volume(app, mount, launch));
    let mut info = v1::ContainerInfo {
        r#type: Type::Mesos as i32,
        // On the host's network, programs expect a name that other machines can resolve.
        hostname: (!app.uses_host_network()).then(|| host_name(&app.id, launch.index)),
        volumes: volumes.map(|entry| volume(app, entry)).chain(views).collect(),
        network_infos: networks.map(|entry| network(app, entry, launch, ports)).collect(),
        linux_info: container.linux_info.as_ref().map(linux_info),
        open_stdin: (has_input && !has_terminal).then_some(true),
        tty_info: has_terminal.then(v1::TtyInfo::default),
        ..v1::ContainerInfo::default()
    };

    match (container.engine, &container.docker) {
        (Engine::Docker, Some(docker)) => {
            info.set_type(Type::Docker);
            info.docker = Some(docker_info(app, docker, &mut info.network_infos));
        }
        (_, docker) => {
            info.mesos =
                Some(MesosInfo { image: docker.as_ref().map(|docker| image(app, docker)) });
        }
    }
    Some(info)
}

pub(crate) fn image(app: &App, docker: &Docker) -> v1::Image {
    let config = docker.pull_config.as_ref().and_then(|config| secret(app, &config.secret));
    v1::Image {
        r#type: v1::image::Type::Docker as i32,
        docker: Some(v1::image::Docker {
            name: app.pinned_image(&docker.image),
            config,
            ..Default::default()
        }),
        cached: Some(!forces_pull(app, docker)),
        ..Default::default()
    }
}

pub(crate) fn mounted_image(name: &str) -> v1::Image {
    v1::Image {
        r#type: v1::image::Type::Docker as i32,
        docker: Some(v1::image::Docker { name: name.to_owned(), ..Default::default() }),
        ..Default::default()
    }
}

/// A pinned image cannot change, so its launch must not depend on the registry.
fn forces_pull(app: &App, docker: &Docker) -> bool {
    docker.force_pull_image && app.digest(&docker.image).is_none()
}

/// Takes the port mappings out of `networks`, because a `DockerInfo` has its own field for them.
fn docker_info(app: &App, docker: &Docker, networks: &mut Vec<v1::NetworkInfo>) -> DockerInfo {
    let port_mappings = networks
        .iter_mut()
        .flat_map(|network| network.port_mappings.drain(..))
        .map(|PortMapping { host_port, container_port, protocol }| docker_info::PortMapping {
            host_port,
            container_port,
            protocol,
        })
        .collect();

    let network = match app.networks.first().map(|network| network.mode) {
        Some(NetworkMode::Container) => docker_info::Network::User,
        Some(NetworkMode::Bridge) => docker_info::Network::Bridge,
        Some(NetworkMode::Host) | None => docker_info::Network::Host,
    };
    if network != docker_info::Network::User {
        networks.clear();
    }

    let parameters = docker.parameters.iter().cloned();
    DockerInfo {
        image: app.pinned_image(&docker.image),
        network: Some(network as i32),
        port_mappings,
        privileged: Some(docker.privileged),
        parameters: parameters
            .map(|entry| v1::Parameter { key: entry.key, value: entry.value })
            .collect(),
        force_pull_image: Some(forces_pull(app, docker)),
        config: docker.pull_config.as_ref().and_then(|config| secret(app, &config.secret)),
        ..DockerInfo::default()
    }
}

fn network(app: &App, network: &Network, launch: &Launch, ports: &[Port<'_>]) -> v1::NetworkInfo {
    let name = network.name.clone().unwrap_or_else(|| BRIDGE_NETWORK.to_owned());

    let mut port_mappings = Vec::new();
    for port in ports {
        if !port.network_names.is_empty() && !port.network_names.contains(&name) {
            continue;
        }
        let Some(host_port) = port.host_port else { continue };
        port_mappings.extend(port.protocol.names().iter().map(|&protocol| PortMapping {
            host_port: host_port.into(),
            container_port: port.container_port.into(),
            protocol: Some(mezzo_types::PortMapping::protocol_field(protocol, port.host_ip)),
        }));
    }

    let mut info = v1::NetworkInfo {
        name: Some(name),
        labels: labels(&network.labels),
        port_mappings,
        ..v1::NetworkInfo::default()
    };
    if network.is_cluster() {
        info.allow_from = app.allowed_clients().as_deref().map(allow_from);
        app.add_segments(&launch.peerings, &mut info);
        info.search_domains.extend(launch.search_domain.clone());
        info.peers_name = launch.gang.as_ref().and_then(|gang| gang.peers_name.clone());
        info.links
            .extend(app.mezzo.links.iter().map(|(alias, target)| format!("{alias}={target}")));
    }
    info
}

fn allow_from(clients: &AllowFrom) -> v1::network_info::AllowFrom {
    let mut message = v1::network_info::AllowFrom::default();
    match clients {
        AllowFrom::All => message.all = Some(true),
        AllowFrom::Roles(roles) => message.roles.extend(roles.iter().cloned()),
    }
    message
}

fn volume(app: &App, volume: &ContainerVolume) -> v1::Volume {
    let of_secret = volume.secret.as_ref().map(|name| Source {
        r#type: Some(source::Type::Secret as i32),
        secret: secret(app, name),
        file_mode: app.mezzo.secret_file_modes.get(&volume.container_path).map(|mode| mode.bits()),
        ..files::owned_source(app, &volume.container_path)
    });
    let named = volume.external.as_ref().map(|external| Source {
        r#type: Some(source::Type::DockerVolume as i32),
        docker_volume: Some(docker_volume(external)),
        ..Source::default()
    });
    v1::Volume {
        mode: if volume.mode == Some(VolumeMode::Rw) { Mode::Rw } else { Mode::Ro } as i32,
        container_path: volume.container_path.clone(),
        host_path: volume.host_path.clone(),
        source: of_secret.or(named),
        image: volume.image.as_deref().map(mounted_image),
        image_file: volume.image_file.clone(),
    }
}

fn docker_volume(external: &ExternalVolume) -> source::DockerVolume {
    let mut volume = source::DockerVolume { name: external.name.clone(), ..Default::default() };
    if let Some(driver) = external.driver() {
        let options = external.driver_options().into_iter();
        let parameter = options.map(|(key, value)| v1::Parameter { key, value }).collect();
        volume.driver = Some(driver.to_owned());
        volume.driver_options = Some(v1::Parameters { parameter });
    }
    volume
}

fn linux_info(linux: &LinuxInfo) -> v1::LinuxInfo {
    v1::LinuxInfo {
        seccomp: linux.seccomp.as_ref().map(|seccomp| v1::SeccompInfo {
            profile_name: seccomp.profile_name.clone(),
            unconfined: Some(seccomp.unconfined),
        }),
        ipc_mode: linux.ipc_info.map(|ipc| match ipc.mode {
            IpcMode::Private => v1::linux_info::IpcMode::Private as i32,
            IpcMode::ShareParent => v1::linux_info::IpcMode::ShareParent as i32,
        }),
        shm_size: linux.ipc_info.and_then(|ipc| ipc.shm_size),
        ..v1::LinuxInfo::default()
    }
}
