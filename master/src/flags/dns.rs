//! The flag that binds DNS zones to principals.

use std::collections::BTreeMap;

use mezzo_access::SchedulerKind;
use mezzo_types::{Principal, dns_label};

/// A value of `--dns-owners`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneOwner {
    zone: String,
    principal: Principal,
}

/// An invalid value of `--dns-owners`.
#[derive(Debug, thiserror::Error)]
#[error(
    "must be NAME=PRINCIPAL, such as marathon=apps, where NAME is the lower-case label before .mesos"
)]
pub struct InvalidZoneOwner;

impl std::str::FromStr for ZoneOwner {
    type Err = InvalidZoneOwner;

    fn from_str(text: &str) -> Result<ZoneOwner, InvalidZoneOwner> {
        let (zone, principal) = text.split_once('=').ok_or(InvalidZoneOwner)?;
        if zone.is_empty() || dns_label(zone) != zone {
            return Err(InvalidZoneOwner);
        }
        let principal = Principal::non_empty(principal).ok_or(InvalidZoneOwner)?;
        Ok(ZoneOwner { zone: zone.to_owned(), principal })
    }
}

impl super::Flags {
    /// Returns the owner of each bound zone. The built-in schedulers own their zones unless the
    /// flag names other owners.
    pub(crate) fn zone_owners(&self) -> BTreeMap<String, Principal> {
        let mut owners = BTreeMap::new();
        for kind in [SchedulerKind::APPS, SchedulerKind::SERVICES] {
            owners.insert(kind.name.to_owned(), Principal::new(kind.name));
        }
        for ZoneOwner { zone, principal } in &self.dns_owners {
            owners.insert(zone.clone(), principal.clone());
        }
        owners
    }

    /// Returns the owners in the format of the flag.
    pub(super) fn format_zone_owners(&self) -> String {
        let owners = self.zone_owners();
        Vec::from_iter(owners.iter().map(|(zone, principal)| format!("{zone}={principal}")))
            .join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Flags;

    #[test]
    fn flag_adds_to_the_zones_of_the_schedulers() {
        let owners = |arguments: &[&str]| Flags::from_args(arguments).format_zone_owners();
        assert_eq!(owners(&[]), "marathon=marathon,services=services");
        assert_eq!(
            owners(&["--dns-owners=marathon=apps,spark=data"]),
            "marathon=apps,services=services,spark=data"
        );
        for invalid in ["spark", "spark=", "=data", "spark.mesos=data"] {
            assert!(invalid.parse::<ZoneOwner>().is_err(), "{invalid}");
        }
    }
}
