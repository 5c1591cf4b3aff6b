//! Tells beforehand whether a launch would be refused, so that a scheduler stops no task in vain.

use std::time::Instant;

use mezzo_proto::v1::master::LaunchCheck;
use mezzo_types::{ContainerRequest, VolumeSource, allows_host_path};

use super::settings;
use crate::isolators::BoxError;
use crate::shared::Shared;
use crate::volumes::HostPathError;

/// Runs those checks of a launch that need neither an image nor a sandbox. Blocks.
pub(crate) fn check(shared: &Shared, role: &str, launch: &LaunchCheck) -> Result<(), BoxError> {
    let config = &shared.config;
    if let Some((_, message)) = shared.problems.current().refusal(launch.has_volumes) {
        return Err(message.into());
    }
    config.plugins.check_connected()?;

    if !launch.user.is_empty() {
        shared.users.find(&launch.user, Instant::now())?.for_task(config.master_user)?;
    }

    let request = ContainerRequest::parse(launch.container.as_deref())?;
    settings::check_privileged(&request, config.allow_privileged)?;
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
