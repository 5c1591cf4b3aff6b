//! Second step of a launch: validates the task, creates its sandbox and fetches its URIs. The
//! container has no cgroup and no process yet.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mezzo_agent_container::{
    ContainerEvent, ContainerSpec, LaunchStage, ProcessSpec, SANDBOX_IN_IMAGE,
};
use mezzo_agent_fetcher::Fetcher;
use mezzo_agent_images::Image;
use mezzo_types::{ContainerRequest, NetworkMode, SeccompRequest};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::environment::{add_library_directory, environment, image_variables};
use super::inheritance::Inheritance;
use super::mounts::Sources;
use super::parent::Parent;
use super::settings::{self, Policy};
use super::{
    CommandLine, LaunchError, User, UserCache, fetch, logs, network, rootfs, secret_files,
};
use crate::disks::Disks;
use crate::gpus::{DriverFiles, Gpus};
use crate::host::proc_mounts::ProcMounts;
use crate::isolators::{ContainerDemand, IsolationPlan, Isolators, SystemCalls};
use crate::networks::OwnNetwork;
use crate::provisioner::Provisioner;
use crate::sandbox::{FileOwner, Sandbox, SandboxId, Sandboxes};
use crate::{ContainerizerConfig, input, visibility, volumes};

/// The services that [`prepare`] needs.
pub(super) struct Services<'a> {
    pub(super) config: &'a ContainerizerConfig,
    pub(super) isolators: &'a Isolators,
    pub(super) sandboxes: &'a Sandboxes,
    pub(super) disks: &'a Disks,
    pub(super) provisioner: &'a Provisioner,
    pub(super) proc_mounts: &'a ProcMounts,
    pub(super) fetcher: &'a Fetcher,
    pub(super) users: &'a UserCache,
    pub(super) events: mpsc::Sender<ContainerEvent>,
}

/// A validated launch whose images are in the store.
pub(super) struct ValidatedLaunch {
    pub(super) request: ContainerRequest,
    /// The images in the order of [`ContainerRequest::images`].
    pub(super) images: Vec<Image>,
    /// The images of [`ContainerRequest::seeds`], or the reasons why they are missing.
    pub(super) seed_images: Vec<Result<Image, String>>,
    /// The paths on the host of [`ContainerRequest::external_volumes`].
    pub(super) external_paths: Vec<PathBuf>,
    /// `None` on the host's network.
    pub(super) network: Option<OwnNetwork>,
    pub(super) parent: Option<Parent>,
    pub(super) is_revocable: bool,
    /// Environment variables from plugins, which override all other variables.
    pub(super) plugin_variables: BTreeMap<String, String>,
    /// The socket that gets the output instead of the log files.
    pub(super) output: Option<OwnedFd>,
}

impl ValidatedLaunch {
    fn inheritance(&self) -> Option<&Inheritance> {
        self.parent.as_ref()?.inheritance.as_ref()
    }

    /// Returns the image of the root file system, if any, and the images of the volumes.
    pub(super) fn split_images(&self) -> (Option<&Image>, &[Image]) {
        match self.images.split_first() {
            Some((root, volumes)) if self.request.image.is_some() => (Some(root), volumes),
            _ => (None, &self.images),
        }
    }
}

/// A launch whose sandbox has all its files and whose process settings are complete.
pub(super) struct PreparedLaunch {
    pub(super) demand: ContainerDemand,
    pub(super) plan: IsolationPlan,
    pub(super) sandbox: Sandbox,
}

/// Validates the task, creates its sandbox and its writable layers, and fetches its URIs. Blocks.
pub(super) fn prepare(
    services: &Services<'_>,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
    cancellation: &CancellationToken,
) -> Result<PreparedLaunch, LaunchError> {
    let config = services.config;
    let request = &launch.request;
    let (image, _) = launch.split_images();

    let (command, user) = command_and_user(services, spec, launch)?;
    let demand = demand(&config.isolation_options.gpus, spec, launch, &user)?;
    let mut plan = services.isolators.prepare(&demand).map_err(invalid_task)?;
    configure_process(config, spec, launch, command, &user, &mut plan.process)?;
    if let Some(network) = &launch.network {
        network::join(config, spec, network, &mut plan);
    }
    connect(launch, &mut plan)?;

    let owner = FileOwner { uid: user.uid, gid: user.gid };
    let sandbox = create_sandbox(services.sandboxes, spec, owner)?;
    services.disks.add_sandbox(&spec.container_id, &sandbox.path).map_err(|error| LaunchError {
        stage: LaunchStage::Sandbox,
        message: format!("could not store the disk limit of the sandbox: {error}"),
    })?;

    logs::configure(&request.logs, config.sandboxes.logs, &sandbox);
    if image.is_some() {
        for warning in &plan.cdi.warnings {
            logs::warn(&sandbox, warning);
        }
        plan.driver = DriverFiles::resolve(&plan.cdi.edits)
            .map_err(LaunchError::at_stage(LaunchStage::Isolate))?;
    }

    // Set up the volumes before fetching files. A fetched archive could otherwise put a symbolic
    // link at a volume's path that leads out of the sandbox.
    if !spec.is_pod() {
        add_file_systems(services, spec, launch, &sandbox, owner, &mut plan, cancellation)?;
    }

    let visible_path = if image.is_some() { Path::new(SANDBOX_IN_IMAGE) } else { &sandbox.path };
    secret_files::link(request, &sandbox, visible_path, owner).map_err(invalid_task)?;
    add_environment_and_secrets(
        config,
        spec,
        launch,
        &user,
        visible_path,
        &mut plan,
        cancellation,
    )?;

    if !spec.uris().is_empty() {
        let shared = fetch::fetch(services, spec, &user, &sandbox.path, cancellation)?;
        plan.process.mounts.extend(shared);
        mezzo_fault_points::hit!("agent.launch.fetched");
    }
    Ok(PreparedLaunch { demand, plan, sandbox })
}

/// Determines the command and the user that runs it.
fn command_and_user(
    services: &Services<'_>,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
) -> Result<(CommandLine, User), LaunchError> {
    let request = &launch.request;
    let (image, _) = launch.split_images();
    let (command, user) = match image {
        _ if spec.is_pod() => (Ok(CommandLine::default()), Ok(User::of_pod())),
        Some(image) => (
            CommandLine::in_image(spec.command(), request, image.config()),
            User::in_image(spec, request, image),
        ),
        None => (
            CommandLine::from_command_info(spec.command()),
            services
                .users
                .find(&spec.user, Instant::now())
                .and_then(|user| user.for_task(services.config.master_user)),
        ),
    };

    let user = match launch.inheritance() {
        Some(inheritance) => inheritance.user(spec, request, user),
        None => user,
    };
    let command = command.map_err(invalid_task)?;
    let user = user.map_err(invalid_task)?;
    Ok((command, user))
}

/// Applies the request's settings, the command and the user to `process`.
fn configure_process(
    config: &ContainerizerConfig,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
    command: CommandLine,
    user: &User,
    process: &mut ProcessSpec,
) -> Result<(), LaunchError> {
    let request = &launch.request;
    let (image, _) = launch.split_images();
    let policy = Policy {
        allow_privileged: config.allow_privileged,
        is_root: user.is_root(),
        uses_cni: launch.network.as_ref().is_some_and(OwnNetwork::uses_cni),
    };
    settings::apply(request, policy, process).map_err(invalid_task)?;
    process.stop_signal = settings::stop_signal(request, image).map_err(invalid_task)?;

    process.container = spec.container_id.to_string();
    process.program = command.program.into_vec();
    process.arguments = command.arguments.into_iter().map(OsStringExt::into_vec).collect();
    process.uid = user.uid;
    process.gid = user.gid;
    process.groups = user.groups.clone();
    Ok(())
}

/// Adds the environment variables and the secret files to `plan`. The container sees its sandbox at
/// `visible_path`.
fn add_environment_and_secrets(
    config: &ContainerizerConfig,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
    user: &User,
    visible_path: &Path,
    plan: &mut IsolationPlan,
    cancellation: &CancellationToken,
) -> Result<(), LaunchError> {
    let request = &launch.request;
    let (image, _) = launch.split_images();

    let added = image.into_iter().flat_map(|image| image_variables(image, &plan.process));
    let added = added.chain(std::mem::take(&mut plan.driver.environment));
    let added = added.chain(plan.environment.iter().chain(&request.overrides.environment).cloned());
    let mut variables =
        environment(spec, user, visible_path, config, &Vec::from_iter(added), cancellation)
            .map_err(invalid_task)?;

    for (name, value) in &launch.plugin_variables {
        variables.retain(|(other, _)| other != name.as_str());
        variables.push((name.into(), value.into()));
    }
    if let Some(directory) = plan.driver.library_directory {
        add_library_directory(&mut variables, directory);
    }

    plan.process.secrets =
        secret_files::contents(spec, request, &config.secrets, &variables, cancellation)
            .map_err(invalid_task)?;
    plan.process.secret_modes = secret_files::modes(request);
    plan.process.secret_owners = secret_files::owners(request).map_err(invalid_task)?;
    plan.process.environment = variables
        .iter()
        .map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes()].concat())
        .collect();
    Ok(())
}

/// Connects the container's process to its input and output, and to the parent of a subcontainer.
fn connect(launch: &ValidatedLaunch, plan: &mut IsolationPlan) -> Result<(), LaunchError> {
    let io_error = LaunchError::at_stage(LaunchStage::Isolate);
    if launch.request.open_stdin {
        plan.input = Some(input::create_pipe(launch.request.window_size).map_err(&io_error)?);
        plan.process.input = true;
    }
    if let Some(socket) = &launch.output {
        plan.output = Some(socket.try_clone().map_err(&io_error)?);
        plan.process.output_packets = true;
    }

    let Some(inheritance) = launch.inheritance() else { return Ok(()) };
    inheritance.restrict(&launch.request, &mut plan.process).map_err(invalid_task)?;
    inheritance.join_namespaces(plan).map_err(io_error)
}

fn demand(
    gpus: &Gpus,
    spec: &ContainerSpec,
    ValidatedLaunch { request, parent, .. }: &ValidatedLaunch,
    user: &User,
) -> Result<ContainerDemand, LaunchError> {
    // Only a command task can have limits above its requested resources (`TaskInfo.limits`). For an
    // executor's container `limits` is empty, so its limits equal its requests.
    let limits = spec.task().map(|task| task.limits.clone()).unwrap_or_default();
    let demand = ContainerDemand::new(spec.resources.clone(), &limits)
        .and_then(|demand| demand.with_gpus(gpus.gpus_of(&spec.container_id)))
        .map_err(invalid_task)?;

    let gpu_ids = match parent {
        Some(Parent { container, inheritance: Some(_) }) => container.demand.gpu_ids.clone(),
        _ => demand.gpu_ids,
    };
    let system_calls = match &request.seccomp {
        _ if request.privileged => SystemCalls::All,
        SeccompRequest::Default if user.uid == 0 || request.image.is_some() => SystemCalls::Default,
        SeccompRequest::Default => SystemCalls::DefaultForHostUser,
        SeccompRequest::Unconfined if user.uid == 0 => SystemCalls::AllButUserNamespaces,
        SeccompRequest::Unconfined if request.image.is_some() => SystemCalls::All,
        SeccompRequest::Unconfined => SystemCalls::AllButEnteringTasks,
        SeccompRequest::Profile(name) => SystemCalls::Profile(name.clone()),
    };

    Ok(ContainerDemand {
        gpu_ids,
        system_calls,
        privileged: request.privileged,
        io: request.io_limits,
        own_network: request.network != NetworkMode::Host,
        is_pod: spec.is_pod(),
        pod_ports: parent
            .as_ref()
            .map(|parent| parent.container.demand.resources.ports())
            .unwrap_or_default(),
        ..demand
    })
}

fn create_sandbox(
    sandboxes: &Sandboxes,
    spec: &ContainerSpec,
    owner: FileOwner,
) -> Result<Sandbox, LaunchError> {
    let ids = SandboxId {
        agent: spec.agent_id.clone(),
        framework: spec.framework_id.clone(),
        executor: spec.executor_id.clone(),
        container: spec.container_id.clone(),
    };
    let sandbox = sandboxes.create(&ids, spec.tenant(), Some(owner)).map_err(sandbox_error)?;
    mezzo_fault_points::hit!("agent.launch.sandboxed");
    Ok(sandbox)
}

/// Adds the container's file systems to the plan: its volumes, and either its image or a restricted
/// view of the host's file system.
fn add_file_systems(
    services: &Services<'_>,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
    sandbox: &Sandbox,
    owner: FileOwner,
    plan: &mut IsolationPlan,
    cancellation: &CancellationToken,
) -> Result<(), LaunchError> {
    let Services { config, provisioner, proc_mounts, .. } = *services;
    let id = &spec.container_id;
    let request = &launch.request;
    let (image, images) = launch.split_images();

    let persistent_volumes =
        volumes::claim(&config.work_dir, &spec.resources, owner).map_err(sandbox_error)?;
    let network_files =
        network::file_mounts(services, id, launch, plan.process.hostname.as_deref())
            .map_err(LaunchError::at_stage(LaunchStage::Network))?;

    match (image, &mut plan.process.confinement) {
        (Some(image), _) => {
            // Without confinement, the parent or a sibling may need the directory that this step
            // closes.
            if launch.parent.is_none() || services.isolators.names().contains(&"confinement") {
                sandbox.open_to_container().map_err(sandbox_error)?;
            }
            rootfs::add(provisioner, id, request, image, network_files, plan);
        }
        (None, confinement) => {
            plan.process.replaced_files = network_files;
            volumes::link(&sandbox.directory, &persistent_volumes, owner).map_err(sandbox_error)?;
            if let Some(confinement) = confinement {
                visibility::restrict(
                    confinement,
                    config,
                    proc_mounts,
                    &spec.resources,
                    &sandbox.path,
                )
                .map_err(|error| sandbox_error(&*error))?;
            }
        }
    }

    let sources = Sources {
        disks: services.disks,
        external_paths: &launch.external_paths,
        seed_images: &launch.seed_images,
        parent: launch.parent.as_ref().map(|parent| &*parent.container),
        config,
        provisioner,
        proc_mounts,
        spec,
        sandbox,
        request,
        cancellation,
        image,
        images,
        persistent_volumes: &persistent_volumes,
        devices: &plan.grant.devices,
        owner,
        groups: &plan.process.groups,
    };
    let mounts = sources.mounts().map_err(invalid_task)?;
    rootfs::add_volumes(&mut plan.process.mounts, mounts);
    Ok(())
}

pub(super) fn invalid_task(error: impl std::error::Error) -> LaunchError {
    LaunchError::at_stage(LaunchStage::Task)(error)
}

fn sandbox_error(error: impl std::error::Error) -> LaunchError {
    LaunchError::at_stage(LaunchStage::Sandbox)(error)
}
