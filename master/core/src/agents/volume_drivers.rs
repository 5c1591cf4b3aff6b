//! The drivers of external volumes that an agent reports at its registration.

use std::collections::BTreeSet;

use mezzo_proto::internal::v1::VolumeDriver;
use mezzo_proto::v1::VolumeDriverGrant;
use mezzo_types::{VOLUME_DRIVERS_MAX, validate_role, validate_volume_name};

/// Maximum number of roles that the master keeps for a driver. A driver with more roles is offered
/// to all roles, which is safe, because the agent checks each launch.
const ROLES_MAX: usize = 256;

/// Each driver with the roles that may use it, or with `None` for all roles.
#[derive(Clone, Debug, Default)]
pub(crate) struct VolumeDrivers(Vec<(String, Option<BTreeSet<String>>)>);

impl VolumeDrivers {
    /// Reads an agent's report, and skips the entries that a correct agent would not send.
    pub(crate) fn new(reported: &[VolumeDriver]) -> Self {
        let mut drivers = Vec::new();
        for VolumeDriver { name, roles, all_roles } in reported.iter().take(VOLUME_DRIVERS_MAX) {
            if validate_volume_name("the driver", name).is_ok() {
                let is_restricted = !all_roles && roles.len() <= ROLES_MAX;
                let valid = roles.iter().filter(|role| validate_role(role).is_ok());
                drivers.push((name.clone(), is_restricted.then(|| valid.cloned().collect())));
            }
        }
        VolumeDrivers(drivers)
    }

    pub(crate) fn of_role(&self, role: &str) -> Vec<String> {
        let granted = self
            .0
            .iter()
            .filter(|(_, roles)| roles.as_ref().is_none_or(|roles| roles.contains(role)));
        granted.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn to_proto(&self) -> Vec<VolumeDriverGrant> {
        let grants = self.0.iter().map(|(name, roles)| VolumeDriverGrant {
            name: name.clone(),
            roles: roles.iter().flatten().cloned().collect(),
            all_roles: Some(roles.is_none()),
        });
        grants.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_is_offered_only_its_valid_drivers() {
        let driver = |name: &str, all_roles| VolumeDriver {
            name: name.to_owned(),
            roles: vec!["shop".to_owned()],
            all_roles,
        };
        let drivers = VolumeDrivers::new(&[
            driver("ebs", false),
            driver("nfs", true),
            driver(&"x".repeat(999), true),
        ]);

        assert_eq!(drivers.of_role("shop"), ["ebs", "nfs"]);
        assert_eq!(drivers.of_role("blog"), ["nfs"]);
    }
}
