//! The keys of the replicated records. They are on disk, so they must never change.
//!
//! | key | value |
//! |---|---|
//! | `entry/PRINCIPAL/NAMESPACE/KEY` | `EntryRecord` |
//! | `lease/PRINCIPAL/NAMESPACE` | `LeaseRecord` |
//! | `name/FRAMEWORK_ID/LABEL` | `NameRecord` |
//! | `zone/LABEL` | `ZoneRecord` |
//! | `revision` | the highest version or epoch so far |

use mezzo_types::FrameworkId;

use crate::error::{StateError, at_most, require};

pub(crate) const NAMES: &str = "name/";
pub(crate) const ZONES: &str = "zone/";
pub(crate) const REVISION: &str = "revision";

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

pub(crate) fn name(framework: &FrameworkId, label: &str) -> String {
    format!("{NAMES}{}/{label}", escape(framework.as_str()))
}

pub(crate) fn zone(label: &str) -> String {
    format!("{ZONES}{label}")
}

/// Escapes the separator, so that the principal `a/b` cannot reach the keys of the principal `a`.
fn escape(part: &str) -> String {
    part.replace('%', "%25").replace('/', "%2F")
}
