//! Tells beforehand whether a launch would be refused, so that a scheduler stops no task in vain.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use mezzo_agent_accounting::Devices;
use mezzo_agent_images::Image;
use mezzo_agent_sys::FileAccess;
use mezzo_proto::v1::master::LaunchCheck;
use mezzo_types::{ContainerRequest, VolumeSource, is_time_zone_file};

use super::command::CommandLine;
use super::user::{User, name_in_image};
use super::{mounts, settings};
use crate::image_preparer::ImagePreparer;
use crate::isolators::{BoxError, ContainerDemand};
use crate::shared::Shared;
use crate::visibility::private_paths;
use crate::volumes::{Creation, HostPathError, ViewedVolume};
use crate::{ContainerizerConfig, blocking};

/// The user `nobody`. A check as this user reveals only facts that every task could find out.
const STRANGER: FileAccess<'_> = FileAccess { uid: 65_534, gid: 65_534, groups: &[] };

/// Runs those checks of a launch that need no sandbox.
pub(crate) async fn check(
    shared: Arc<Shared>,
    images: ImagePreparer,
    principal: String,
    role: String,
    launch: LaunchCheck,
) -> Result<(), BoxError> {
    let request = ContainerRequest::parse(launch.container.as_deref())?;
    shared.networks.check_names(&request.network).await?;

    // The scheduler has asked for the download, and judges its outcome itself.
    let mut user = None;
    if let Some(wanted) = request.image.clone()
        && let Some(image) = images.stored(wanted, principal, role.clone()).await
    {
        user = check_image(&request, &launch, &image)?;
    }

    // The master has not checked that the caller may act as a user of the machine.
    let user = if request.has_user_namespace() { user } else { None };
    blocking::spawn(move || {
        check_machine(&shared, &role, &launch, &request)?;
        check_volumes(&shared, &launch)?;
        check_mounts(&shared, &request, user.as_ref())
    })
    .await?
}

/// Returns the task's user, unless that is the default user of its framework.
fn check_image(
    request: &ContainerRequest,
    launch: &LaunchCheck,
    image: &Image,
) -> Result<Option<User>, BoxError> {
    if let Some(command) = &launch.command {
        CommandLine::in_image(Some(command), request, image.config())?;
    }
    settings::stop_signal(request, Some(image))?;
    image.resolve_groups(&request.overrides.groups)?;

    let named = Some(launch.user.as_str()).filter(|name| !name.is_empty());
    let Some(name) = name_in_image(request, named, image) else { return Ok(None) };
    Ok(Some(User::from(image.resolve_user(name)?).in_container(request, image)?))
}

/// Checks the state and the settings of the agent. Blocks.
fn check_machine(
    shared: &Shared,
    role: &str,
    launch: &LaunchCheck,
    request: &ContainerRequest,
) -> Result<(), BoxError> {
    let config = &shared.config;
    if let Some((_, message)) = shared.problems.current().refusal(launch.has_volumes) {
        return Err(message.into());
    }
    config.plugins.check_connected()?;

    if request.image.is_none() && !launch.user.is_empty() {
        shared.users.find(&launch.user, Instant::now())?.for_task(config.master_user)?;
    }

    settings::check_privileged(request, config.allow_privileged)?;
    if request.network.joins_cluster()
        && let Some(network) = shared.networks.cluster()
    {
        network.check_subnet()?;
    }

    for (_, volume) in request.external_volumes() {
        shared.external_volumes.authorize(role, volume)?;
    }
    Ok(())
}

/// Checks that the volumes have their directories. A running task may outlive them. Blocks.
fn check_volumes(shared: &Shared, launch: &LaunchCheck) -> Result<(), BoxError> {
    for directory in shared.disks.directories_of(&launch.persistence_ids) {
        ViewedVolume::open(&directory)?;
    }
    Ok(())
}

/// Checks the devices and the paths of the host. Blocks.
fn check_mounts(
    shared: &Shared,
    request: &ContainerRequest,
    user: Option<&User>,
) -> Result<(), BoxError> {
    for volume in &request.volumes {
        match &volume.source {
            VolumeSource::HostPath(path) if volume.read_only && is_time_zone_file(path) => {}
            VolumeSource::HostPath(path) => {
                check_host_path(&shared.config, request, Path::new(path), volume.read_only, user)?;
            }
            VolumeSource::Device(path) => _ = mounts::device(path, &devices(shared, request))?,
            _ => {}
        }
    }
    Ok(())
}

/// Without the task's `user`, finds only the faults that every user would have.
fn check_host_path(
    config: &ContainerizerConfig,
    request: &ContainerRequest,
    path: &Path,
    read_only: bool,
    user: Option<&User>,
) -> Result<(), HostPathError> {
    let allowed = &config.allowed_host_paths;
    let forbidden = if request.privileged { Vec::new() } else { private_paths(config) };
    let access =
        user.map_or(STRANGER, |it| FileAccess { uid: it.uid, gid: it.gid, groups: &it.groups });
    let Err(error) = allowed.resolve(path, read_only, &forbidden, access) else { return Ok(()) };

    let may_pass = match &error {
        _ if error.is_missing() && request.is_docker => {
            user.is_none() || allowed.create(path, &forbidden, access, Creation::Trial)?
        }
        HostPathError::Open { .. } => user.is_none() && !error.is_missing(),
        _ => false,
    };
    if may_pass { Ok(()) } else { Err(error) }
}

/// Returns the devices that a container could get. Only its launch shows those of GPUs and plugins.
fn devices(shared: &Shared, request: &ContainerRequest) -> Devices {
    if shared.gpus().exist() || !shared.config.plugins.is_empty() {
        return Devices::Unguarded;
    }
    let demand = ContainerDemand { privileged: request.privileged, ..ContainerDemand::default() };
    shared.isolators.prepare(&demand).map_or(Devices::Unguarded, |plan| plan.grant.devices)
}
