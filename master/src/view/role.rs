//! Resource quantities per role, updated with every change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::{FrameworkId, Quantities, Resources, Scalar, Value, role_and_ancestors};

use super::totals::Sums;
use mezzo_legacy_json::roles_of;

/// Resources of one role, excluding its subroles.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RoleUse {
    pub(super) allocated: Quantities,
    /// The revocable part of `allocated`.
    pub(super) borrowed: Quantities,
    pub(super) offered: Quantities,
    /// Reservations on registered agents.
    pub(super) reserved: Quantities,
    /// The part of `reserved` that is allocated.
    pub(super) reserved_allocated: Quantities,
    /// Number of tasks that hold resources.
    pub(super) tasks: usize,
    /// Frameworks subscribed to the role.
    pub(super) frameworks: BTreeSet<FrameworkId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Add,
    Subtract,
}

/// Values for the metrics of a role, including its subroles.
#[derive(Debug, Clone)]
pub(crate) struct RoleFigures {
    pub(crate) name: String,
    /// Resources of tasks, executors and offers.
    pub(crate) held: Quantities,
    /// Resources that count against the quota.
    pub(crate) consumed: Quantities,
    pub(crate) quota: Option<QuotaConfig>,
}

/// All roles that have resources or frameworks. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Roles {
    by_name: BTreeMap<Arc<str>, Arc<RoleUse>>,
    /// Totals over all roles.
    pub(super) sums: Sums,
}

impl Roles {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns the total length of the names of all roles and their ancestors. An ancestor counts
    /// once for each role below it.
    pub(super) fn name_bytes(&self) -> usize {
        self.by_name.keys().flat_map(|role| role_and_ancestors(role)).map(str::len).sum()
    }

    fn change(&mut self, role: &str, change: impl FnOnce(&mut RoleUse)) {
        if !self.by_name.contains_key(role) {
            self.by_name.insert(role.into(), Arc::default());
        }
        let Some(usage) = self.by_name.get_mut(role) else { return };
        change(Arc::make_mut(usage));
        if **usage == RoleUse::default() {
            self.by_name.remove(role);
        }
    }

    /// Returns the roles that hold resources, each without its subroles.
    pub(super) fn with_allocations(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<RoleUse>)> {
        self.by_name.iter().filter(|(_, usage)| !usage.allocated.is_empty())
    }

    /// Adds or subtracts a task that holds `resources`.
    pub(super) fn update_task(&mut self, resources: &Resources, direction: Direction) {
        let role = resources.iter().find_map(|resource| resource.allocation_role.as_deref());
        self.change(role.unwrap_or("*"), |usage| match direction {
            Direction::Add => usage.tasks += 1,
            Direction::Subtract => usage.tasks = usage.tasks.saturating_sub(1),
        });
        self.update_allocated(resources, direction);
    }

    pub(super) fn update_allocated(&mut self, resources: &Resources, direction: Direction) {
        self.sums.update_used(resources, direction);
        for (role, amounts) in by_allocation(&resources.revocable()) {
            self.change(&role, |usage| adjust(&mut usage.borrowed, &amounts, direction));
        }
        for (role, amounts) in by_allocation(resources) {
            self.change(&role, |usage| adjust(&mut usage.allocated, &amounts, direction));
        }
        for (role, amounts) in by_reservation(resources) {
            self.change(&role, |usage| adjust(&mut usage.reserved_allocated, &amounts, direction));
        }
    }

    pub(super) fn update_offered(&mut self, resources: &Resources, direction: Direction) {
        self.sums.update_offered(resources, direction);
        for (role, amounts) in by_allocation(resources) {
            self.change(&role, |usage| adjust(&mut usage.offered, &amounts, direction));
        }
    }

    /// Adds or subtracts a registered agent's total resources and reservations.
    pub(super) fn update_agent_total(&mut self, total: &Resources, direction: Direction) {
        self.sums.update_total(total, direction);
        for (role, amounts) in by_reservation(total) {
            self.change(&role, |usage| adjust(&mut usage.reserved, &amounts, direction));
        }
    }

    pub(super) fn update_subscription(&mut self, info: &v1::FrameworkInfo, direction: Direction) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        for role in roles_of(info) {
            self.change(role, |usage| {
                match direction {
                    Direction::Add => usage.frameworks.insert(id.clone()),
                    Direction::Subtract => usage.frameworks.remove(&id),
                };
            });
        }
    }

    /// Returns the usage of all known roles, of `extra_roles`, and of their ancestors. The
    /// resources of a role include those of its subroles; its `frameworks` do not.
    pub(super) fn with_ancestors<'a>(
        &self,
        extra_roles: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<String, RoleUse> {
        let mut by_role: BTreeMap<String, RoleUse> = BTreeMap::new();
        for role in extra_roles {
            for name in role_and_ancestors(role) {
                by_role.entry(name.to_owned()).or_default();
            }
        }

        for (role, usage) in &self.by_name {
            for name in role_and_ancestors(role) {
                let sum = by_role.entry(name.to_owned()).or_default();
                sum.allocated.add_all(&usage.allocated);
                sum.tasks += usage.tasks;
                sum.borrowed.add_all(&usage.borrowed);
                sum.offered.add_all(&usage.offered);
                sum.reserved.add_all(&usage.reserved);
                sum.reserved_allocated.add_all(&usage.reserved_allocated);
            }
            if let Some(sum) = by_role.get_mut(&**role) {
                sum.frameworks.clone_from(&usage.frameworks);
            }
        }
        by_role
    }
}

impl RoleUse {
    /// Returns the resources of tasks, executors and offers.
    pub(super) fn held(&self) -> Quantities {
        let mut held = self.allocated.clone();
        held.add_all(&self.offered);
        held
    }

    /// Returns the quota consumption: regular allocations plus unused reservations.
    pub(super) fn consumed(&self) -> Quantities {
        let mut consumed = self.reserved.clone();
        consumed.subtract_all(&self.reserved_allocated);
        consumed.add_all(&self.allocated);
        consumed.subtract_all(&self.borrowed);
        consumed
    }
}

fn adjust(sum: &mut Quantities, amounts: &Quantities, direction: Direction) {
    match direction {
        Direction::Add => sum.add_all(amounts),
        Direction::Subtract => sum.subtract_all(amounts),
    }
}

/// Converts a resource's value to a number. For ranges and sets, the number is the count of their
/// elements, as in `ResourceQuantities::fromResources` of Mesos.
fn amount(value: &Value) -> Scalar {
    let units = |count: u64| Scalar::from_units(u32::try_from(count).unwrap_or(u32::MAX));
    match value {
        Value::Scalar(amount) => *amount,
        Value::Ranges(ranges) => units(ranges.count()),
        Value::Set(items) => units(items.iter().count() as u64),
    }
}

fn by_allocation(resources: &Resources) -> BTreeMap<Arc<str>, Quantities> {
    let mut by_role: BTreeMap<Arc<str>, Quantities> = BTreeMap::new();
    for resource in resources.iter() {
        let role = resource.allocation_role.clone().unwrap_or_else(|| "*".into());
        by_role.entry(role).or_default().add(&resource.name, amount(&resource.value));
    }
    by_role
}

fn by_reservation(resources: &Resources) -> BTreeMap<Arc<str>, Quantities> {
    let mut by_role: BTreeMap<Arc<str>, Quantities> = BTreeMap::new();
    for resource in resources.iter() {
        let Some(role) = resource.reservation_role() else { continue };
        by_role.entry(role.into()).or_default().add(&resource.name, amount(&resource.value));
    }
    by_role
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_includes_usage_of_subroles() {
        let mut roles = Roles::default();
        let allocated_to =
            |role: &str, text: &str| Resources::parse(text, "*").expect("resources").allocate(role);
        roles.update_allocated(&allocated_to("eng/web", "cpus:2;mem:64"), Direction::Add);
        roles.update_allocated(&allocated_to("eng", "cpus:1;ports:[80-89]"), Direction::Add);
        roles.update_offered(&allocated_to("eng/db", "cpus:4"), Direction::Add);
        roles.update_agent_total(
            &Resources::parse("cpus(eng/web):3", "*").expect("resources"),
            Direction::Add,
        );

        let by_role = roles.with_ancestors(["ops/a"].into_iter());
        assert_eq!(
            by_role.keys().collect::<Vec<_>>(),
            ["eng", "eng/db", "eng/web", "ops", "ops/a"]
        );
        let cpus = |quantities: &Quantities| quantities.get(&"cpus".into()).to_f64();
        assert_eq!(cpus(&by_role["eng"].allocated), 3.0);
        assert_eq!(by_role["eng"].allocated.get(&"ports".into()).to_f64(), 10.0);
        assert_eq!(cpus(&by_role["eng"].offered), 4.0);
        assert_eq!(cpus(&by_role["eng"].reserved), 3.0);
        assert_eq!(cpus(&by_role["eng"].consumed()), 6.0);
        assert_eq!(cpus(&by_role["ops"].consumed()), 0.0);

        roles.update_allocated(&allocated_to("eng/web", "cpus:2;mem:64"), Direction::Subtract);
        roles.update_allocated(&allocated_to("eng", "cpus:1;ports:[80-89]"), Direction::Subtract);
        roles.update_offered(&allocated_to("eng/db", "cpus:4"), Direction::Subtract);
        roles.update_agent_total(
            &Resources::parse("cpus(eng/web):3", "*").expect("resources"),
            Direction::Subtract,
        );
        assert!(roles.by_name.is_empty());
    }
}
