//! Permissions by role.
//!
//! A developer may be any user inside an image, but cannot start or enter a task with more
//! privileges, even in the developer's own role. Once an agent has forgotten an ended task, its
//! role and its user are unknown. Its sandbox is then open only to callers that may access all
//! sandboxes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::permission_set::Scope;
use crate::{Action, Object, PermissionSet};

/// The Unix user of a grant that names no user. It exists on every machine, and owns no files.
const DEFAULT_USER: &str = "nobody";
/// Endpoints whose responses omit the tasks that the caller may not view.
const FILTERED_ENDPOINTS: [&str; 2] = ["/containers", "/monitor/statistics"];
/// Endpoints that describe all roles.
const METRICS_ENDPOINTS: [&str; 2] = ["/metrics", "/metrics/snapshot"];

/// The grants of a cluster's users, by principal.
pub type Users = BTreeMap<String, Grant>;

/// A permission set, limited to some roles and Unix users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Fields")]
pub struct Grant {
    permissions: PermissionSet,
    roles: Vec<String>,
    users: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    permissions: PermissionSet,
    #[serde(default)]
    roles: Vec<String>,
    #[serde(default)]
    users: Vec<String>,
}

/// An invalid [`Grant`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    #[error("unknown permission set '{0}': must be admin, developer or viewer")]
    UnknownSet(String),
    #[error("a developer needs at least one role")]
    NoRole,
    #[error("the permission set {0} cannot be limited to roles; remove the roles")]
    NotByRole(PermissionSet),
    #[error(
        "invalid role '{0}': must be a top-level role that begins with a letter or digit, and has \
         only letters, digits, '-', '_' and '.'"
    )]
    Role(String),
}

impl TryFrom<Fields> for Grant {
    type Error = GrantError;

    fn try_from(fields: Fields) -> Result<Self, GrantError> {
        Grant::new(fields.permissions, fields.roles, fields.users)
    }
}

impl Grant {
    /// Creates a grant. Without `users`, tasks may run as `nobody`.
    ///
    /// # Errors
    /// A role is invalid, or the roles do not fit the set: developers need roles, and viewers may
    /// have roles.
    pub fn new(
        permissions: PermissionSet,
        roles: Vec<String>,
        mut users: Vec<String>,
    ) -> Result<Self, GrantError> {
        if let Some(role) = roles.iter().find(|role| !is_top_level_role(role)) {
            return Err(GrantError::Role(role.clone()));
        }
        if users.is_empty() {
            users.push(DEFAULT_USER.to_owned());
        }

        match (permissions, roles.is_empty()) {
            (PermissionSet::Developer, true) => Err(GrantError::NoRole),
            (PermissionSet::Developer | PermissionSet::Viewer, _) | (_, true) => {
                Ok(Self { permissions, roles, users })
            }
            _ => Err(GrantError::NotByRole(permissions)),
        }
    }

    pub fn permissions(&self) -> PermissionSet {
        self.permissions
    }

    /// Returns the top-level roles that the grant covers with their subroles. An empty list covers
    /// all roles.
    pub fn roles(&self) -> &[String] {
        &self.roles
    }

    /// Returns the users of the agents' machines that a developer's tasks may run as. Never empty.
    pub fn users(&self) -> &[String] {
        &self.users
    }

    /// Returns the part of a developer's or viewer's grant that `limit` also gives. Returns `None`
    /// if nothing is left, or if this grant has another permission set.
    pub fn limited_to(&self, limit: &Grant) -> Option<Grant> {
        use PermissionSet::{Admin, Developer, Viewer};

        let (permissions, users) = match (self.permissions, limit.permissions) {
            (Developer | Viewer, Admin) => return Some(self.clone()),
            (Developer, Developer) => (Developer, intersection(&self.users, &limit.users)?),
            (Developer | Viewer, Developer | Viewer) => (Viewer, self.users.clone()),
            _ => return None,
        };
        let roles = match (self.roles(), limit.roles()) {
            ([], roles) | (roles, []) => roles.to_vec(),
            (own, allowed) => intersection(own, allowed)?,
        };
        Some(Grant { permissions, roles, users })
    }

    /// Returns the grant of an administrator.
    pub fn admin() -> Self {
        let users = vec![DEFAULT_USER.to_owned()];
        Self { permissions: PermissionSet::Admin, roles: Vec::new(), users }
    }

    pub(crate) fn includes(&self, action: Action) -> bool {
        self.permissions.scope(action).is_some()
    }

    /// Returns whether the grant lets its holder, `principal`, perform `action` on `object`.
    pub(crate) fn allows(&self, principal: &str, action: Action, object: Object<'_>) -> bool {
        let Object { name, role, is_unprivileged } = object;
        self.permissions.scope(action).is_some_and(|scope| match scope {
            Scope::All => true,
            Scope::Roles => self.covers(name),
            Scope::InRoles => self.covers(role),
            Scope::Containers => {
                self.covers(role)
                    && (is_unprivileged || self.users.iter().any(|user| name == Some(user)))
            }
            Scope::Apps => self.covers(name.and_then(top_level_group)),
            Scope::Own => name == Some(principal),
            Scope::OwnOrInRoles => name == Some(principal) || self.covers(role),
            Scope::Endpoints => name.is_some_and(|path| {
                FILTERED_ENDPOINTS.contains(&path)
                    || (METRICS_ENDPOINTS.contains(&path) && self.covers(None))
            }),
        })
    }

    /// Only a grant for all roles covers an unknown role.
    fn covers(&self, role: Option<&str>) -> bool {
        let top_level = role.and_then(|role| role.split('/').next());
        self.roles.is_empty() || self.roles.iter().any(|own| top_level == Some(own))
    }
}

/// Returns `None` instead of an empty list, which would mean all roles or the default user.
fn intersection(names: &[String], allowed: &[String]) -> Option<Vec<String>> {
    let common = Vec::from_iter(names.iter().filter(|name| allowed.contains(name)).cloned());
    (!common.is_empty()).then_some(common)
}

fn is_top_level_role(role: &str) -> bool {
    role.starts_with(char::is_alphanumeric)
        && role.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter))
}

/// Returns `shop` for the app `/shop/web` and the group `/shop/`, but not for the app `/shop`.
pub(crate) fn top_level_group(id: &str) -> Option<&str> {
    Some(id.strip_prefix('/')?.split_once('/')?.0)
}

#[cfg(test)]
mod tests;
