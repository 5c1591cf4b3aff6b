//! The name and the owner of a target.

use std::fmt;

use mezzo_journal::{Subject, SubjectKind};
use mezzo_types::{top_level_role, validate_role};

use crate::TargetError;

/// Maximum length of a name, as for a DNS label.
const NAME_BYTES_MAX: usize = 63;

/// Identifies a target. Each role has its own names, and so has the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetId {
    role: Option<String>,
    name: String,
}

impl TargetId {
    /// Names a target of a top-level role, or of the cluster if `role` is `None`.
    ///
    /// # Errors
    /// The name or the role is invalid.
    pub fn new(role: Option<&str>, name: &str) -> Result<Self, TargetError> {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(TargetError::Name { max: NAME_BYTES_MAX });
        }
        if role.is_some_and(|role| validate_role(role).is_err() || top_level_role(role) != role) {
            return Err(TargetError::Role);
        }
        Ok(Self { role: role.map(str::to_owned), name: name.to_owned() })
    }

    pub fn role(&self) -> Option<&str> {
        self.role.as_deref()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether a subject of the target's role is a service, or lies in the role's group.
    pub(crate) fn owns(&self, subject: &Subject) -> bool {
        self.role().is_none_or(|role| {
            subject.kind == SubjectKind::Service || subject.name.split('/').nth(1) == Some(role)
        })
    }

    /// Returns `ROLE/NAME`, or `NAME` for a target of the cluster.
    pub(crate) fn path(&self) -> String {
        self.role().map_or_else(|| self.name.clone(), |role| format!("{role}/{}", self.name))
    }

    pub(crate) fn from_path(path: &str) -> Option<Self> {
        match path.split_once('/') {
            Some((role, name)) => Self::new(Some(role), name).ok(),
            None => Self::new(None, path).ok(),
        }
    }
}

impl fmt::Display for TargetId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.role {
            Some(role) => write!(formatter, "the target '{}' of the role {role}", self.name),
            None => write!(formatter, "the target '{}' of the cluster", self.name),
        }
    }
}
