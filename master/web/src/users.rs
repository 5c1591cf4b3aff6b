//! The users and logins that the page shows. They contain no keys or tokens.

use mezzo_authorization::Grant;
use serde::Serialize;

/// The answers of `mezzo whoami`, `mezzo users ls` and `mezzo logins ls` for one caller.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Users {
    /// The caller's rights; `None` if only rules of the ACLs apply to the caller.
    pub own: Option<Rights>,
    /// `None` unless the caller is an administrator.
    pub users: Option<Vec<UserRow>>,
    /// The caller's logins, or all logins for an administrator.
    pub logins: Vec<LoginRow>,
}

/// A [`Grant`].
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Rights {
    permissions: &'static str,
    /// Empty for all roles.
    roles: Vec<String>,
    /// Applies only to a developer.
    unix_users: Vec<String>,
}

impl From<Grant> for Rights {
    fn from(grant: Grant) -> Self {
        Self {
            permissions: grant.permissions().name(),
            roles: grant.roles().to_vec(),
            unix_users: grant.users().to_vec(),
        }
    }
}

/// A user of a joined cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct UserRow {
    /// The user's principal.
    pub name: String,
    /// The user's current rights.
    pub rights: Rights,
    /// Unix time in seconds.
    pub added_at: u64,
}

/// A CI login, or the login of a user's computer.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct LoginRow {
    /// The id that `mezzo logins revoke` accepts.
    pub id: String,
    /// The owner's principal.
    pub user: String,
    /// Only for a CI login.
    pub name: Option<String>,
    /// `None` while the owner lacks all rights of a CI login.
    pub rights: Option<Rights>,
    /// Unix time in seconds; `None` if the login's origin is not stored.
    pub created_at: Option<u64>,
    /// The address from which the login was created.
    pub created_from: Option<String>,
    /// Unix time in seconds; only for a CI login.
    pub expires_at: Option<u64>,
}
