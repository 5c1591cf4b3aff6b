//! The names of the restic repositories in a storage.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::printable;
use crate::storage::is_name;

/// The repository of the root group, whose id would give an empty name.
const ROOT: &str = "_root";

/// The directory of a repository, directly below the prefix of its storage.
///
/// Ids contain no underscores. An underscore therefore stands for a slash, so that no repository
/// lies within another, and it begins the names that belong to no id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Repository(String);

/// The reason why a text is not the name of a [`Repository`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid repository '{0}': use letters, digits, dots, hyphens and underscores")]
pub struct RepositoryError(String);

impl Repository {
    /// Returns the repository of a project, or of an app with Marathon's volumes. `id` is a valid
    /// absolute id, such as `/shop`.
    pub fn of(id: &str) -> Repository {
        match id.trim_start_matches('/') {
            "" => Repository(ROOT.to_owned()),
            path => Repository(path.replace('/', "_")),
        }
    }

    /// Returns the repository that proves a storage's password, and names its other repositories.
    pub fn catalog() -> Repository {
        Repository("_catalog".to_owned())
    }

    /// Returns the repository for the state of the masters.
    pub fn masters() -> Repository {
        Repository("_masters".to_owned())
    }

    /// Returns the id of the project or app whose snapshots the repository holds.
    pub fn owner(&self) -> Option<String> {
        match self.0.as_str() {
            ROOT => Some("/".to_owned()),
            name if name.starts_with('_') => None,
            name => Some(format!("/{}", name.replace('_', "/"))),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Repository {
    type Error = RepositoryError;

    fn try_from(name: String) -> Result<Repository, RepositoryError> {
        if is_name(&name) { Ok(Repository(name)) } else { Err(RepositoryError(printable(&name))) }
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_flat_and_leads_back_to_its_owner() {
        for id in ["/", "/root", "/shop", "/shop/data", "/shop.data"] {
            let repository = Repository::of(id);

            assert!(is_name(repository.as_str()), "{repository}");
            assert_eq!(repository.owner().as_deref(), Some(id));
        }
        assert_eq!(Repository::catalog().owner(), None);
    }
}
