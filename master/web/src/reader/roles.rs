//! The table of roles, and the shares that follow from their weights.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use mezzo_authorization::Action;
use mezzo_proto::v1;
use mezzo_types::role_and_ancestors;
use serde::Serialize;

use super::Reader;
use super::selection::{Selection, SortKey};
use crate::cluster::Role;
use crate::content::Amounts;
use crate::query::{Column, Window};

type Roles = BTreeMap<String, Role>;

/// A role. Its amounts include the subroles.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct RoleRow {
    pub(super) key: String,
    pub(super) name: String,
    weight: f64,
    guarantees: BTreeMap<String, f64>,
    limits: BTreeMap<String, f64>,
    preemptible: bool,
    allocated: Amounts,
    offered: Amounts,
    reserved: Amounts,
    /// The amounts that count against the quota.
    consumed: Amounts,
    share: f64,
    frameworks: usize,
    /// True for the result of [`next_role`].
    next: bool,
}

/// Returns the visible roles, without hidden frameworks and quotas.
pub(super) fn visible(reader: &Reader<'_>) -> Roles {
    let frameworks: HashSet<&str> = reader.frameworks().map(|framework| framework.id()).collect();
    let mut roles = reader.cluster.roles();
    roles.retain(|role| reader.viewer.may(Action::ViewRoles, &role.name));
    for role in &mut roles {
        role.frameworks.retain(|id| frameworks.contains(id.as_str()));
        if !reader.viewer.may(Action::GetQuotas, &role.name) {
            role.quota = v1::quota::QuotaConfig::default();
        }
    }
    roles.into_iter().map(|role| (role.name.clone(), role)).collect()
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<RoleRow> {
    let roles = visible(reader);
    let next = next_role(reader, &roles);
    Selection::new(
        window,
        roles.values().filter(|role| window.filter.text.is_in(&[&role.name])),
        |role, column| match column {
            Column::Name => (SortKey::Path(&role.name), &role.name),
            _ => (SortKey::amount(column, &role.allocated), &role.name),
        },
        |role| row(reader, role, next == Some(&role.name)),
    )
}

fn row(reader: &Reader<'_>, role: &Role, is_next: bool) -> RoleRow {
    let [guarantees, limits] = [&role.quota.guarantees, &role.quota.limits]
        .map(|quota| quota.iter().map(|(name, amount)| (name.clone(), amount.value)).collect());
    RoleRow {
        key: role.name.clone(),
        name: role.name.clone(),
        weight: role.weight,
        guarantees,
        limits,
        preemptible: role.quota.preemptible(),
        allocated: Amounts(role.allocated.clone()),
        offered: Amounts(role.offered.clone()),
        reserved: Amounts(role.reserved.clone()),
        consumed: Amounts(role.consumed.clone()),
        share: reader.dominant_share(&role.allocated),
        frameworks: role.frameworks.len(),
        next: is_next,
    }
}

fn subscribed(roles: &Roles) -> impl Iterator<Item = &Role> {
    roles.values().filter(|role| !role.frameworks.is_empty())
}

/// Returns the role with frameworks that has the lowest weighted share, compared from the top level
/// down.
fn next_role<'a>(reader: &Reader<'_>, roles: &'a Roles) -> Option<&'a str> {
    let shares = |role: &Role| {
        let mut path =
            Vec::from_iter(role_and_ancestors(&role.name).filter_map(|name| roles.get(name)));
        path.sort_by_key(|level| level.name.len());
        Vec::from_iter(
            path.iter().map(|level| reader.dominant_share(&level.allocated) / level.weight),
        )
    };

    let ranked = subscribed(roles).map(|role| (shares(role), role.name.as_str()));
    ranked
        .min_by(|left, right| left.partial_cmp(right).unwrap_or(Ordering::Equal))
        .map(|(_, name)| name)
}

/// Returns the fraction of the cluster that a framework gets if all frameworks want more, ignoring
/// quotas. Sibling roles divide their parent's share by weight. The parent's own frameworks count
/// as one more sibling.
pub(super) fn fair_share(roles: &Roles, framework: &str) -> f64 {
    let weight = |name: &str| roles.get(name).map_or(1.0, |role| role.weight);
    let mut divisors: HashMap<&str, f64> =
        subscribed(roles).map(|role| (role.name.as_str(), role.weight)).collect();
    for name in
        BTreeSet::from_iter(subscribed(roles).flat_map(|role| role_and_ancestors(&role.name)))
    {
        *divisors.entry(parent(name)).or_default() += weight(name);
    }

    let share = |role: &Role| {
        let levels =
            role_and_ancestors(&role.name).map(|name| weight(name) / divisors[parent(name)]);
        levels.product::<f64>() * role.weight
            / divisors[role.name.as_str()]
            / role.frameworks.len() as f64
    };
    let own =
        roles.values().filter(|role| role.frameworks.iter().any(|id| id.as_str() == framework));
    own.fold(0.0, |sum, role| sum + share(role))
}

/// Returns the parent of a role, or "" for a top-level role.
fn parent(role: &str) -> &str {
    role.rsplit_once('/').map_or("", |(parent, _)| parent)
}
