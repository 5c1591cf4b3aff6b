//! Tells beforehand whether a launch would be refused, so that a scheduler stops no task in vain.

use std::sync::Arc;
use std::time::Instant;

use mezzo_agent_images::Image;
use mezzo_proto::v1::master::LaunchCheck;
use mezzo_types::{ContainerRequest, VolumeSource, allows_host_path};

use super::settings;
use super::user::name_in_image;
use crate::blocking;
use crate::image_preparer::ImagePreparer;
use crate::isolators::BoxError;
use crate::shared::Shared;
use crate::volumes::HostPathError;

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
    if let Some(wanted) = request.image.clone()
        && let Some(image) = images.stored(wanted, principal, role.clone()).await
    {
        check_accounts(&request, &launch.user, &image)?;
    }

    blocking::spawn(move || check_machine(&shared, &role, &launch, &request)).await?
}

fn check_accounts(request: &ContainerRequest, user: &str, image: &Image) -> Result<(), BoxError> {
    if let Some(name) = name_in_image(request, (!user.is_empty()).then_some(user), image) {
        image.resolve_user(name)?;
    }
    image.resolve_groups(&request.overrides.groups)?;
    Ok(())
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
    let allowed = config.allowed_host_paths.to_proto();
    for volume in &request.volumes {
        if let VolumeSource::HostPath(path) = &volume.source
            && !allows_host_path(&allowed, path, volume.read_only)
        {
            return Err(HostPathError::NotAllowed(path.into()).into());
        }
    }
    Ok(())
}
