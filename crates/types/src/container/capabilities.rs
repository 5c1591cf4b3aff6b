//! Linux capabilities of a container. A capability set is a `u64` in which bit N stands for
//! capability number N.

use mezzo_proto::v1;
use mezzo_proto::v1::capability_info::Capability;

use super::ContainerError;

/// Offset between the kernel's capability numbers and the values in Mesos' API.
const API_OFFSET: i32 = 1000;

/// Changes to the agent's default capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CapabilityRequest {
    /// Replaces the default bounding set.
    pub bounding: Option<u64>,
    /// Capabilities that the command starts with, even if it does not run as root.
    pub effective: Option<u64>,
    /// Docker's `cap-add`.
    pub added: u64,
    /// Docker's `cap-drop`.
    pub dropped: u64,
}

impl CapabilityRequest {
    /// Returns the bounding set of the container, given the agent's `default` set.
    ///
    /// As in Mesos, a request without a bounding set uses its effective set as the bounding set. As
    /// in Docker, `cap-add` wins if a capability is also in `cap-drop`, except that `cap-drop` wins
    /// over `cap-add=ALL`.
    pub fn bounding_set(&self, default: u64) -> u64 {
        let base = self.bounding.or(self.effective).unwrap_or(default);
        match self.added {
            u64::MAX => !self.dropped,
            added => base & !self.dropped | added,
        }
    }

    pub(super) fn parse(linux: &v1::LinuxInfo) -> Result<Self, ContainerError> {
        #[expect(deprecated, reason = "old frameworks use the old name of the field")]
        let effective = linux.effective_capabilities.as_ref().or(linux.capability_info.as_ref());
        let effective = effective.map(parse_capability_set).transpose()?;
        let bounding =
            linux.bounding_capabilities.as_ref().map(parse_capability_set).transpose()?;
        if effective.zip(bounding).is_some_and(|(effective, bounding)| effective & !bounding != 0) {
            let rule = "every effective capability must also be in bounding_capabilities";
            return Err(ContainerError::new("container.linux_info.effective_capabilities", rule));
        }
        Ok(CapabilityRequest { bounding, effective, added: 0, dropped: 0 })
    }
}

/// Returns the set that contains only the named capability, such as `NET_ADMIN` or `CAP_NET_ADMIN`.
pub fn capability_bit(name: &str) -> Option<u64> {
    bit(Capability::from_str_name(name.strip_prefix("CAP_").unwrap_or(name))? as i32)
}

fn bit(api_value: i32) -> Option<u64> {
    1_u64.checked_shl(u32::try_from(api_value.checked_sub(API_OFFSET)?).ok()?)
}

fn parse_capability_set(info: &v1::CapabilityInfo) -> Result<u64, ContainerError> {
    info.capabilities.iter().try_fold(0, |set, &value| {
        let known_bit = Capability::try_from(value).ok().and_then(|_| bit(value));
        known_bit.map(|bit| set | bit).ok_or_else(|| {
            let setting = format!("capability {value} in container.linux_info");
            ContainerError::new(
                setting,
                "this capability is unknown; use a value such as NET_ADMIN",
            )
        })
    })
}
