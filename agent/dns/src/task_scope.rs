//! The names that depend on the asking task: its links, and the names in its segments and group.
//!
//! A [`TaskScope`] only turns such a name into cluster names. The cache therefore never has an
//! answer that is meant for some tasks only.

use std::collections::BTreeMap;

use mezzo_types::{
    INSTANCE_INDEX, INSTANCE_NUMBER, LINK_TO_SELF, all_instances_name, cluster_name_zone,
    instance_name, is_dns_name, segment_name_key,
};
use serde::{Deserialize, Serialize};

use crate::stable_names::StableNames;

/// Maximum number of apps behind one name. Each app can cost a lookup at the master.
const APPS_MAX: usize = 16;
/// Swarm's prefix for the name that lists the instances of a service.
const TASKS_PREFIX: &str = "tasks.";

/// The facts about a task on the cluster network that affect its answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskScope {
    pub role: String,
    /// The task's first search domain, such as `shop.mezzo.internal`; empty if it has none.
    pub domain: String,
    pub segments: Vec<String>,
    /// The names that only this task resolves, with their targets.
    pub links: BTreeMap<String, String>,
    /// True if the task gets no answers from outside resolvers.
    pub is_internal: bool,
}

/// The meaning of a name for one task.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The task's own address.
    Task,
    /// The addresses of these cluster names together.
    ClusterNames(Vec<String>),
}

impl TaskScope {
    /// Returns `None` if `name` means the same as for every other task.
    pub(crate) fn meaning_of(&self, name: &str, table: &StableNames) -> Option<Meaning> {
        if !is_dns_name(name) {
            return None;
        }

        // Resolvers try a short name in the search domain first.
        let short_name = strip_domain(name, &self.domain).unwrap_or(name);
        let names = match self.link(short_name) {
            Some(LINK_TO_SELF) => return Some(Meaning::Task),
            Some(target) => {
                self.in_own_group(target, table).or_else(|| self.in_zone(target, table))
            }
            // No other group may take over a name below an app.
            None if table.covers(name) => self.in_own_group(short_name, table),
            None => {
                self.in_own_group(short_name, table).or_else(|| self.in_zone(short_name, table))
            }
        };
        names.map(Meaning::ClusterNames)
    }

    fn link(&self, name: &str) -> Option<&str> {
        let short_names = self.segments.iter().filter_map(|segment| strip_domain(name, segment));
        let target = [name].into_iter().chain(short_names).find_map(|name| self.links.get(name));
        target.map(String::as_str)
    }

    /// Finds the apps of the task's group. They hide all other apps, because the projects on a
    /// shared network often have the same names, such as `db`.
    fn in_own_group(&self, name: &str, table: &StableNames) -> Option<Vec<String>> {
        let is_own =
            |app: &str| strip_domain(app, &self.domain).is_some_and(|it| !it.contains('.'));
        if let Some(names) = self.in_segments(name, table, &is_own) {
            return Some(names);
        }

        // Some programs append no search domain.
        let full_name = format!("{name}.{}", self.domain);
        (!name.contains('.') && table.contains(&full_name)).then(|| vec![full_name])
    }

    /// Finds only the apps of the task's framework, because any framework can name any role.
    fn in_zone(&self, name: &str, table: &StableNames) -> Option<Vec<String>> {
        let zone = cluster_name_zone(&self.domain)?;
        self.in_segments(name, table, &|app| cluster_name_zone(app) == Some(zone))
    }

    /// Returns the cluster names from the first segment in which a selected app has the name, as
    /// Docker answers from one network.
    fn in_segments(
        &self,
        name: &str,
        table: &StableNames,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Option<Vec<String>> {
        self.segments.iter().find_map(|segment| {
            let apps = |name: &str| {
                let mut apps =
                    table.holders(&segment_name_key(name, segment, &self.role), is_selected);
                apps.truncate(APPS_MAX);
                (!apps.is_empty()).then_some(apps)
            };
            expand(name, apps).or_else(|| expand(strip_domain(name, segment)?, apps))
        })
    }
}

/// Returns the cluster names for a name of apps or of their instances. `apps` returns the cluster
/// names of the apps that have published exactly its argument.
fn expand(name: &str, apps: impl Fn(&str) -> Option<Vec<String>>) -> Option<Vec<String>> {
    if let Some(apps) = apps(name) {
        return Some(apps);
    }
    if let Some(apps) = name.strip_prefix(TASKS_PREFIX).and_then(&apps) {
        return Some(apps.iter().map(|app| all_instances_name(app)).collect());
    }

    let stem = name.trim_end_matches(|character: char| character.is_ascii_digit());
    let number: u32 = name[stem.len()..].parse().ok()?;
    let instances = |placeholder: &str, index: u32| {
        let apps = apps(&format!("{stem}{placeholder}"))?;
        Some(apps.iter().map(|app| instance_name(app, index)).collect())
    };
    instances(INSTANCE_INDEX, number).or_else(|| instances(INSTANCE_NUMBER, number.checked_sub(1)?))
}

/// Returns the part of `name` before `domain`, which may be in any case.
fn strip_domain<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    let (rest, end) = name.split_at_checked(name.len().checked_sub(domain.len())?)?;
    if end.eq_ignore_ascii_case(domain) { rest.strip_suffix('.') } else { None }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::AddressNames;

    fn table() -> StableNames {
        let apps = [
            "web.shop.mezzo.internal web@Shop_default@a web@proxy@a both@Shop_default@a \
             api.example.com@Shop_default@a web-{index}@Shop_default@a \
             shop-web-{number}@Shop_default@a",
            "db.shop.mezzo.internal db@Shop_default@a both@Shop_default@a",
            "tool.shop.mezzo.internal",
            "web.blog.mezzo.internal web@proxy@a blog_web@proxy@a cache@proxy@a",
            "db.sub.shop.mezzo.internal db@proxy@a sub.cache@proxy@a",
            "cache.shop.mezzo.internal",
            "web.bank.mezzo.internal vault@proxy@b",
            "web.evil._frameworks.mezzo.internal db@Shop_default@a example.org@Shop_default@a",
        ];
        let table = StableNames::default();
        for (address, names) in (1..).zip(apps) {
            let names = names.split_whitespace().map(str::to_owned).collect();
            table.insert(Ipv4Addr::from_bits(address), AddressNames { names, is_translated: true });
        }
        table
    }

    fn meaning(name: &str, table: &StableNames) -> String {
        let links = [("database", "db"), ("tool", "web"), ("me", LINK_TO_SELF)];
        let scope = TaskScope {
            role: "a".to_owned(),
            domain: "shop.mezzo.internal".to_owned(),
            segments: vec!["proxy".to_owned(), "Shop_default".to_owned()],
            links: links.map(|(alias, target)| (alias.to_owned(), target.to_owned())).into(),
            is_internal: false,
        };
        match scope.meaning_of(name, table) {
            Some(Meaning::Task) => "task".to_owned(),
            Some(Meaning::ClusterNames(names)) => names.join(" ").replace(".mezzo.internal", ""),
            None => String::new(),
        }
    }

    #[test]
    fn resolves_the_names_of_docker_and_swarm() {
        let table = table();
        for (name, expected) in [
            ("web", "web.shop"),
            ("web.shop_default", "web.shop"),
            ("web.proxy", "web.shop"),
            ("blog_web", "web.blog"),
            ("api.example.com", "web.shop"),
            ("both", "web.shop db.shop"),
            ("both.shop.mezzo.internal", "web.shop db.shop"),
            ("tasks.web", "instances.web.shop"),
            ("web-1", "web-1.web.shop"),
            ("shop-web-1.shop_default", "web-0.web.shop"),
            ("database", "db.shop"),
            ("tool.shop.mezzo.internal", "web.shop"),
            ("me.shop_default", "task"),
        ] {
            assert_eq!(meaning(name, &table), expected, "{name}");
        }
    }

    #[test]
    fn ignores_the_names_of_other_roles_segments_and_frameworks() {
        let table = table();
        for name in [
            "vault",
            "example.org",
            "blog_web.shop_default",
            "shop-web-0",
            "db-0",
            "db@shop_default",
        ] {
            assert_eq!(meaning(name, &table), "", "{name}");
        }
    }

    #[test]
    fn own_group_hides_other_projects_even_without_backends() {
        let table = table();
        table.set_has_backends(Ipv4Addr::from_bits(1), false);
        for (name, expected) in [
            ("web", "web.shop"),
            ("db", "db.shop"),
            ("db.proxy", "db.sub.shop"),
            ("cache", "cache.shop"),
            ("cache.shop.mezzo.internal", "cache.shop"),
            ("sub.cache.shop.mezzo.internal", ""),
        ] {
            assert_eq!(meaning(name, &table), expected, "{name}");
        }
    }

    #[test]
    fn task_without_segments_resolves_only_the_names_of_its_group() {
        let table = table();
        let scope = TaskScope { domain: "shop.mezzo.internal".to_owned(), ..TaskScope::default() };
        let tool = Meaning::ClusterNames(vec!["tool.shop.mezzo.internal".to_owned()]);
        assert_eq!(scope.meaning_of("tool", &table), Some(tool));
        assert_eq!(scope.meaning_of("api.example.com", &table), None);
    }

    #[test]
    fn shared_name_omits_apps_without_backends_unless_all_lack_them() {
        let table = table();
        table.set_has_backends(Ipv4Addr::from_bits(1), false);
        assert_eq!(meaning("both", &table), "db.shop");
        table.set_has_backends(Ipv4Addr::from_bits(2), false);
        assert_eq!(meaning("both", &table), "web.shop db.shop");
    }
}
