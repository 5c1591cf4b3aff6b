//! The settings of containers that the agent announces as allowed.

use mezzo_agent_container::MAPPED_IDS;
use mezzo_agent_containerizer::hard_limits;
use mezzo_agent_containerizer::isolators::{AllowedDevicesError, Isolators, allowed_device_paths};
use mezzo_proto::v1::ContainerPolicy;

use crate::flags::Flags;

/// Maximum number of announced devices, because each offer names them. With more paths in
/// `--allowed-devices`, schedulers assume that the agent allows every device.
const ANNOUNCED_DEVICES_MAX: usize = 64;

pub(super) fn of(flags: &Flags) -> Result<ContainerPolicy, AllowedDevicesError> {
    let isolation = &flags.isolation;
    let allows_privileged = flags.images.allow_privileged;
    let is_confined = Isolators::includes_confinement(&isolation.isolators);

    // A plugin may grant any device.
    let paths = allowed_device_paths(isolation.allowed_devices.as_deref().unwrap_or_default())?;
    let lists_all_devices = Isolators::includes_devices(&isolation.isolators)
        && flags.plugins.is_empty()
        && paths.len() <= ANNOUNCED_DEVICES_MAX;
    let devices = paths.iter().take(ANNOUNCED_DEVICES_MAX).map(|path| path.display().to_string());

    Ok(ContainerPolicy {
        allows_privileged: Some(allows_privileged),
        allows_host_namespaces: Some(allows_privileged || !is_confined),
        hard_limits: hard_limits(),
        devices: devices.collect(),
        may_allow_other_devices: Some(!lists_all_devices),
        has_seccomp_profiles: Some(isolation.seccomp_config_dir.is_some()),
        max_id: Some(MAPPED_IDS - 1),
    })
}
