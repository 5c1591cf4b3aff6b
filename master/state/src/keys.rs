//! The keys of the replicated records. They are on disk, so they must never change.
//!
//! | key | value |
//! |---|---|
//! | `entry/PRINCIPAL/NAMESPACE/KEY` | `EntryRecord` |
//! | `lease/PRINCIPAL/NAMESPACE` | `LeaseRecord` |
//! | `name/FRAMEWORK_ID/LABEL` | `NameRecord` |
//! | `zone/LABEL` | `ZoneRecord` |
//! | `revision` | the highest version or epoch so far |
//! | `network` | `NetworkSettings` |
//! | `subnet/ADDRESS` | `SubnetRecord` |
//! | `stable-address/ADDRESS` | `StableAddressRecord` |
//! | `task-address/FRAMEWORK_ID/TASK_ID` | `TaskAddressRecord` |

use std::net::Ipv4Addr;

use mezzo_types::{FrameworkId, TaskId};

use crate::error::{StateError, at_most, require};

/// Prefix of the keys from [`name`].
pub const NAMES: &str = "name/";
pub(crate) const ZONES: &str = "zone/";
pub(crate) const REVISION: &str = "revision";
/// Key of the cluster network's settings.
pub const NETWORK: &str = "network";
/// Prefix of the keys from [`subnet`].
pub const SUBNETS: &str = "subnet/";
/// Prefix of the keys from [`stable_address`].
pub const STABLE_ADDRESSES: &str = "stable-address/";
/// Prefix of the keys from [`task_address`].
pub const TASK_ADDRESSES: &str = "task-address/";

/// Maximum length of a namespace's name, which is part of each key.
const NAMESPACE_BYTES_MAX: usize = 128;

/// A principal's namespace.
#[derive(Debug)]
pub(crate) struct Namespace<'a> {
    /// Empty for unauthenticated callers.
    pub(crate) principal: &'a str,
    path: String,
}

impl<'a> Namespace<'a> {
    pub(crate) fn new(principal: Option<&'a str>, name: &str) -> Result<Self, StateError> {
        at_most(NAMESPACE_BYTES_MAX, "bytes in the namespace", name.len())?;
        let is_valid =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        require(is_valid, "namespace", "use only letters, digits, '-', '_' and '.'")?;
        let principal = principal.unwrap_or_default();
        Ok(Self { principal, path: format!("{}/{name}", escape(principal)) })
    }

    pub(crate) fn entry(&self, key: &str) -> String {
        format!("entry/{}/{key}", self.path)
    }

    pub(crate) fn lease(&self) -> String {
        format!("lease/{}", self.path)
    }
}

/// Returns the key of a published name. An empty `label` gives the prefix of the framework's names.
pub fn name(framework: &FrameworkId, label: &str) -> String {
    format!("{NAMES}{}/{label}", escape(framework.as_str()))
}

pub(crate) fn zone(label: &str) -> String {
    format!("{ZONES}{label}")
}

/// Returns the key of an agent's subnet.
pub fn subnet(first_address: u32) -> String {
    format!("{SUBNETS}{}", Ipv4Addr::from_bits(first_address))
}

/// Returns the key of a stable address.
pub fn stable_address(address: u32) -> String {
    format!("{STABLE_ADDRESSES}{}", Ipv4Addr::from_bits(address))
}

/// Returns the key of a task's address on the cluster network.
pub fn task_address(framework: &FrameworkId, task: &TaskId) -> String {
    format!("{TASK_ADDRESSES}{}/{task}", escape(framework.as_str()))
}

/// Escapes the separator, so that the principal `a/b` cannot reach the keys of the principal `a`.
fn escape(part: &str) -> String {
    part.replace('%', "%25").replace('/', "%2F")
}
