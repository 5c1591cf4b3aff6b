//! The launch pipeline: from a [`ContainerSpec`] to a request to the launcher.
//!
//! 1. [`pull_images`](pull::pull_images) waits for the container's images, if it has any. Then the
//!    container gets its network namespace, unless it uses the host's network, and waits for its
//!    peers, if it names any. The plugins' [`hooks`] run, and volume plugins mount its
//!    [`external_volumes`].
//! 2. [`prepare`](prepare::prepare) validates the task, lets the isolators plan, creates the
//!    sandbox and fetches URIs.
//! 3. [`isolate`](start::isolate) creates the cgroup and lets the isolators act. [`ProvisionJob`]
//!    runs at the same time as steps 2 and 3.
//! 4. [`start`](start::start) sends the request to the launcher. A pod skips this step. If a view
//!    asks for a pause, the volume's writers are frozen just before.
//!
//! Each step declares the services that it needs. Only this file, `parent` and `refusal` take them
//! from [`Shared`].

mod command;
mod environment;
mod error;
mod executor;
mod external_volumes;
mod fetch;
mod hooks;
mod inheritance;
mod logs;
mod mounts;
mod network;
mod network_files;
mod parent;
mod prepare;
mod provision;
mod pull;
pub(crate) mod refusal;
mod rootfs;
mod rootless;
mod secret_files;
mod settings;
mod start;
mod user;
mod user_cache;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use mezzo_agent_container::{ContainerEvent, ContainerSpec, LaunchStage};
use mezzo_types::ContainerRequest;
use tokio_util::sync::CancellationToken;

use crate::blocking;
use crate::networks::network_infos;
use crate::pauses::{Scope, Ticket};
use crate::shared::Shared;

pub(crate) use command::CommandLine;
pub(crate) use environment::plain_value;
pub(crate) use error::LaunchError;
pub use executor::ExecutorSettings;
use prepare::{PreparedLaunch, ValidatedLaunch, invalid_task};
use provision::ProvisionJob;
pub use pull::describe_pull;
pub use settings::hard_limits;
pub(crate) use start::SentRequest;
pub use user::{User, UserError};
pub(crate) use user_cache::UserCache;

/// Runs `future` until it ends or the launch is cancelled.
async fn unless_cancelled<T>(
    cancellation: &CancellationToken,
    future: impl Future<Output = T>,
) -> Result<T, LaunchError> {
    tokio::select! {
        biased;
        () = cancellation.cancelled() => Err(LaunchError::cancelled()),
        output = future => Ok(output),
    }
}

/// Launches a container. The launcher that received the request later reports
/// whether the command started. If this function fails, the command never starts.
pub(crate) async fn launch(
    shared: Arc<Shared>,
    spec: ContainerSpec,
    output: Option<OwnedFd>,
    cancellation: CancellationToken,
) -> Result<SentRequest, LaunchError> {
    let spec = Arc::new(spec);
    shared.volume_watches.add(&spec);
    let launch = Arc::new(validate_and_attach(&shared, &spec, output, &cancellation).await?);
    let ticket = unless_cancelled(&cancellation, wait_for_pauses(&shared, &spec)).await?;
    admit_to_disks(&shared, &spec, &launch).await?;

    // Wait for the container's GPUs, which a container that is being destroyed may still hold.
    unless_cancelled(&cancellation, shared.gpus().wait_until_ready(&spec.container_id)).await?;

    let limits = &shared.launch_limits;
    let tenant = spec.tenant();
    let context =
        || (Arc::clone(&shared), Arc::clone(&spec), Arc::clone(&launch), cancellation.clone());

    // Downloads and secret resolvers have their own limit, so that slow servers delay only the
    // launches that need them.
    let mut prepared = None;
    if !spec.uris().is_empty() || (shared.config.secrets.may_be_slow() && spec.has_secrets()) {
        let acquire_slot = limits.fetches.acquire(&spec.framework_id, &tenant);
        let _fetch_slot = unless_cancelled(&cancellation, acquire_slot).await?;
        let prepare = {
            let (shared, spec, launch, cancellation) = context();
            move || prepare::prepare(&preparing(&shared, &spec), &spec, &launch, &cancellation)
        };
        prepared = Some(watching_disk(&shared, &spec, blocking::spawn(prepare)).await??);
    }

    let has_volumes = !launch.request.volumes.is_empty()
        || spec.resources.iter().any(|resource| resource.persistence_id().is_some());
    let permits = || limits.acquire(&spec.framework_id, &tenant, has_volumes);
    let (shared, spec, launch, cancellation) = context();
    let start = isolate_and_start(shared, spec, launch, prepared, ticket, cancellation);
    blocking::run_limited(start, permits).await?
}

/// Waits until the container's volumes and its parent are not paused. Returns `None` if it has
/// neither.
async fn wait_for_pauses(shared: &Shared, spec: &ContainerSpec) -> Option<Ticket> {
    let resources = || spec.resources.iter().chain(spec.viewed_volumes.iter());
    let has_volumes = resources().any(|resource| resource.persistence_id().is_some());
    if !has_volumes && spec.container_id.parent().is_none() {
        return None;
    }

    let scope = Scope::new([spec.container_id.clone()], resources());
    Some(shared.pauses.gate.enter(scope).await)
}

/// Validates the request, and gets its images, its network, its plugins' variables and its external
/// volumes.
async fn validate_and_attach(
    shared: &Arc<Shared>,
    spec: &Arc<ContainerSpec>,
    output: Option<OwnedFd>,
    cancellation: &CancellationToken,
) -> Result<ValidatedLaunch, LaunchError> {
    let mut request = ContainerRequest::parse(spec.container()).map_err(invalid_task)?;
    if mezzo_agent_sys::is_rootless() {
        rootless::check(spec, &request).map_err(invalid_task)?;
    }
    settings::check_privileged(&request, shared.config.allow_privileged).map_err(invalid_task)?;

    let services = pull::Services {
        images: shared.provisioner.images(),
        secrets: &shared.config.secrets,
        fetcher: &shared.fetcher,
        fetch_slots: &shared.launch_limits.fetches,
        events: &shared.events.sender(&spec.container_id),
    };
    let images =
        unless_cancelled(cancellation, pull::pull_images(&services, spec, &request)).await??;
    let seed_images =
        unless_cancelled(cancellation, pull::pull_seeds(&services, spec, &request)).await?;

    let join = Box::pin(parent::join(shared, spec, &mut request));
    let (parent, network) = unless_cancelled(cancellation, join).await??;
    if let Some(networks) = network.as_ref().map(|own| network_infos(&own.attachment)) {
        shared
            .emit(ContainerEvent::Attached { container: spec.container_id.clone(), networks })
            .await;
    }

    if let Some((network, name)) = network.as_ref().zip(request.network.peers_name()) {
        let container = spec.container_id.clone();
        shared.emit(ContainerEvent::AwaitsPeers { container, name: name.to_owned() }).await;
        let wait = Box::pin(shared.networks.wait_for_peers(&shared.config, spec, network, name));
        unless_cancelled(cancellation, wait).await??;
    }

    let hooks = hooks::run(&shared.config.plugins, spec, &request);
    let (plugin_variables, labelled) = unless_cancelled(cancellation, hooks).await??;
    if let Some(event) = labelled {
        shared.emit(event).await;
    }

    let attach = Box::pin(external_volumes::attach(&shared.external_volumes, spec, &request));
    let external_paths = unless_cancelled(cancellation, attach).await??;

    Ok(ValidatedLaunch {
        is_revocable: spec.is_revocable(),
        request,
        images,
        seed_images,
        network,
        parent,
        plugin_variables,
        external_paths,
        output,
    })
}

/// Provisions and isolates the container, and then starts its command or opens its pod. Prepares
/// the sandbox meanwhile, unless it is `prepared` already.
async fn isolate_and_start(
    shared: Arc<Shared>,
    spec: Arc<ContainerSpec>,
    launch: Arc<ValidatedLaunch>,
    prepared: Option<PreparedLaunch>,
    ticket: Option<Ticket>,
    cancellation: CancellationToken,
) -> Result<SentRequest, LaunchError> {
    let Shared { cgroups, provisioner, user_namespaces, device_access, .. } = &*shared;
    let id = &spec.container_id;
    let services = starting(&shared, &spec);

    // Create the cgroup in the background only if the agent has already chosen between eBPF and
    // cgroup v1 for device access control. That choice decides whether the container needs a
    // cgroup in the v1 devices hierarchy.
    let cgroups = device_access.chosen_guard().map(|_| cgroups);
    let mut provisioning = ProvisionJob::start(provisioner, user_namespaces, cgroups, id, &launch);

    let isolated = async {
        let prepared = match prepared {
            Some(prepared) => prepared,
            None => prepare::prepare(&preparing(&shared, &spec), &spec, &launch, &cancellation)?,
        };
        let cgroup = provisioning.cgroup().await?;
        unless_cancelled(&cancellation, start::isolate(&services, &spec, prepared, cgroup)).await?
    };
    let isolated = isolated.await;
    let user_namespace = provisioning.finish().await;
    // A later pause finds the container's cgroup, and freezes even a process that joins afterwards.
    drop(ticket);

    if spec.is_pod() {
        return start::open_pod(&shared.pods, isolated?);
    }
    let isolated = isolated?;
    let user_namespace = user_namespace?;

    let parent = launch.parent.as_ref().map(|parent| &*parent.container);
    shared.volume_watches.begin(&shared.config.work_dir, &spec, &launch.request, parent);

    let pause = shared.pauses.begin(&spec, &launch.request, &shared.containers, &shared.disks);
    let pause = unless_cancelled(&cancellation, pause).await?;
    let pause = pause.map_err(LaunchError::at_stage(LaunchStage::Pause))?;

    let start = start::start(&services, isolated, user_namespace, &cancellation);
    let mut request = unless_cancelled(&cancellation, start).await??;
    request.pause = pause;
    Ok(request)
}

/// Registers the container for disk isolation. The directory of its writable layers must get its
/// project quota before the later steps, which fill that directory from two threads.
async fn admit_to_disks(
    shared: &Arc<Shared>,
    spec: &ContainerSpec,
    launch: &ValidatedLaunch,
) -> Result<(), LaunchError> {
    shared.disks.admit(spec, &launch.request).map_err(invalid_task)?;
    if launch.images.is_empty() || !shared.disks.has_layer_quotas() {
        return Ok(());
    }

    let shared = Arc::clone(shared);
    let id = spec.container_id.clone();
    let create = move || {
        shared
            .provisioner
            .create_directory(&id)
            .map(|path| shared.disks.add_layer_quota(&id, &path))
    };
    blocking::spawn(create).await?.map_err(LaunchError::at_stage(LaunchStage::Image))
}

/// Waits for a step that fills the sandbox, and reports a breach of the disk limit meanwhile. The
/// agent then destroys the container, which cancels the step.
async fn watching_disk<T>(
    shared: &Shared,
    spec: &ContainerSpec,
    mut step: impl Future<Output = T> + Unpin,
) -> T {
    let container = spec.container_id.clone();
    // Both branches are cancel-safe.
    let limitation = tokio::select! {
        outcome = &mut step => return outcome,
        Some(limitation) = shared.disks.wait_for_breach(&container) => limitation,
    };
    shared.emit(ContainerEvent::Limited { container, limitation }).await;
    step.await
}

fn preparing<'a>(shared: &'a Shared, spec: &ContainerSpec) -> prepare::Services<'a> {
    let Shared { config, isolators, sandboxes, disks, provisioner, proc_mounts, fetcher, .. } =
        shared;
    let events = shared.events.sender(&spec.container_id);
    prepare::Services {
        config,
        isolators,
        sandboxes,
        disks,
        provisioner,
        proc_mounts,
        fetcher,
        users: &shared.users,
        events,
    }
}

fn starting<'a>(shared: &'a Shared, spec: &ContainerSpec) -> start::Services<'a> {
    start::Services {
        containers: &shared.containers,
        cgroups: &shared.cgroups,
        isolators: &shared.isolators,
        accounts: &shared.accounts,
        device_access: &shared.device_access,
        link: &shared.link,
        stdin: &shared.null,
        bpffs: &shared.config.accounts.bpffs,
        exit_path: shared.exit_path(&spec.container_id),
        context_path: shared.context_path(&spec.container_id),
    }
}
