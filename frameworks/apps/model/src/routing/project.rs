//! The routes that a project can get.

use std::collections::BTreeSet;

use mezzo_types::top_level_role;
use serde::{Deserialize, Serialize};

use crate::PathId;
use crate::path_id::is_label;

/// The scheduler's answer to a client that translates a project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectRouting {
    /// The requested ports for which the project can get no new TCP route.
    pub closed_ports: BTreeSet<u16>,
    /// `None` if each route needs a URL.
    pub domain: Option<ProjectDomain>,
}

/// The domain in which each app of a project has a host, such as `web.NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProjectDomain {
    pub name: String,
    /// True if ACME issues certificates for these hosts.
    pub has_certificates: bool,
}

impl ProjectDomain {
    /// Returns the name of a group's domain below the wildcard domain. Its last label is the role,
    /// which owns all such names. Returns `None` if the role is no valid label.
    pub fn name_below(wildcard: &str, group: &PathId, role: &str) -> Option<String> {
        let role = top_level_role(role);
        if !is_label(role) {
            return None;
        }

        let mut labels = Vec::from_iter(group.segments().rev());
        if labels.last() != Some(&role) {
            labels.push(role);
        }
        labels.push(wildcard);
        Some(labels.join("."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_ends_with_the_role() {
        for (group, role, expected) in [
            ("/shop", "shop", Some("shop.test")),
            ("/shop/staging", "shop", Some("staging.shop.test")),
            ("/shop", "apps/eu", Some("shop.apps.test")),
            ("/eu.shop", "eu.shop", None),
            ("/shop", "*", None),
        ] {
            let name = ProjectDomain::name_below("test", &group.parse().unwrap(), role);
            assert_eq!(name.as_deref(), expected);
        }
    }
}
