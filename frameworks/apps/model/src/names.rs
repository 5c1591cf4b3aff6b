//! The DNS names of an app on the cluster network.
//!
//! Each segment of an id becomes one label, so different ids have different names. The names of
//! instances lie below the app's name, where no other app can be: an id is never both an app and a
//! group.
//!
//! A dot in an id becomes `_`. The names of a scheduler with another name than `marathon` end in
//! `NAME._frameworks.mezzo.internal`. Other tasks cannot resolve an instance's host name. While an
//! instance and its replacement both run, the name of their index leads to the old instance, until
//! that stops, fails its check or falls silent.

use mezzo_types::{
    all_instances_name, cluster_domain, cluster_name_zone, instance_host_name, instance_name,
};

use crate::PathId;

/// The label that stands for the root group in its search domain. Ids cannot begin with `_`.
const ROOT_LABEL: &str = "_root";

/// The names of one app. The examples are for `/shop/db`.
#[derive(Clone, Debug)]
pub struct AppNames {
    /// The name of the stable address: `db.shop.mezzo.internal`.
    pub stable: String,
    /// The domain in which the app's tasks look up short names: `shop.mezzo.internal`.
    pub search_domain: String,
    /// The name of the stable address in the search domain, if that differs from `stable`.
    pub alias: Option<String>,
}

impl AppNames {
    /// Returns the names of an app of the scheduler `framework`, or `None` if they would be too
    /// long for DNS.
    pub fn new(id: &PathId, framework: &str) -> Option<AppNames> {
        let domain = cluster_domain(framework);
        let labels = Vec::from_iter(id.segments().rev().map(|segment| segment.replace('.', "_")));
        let (own, groups) = labels.split_first()?;

        // If top-level apps searched the whole domain, a tenant with the group `/com` could answer
        // for `example.com`.
        let group = if groups.is_empty() { ROOT_LABEL.to_owned() } else { groups.join(".") };
        let names = AppNames {
            stable: format!("{}.{domain}", labels.join(".")),
            search_domain: format!("{group}.{domain}"),
            alias: groups.is_empty().then(|| format!("{own}.{group}.{domain}")),
        };

        let is_valid = cluster_name_zone(&names.instance(u32::MAX)).is_some();
        is_valid.then_some(names)
    }

    /// Returns the name of the instance with an index: `db-0.db.shop.mezzo.internal`.
    pub fn instance(&self, index: u32) -> String {
        instance_name(&self.stable, index)
    }

    /// Returns the full name of an entry of `mezzo.aliases`, unless the entry is not a valid label.
    pub fn of_alias(&self, label: &str) -> Option<String> {
        let name = format!("{label}.{}", self.search_domain);
        (!label.contains('.') && cluster_name_zone(&name).is_some()).then_some(name)
    }

    /// Returns the name that lists the running instances, ready or not:
    /// `instances.db.shop.mezzo.internal`.
    pub fn all_instances(&self) -> String {
        all_instances_name(&self.stable)
    }
}

/// Returns the host name of an instance that has its own network, such as `db-0`.
pub(crate) fn host_name(id: &PathId, index: u32) -> String {
    instance_host_name(id.segments().next_back().unwrap_or_default(), index)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names(id: &str) -> Option<AppNames> {
        AppNames::new(&id.parse().unwrap(), "marathon")
    }

    #[test]
    fn similar_ids_share_no_name() {
        let mut seen = BTreeSet::new();
        for id in ["/shop/db", "/db.shop", "/db-shop", "/shop/db-0.db", "/db", "/root/db"] {
            let names = names(id).unwrap();
            let own = [names.instance(0), names.all_instances(), names.stable];
            for name in own.into_iter().chain(names.alias) {
                assert!(seen.insert(name), "{id}");
            }
        }
    }

    #[test]
    fn search_domain_of_top_level_apps_contains_no_group() {
        let domain = names("/web").unwrap().search_domain;
        assert_eq!(names("/db").unwrap().alias, Some(format!("db.{domain}")));
        assert!(!names("/com/example").unwrap().stable.ends_with(&domain));
    }

    #[test]
    fn segment_must_fit_into_a_label() {
        assert!(names(&"a".repeat(63)).is_some());
        assert!(names(&"a".repeat(64)).is_none());
    }
}
