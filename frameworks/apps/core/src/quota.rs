//! Quota limits and the guarantees of other roles, which keep offers away from a role. Offers
//! reveal neither, so the scheduler asks the master.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_toolkit::Demand;
use mezzo_types::{Now, Quantities, ResourceName, Scalar, role_and_ancestors};

/// Time from a change of an app's need to the next check. Most instances have started by then.
pub(crate) const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);
/// Interval of the checks while an app waits. The master does not tell frameworks when a quota
/// changes.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum age of a reading on which the stop of an instance may rely.
const READING_AGE_MAX: Duration = Duration::from_secs(2);

/// The quota of a role and its sub-roles, and the amounts that count against it.
#[derive(Clone, Debug, Default)]
pub struct QuotaUsage {
    /// Limits by resource name. A missing resource has no limit.
    pub limits: BTreeMap<String, f64>,
    /// Guarantees by resource name.
    pub guarantees: BTreeMap<String, f64>,
    /// The resources of tasks, executors and reservations, without offers.
    pub consumed: BTreeMap<String, f64>,
    /// True if the master may evict the tasks of the role and its sub-roles.
    pub is_preemptible: bool,
}

/// The quotas of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Quotas {
    /// The usage by role.
    pub roles: BTreeMap<String, QuotaUsage>,
    /// The part of all unmet guarantees that the free resources do not cover, by resource name.
    pub deficit: BTreeMap<String, f64>,
}

impl Quotas {
    /// Returns the whole units of a resource that the limits leave to `role`, and the role with the
    /// tightest limit.
    pub(crate) fn room<'a>(
        &self,
        role: &'a str,
        resource: &ResourceName,
    ) -> Option<(u64, &'a str)> {
        let rooms = role_and_ancestors(role).filter_map(|role| {
            let usage = self.roles.get(role)?;
            let consumed = amount(&usage.consumed, resource).unwrap_or_default();
            Some((amount(&usage.limits, resource)?.saturating_sub(consumed).to_f64() as u64, role))
        });
        rooms.min()
    }

    /// Returns a resource of `needed` that the master would keep for the guarantees of other roles,
    /// after `role` has released `freed`.
    pub(crate) fn withheld(
        &self,
        role: &str,
        needed: &Quantities,
        freed: &Quantities,
    ) -> Option<ResourceName> {
        for (resource, needed) in needed.iter() {
            let Some(deficit) = amount(&self.deficit, resource) else { continue };
            let freed = freed.get(resource);

            let mut usages = role_and_ancestors(role).filter_map(|role| self.roles.get(role));
            let is_guaranteed = usages.any(|usage| {
                let consumed = amount(&usage.consumed, resource).unwrap_or_default();
                let guarantee = amount(&usage.guarantees, resource).unwrap_or_default();
                consumed.saturating_sub(freed).saturating_add(needed) <= guarantee
            });
            if !is_guaranteed && needed > freed.saturating_sub(deficit) {
                return Some(resource.clone());
            }
        }
        None
    }

    /// Returns whether the unused part of a guarantee that `role` does not share with `competitor`
    /// covers a resource of `needed`.
    pub(crate) fn guarantees_against(
        &self,
        role: &str,
        competitor: &str,
        needed: &Quantities,
    ) -> bool {
        let is_own = |role: &&str| role_and_ancestors(competitor).all(|other| other != *role);
        let own = role_and_ancestors(role).filter(is_own);
        own.filter_map(|role| self.roles.get(role)).any(|usage| {
            needed.iter().any(|(resource, needed)| {
                let consumed = amount(&usage.consumed, resource).unwrap_or_default();
                let guarantee = amount(&usage.guarantees, resource).unwrap_or_default();
                consumed.saturating_add(needed) <= guarantee
            })
        })
    }

    pub(crate) fn is_preemptible(&self, role: &str) -> bool {
        let mut usages = role_and_ancestors(role).filter_map(|role| self.roles.get(role));
        usages.any(|usage| usage.is_preemptible)
    }

    /// Returns whether a preemptible role uses some of a resource.
    pub(crate) fn has_preemptible_use(&self, resource: &ResourceName) -> bool {
        let mut usages = self.roles.values().filter(|usage| usage.is_preemptible);
        usages.any(|usage| amount(&usage.consumed, resource).is_some_and(|used| !used.is_zero()))
    }

    /// Subtracts `freed` from the consumption of `role` and its ancestors.
    pub(crate) fn release(&mut self, role: &str, freed: &Quantities) {
        for role in role_and_ancestors(role) {
            let Some(usage) = self.roles.get_mut(role) else { continue };
            for (resource, freed) in freed.iter() {
                let consumed = amount(&usage.consumed, resource).unwrap_or_default();
                let left = consumed.saturating_sub(freed);
                usage.consumed.insert(resource.to_string(), left.to_f64());
            }
        }
    }

    /// Returns the quotas of `role` and its ancestors, as if these roles used only `consumed`.
    pub(crate) fn with_consumption(
        &self,
        role: &str,
        consumed: &BTreeMap<String, Quantities>,
    ) -> Quotas {
        let mut quotas = Quotas::default();
        for role in role_and_ancestors(role) {
            let Some(usage) = self.roles.get(role) else { continue };
            let amounts = consumed.get(role).into_iter().flat_map(Quantities::iter);
            let consumed = amounts.map(|(name, used)| (name.to_string(), used.to_f64())).collect();
            quotas.roles.insert(role.to_owned(), QuotaUsage { consumed, ..usage.clone() });
        }
        quotas
    }
}

/// The last reading of the quotas.
#[derive(Default)]
pub(crate) struct QuotaReading {
    last: Option<(u64, Quotas)>,
    /// The apps that wait for the next reading.
    pub readers: BTreeSet<PathId>,
}

impl QuotaReading {
    pub fn recent(&self, now: Now) -> Option<&Quotas> {
        let (read_at_ns, quotas) = self.last.as_ref()?;
        (now.since(*read_at_ns) < READING_AGE_MAX).then_some(quotas)
    }

    /// Returns the last reading, unless the regular checks have ended since.
    pub fn current(&self, now: Now) -> Option<&Quotas> {
        let (read_at_ns, quotas) = self.last.as_ref()?;
        (now.since(*read_at_ns) < CHECK_INTERVAL + READING_AGE_MAX).then_some(quotas)
    }

    /// Stores a reading, and returns the apps that have waited for it.
    pub fn set(&mut self, now: Now, quotas: Quotas) -> BTreeSet<PathId> {
        self.last = Some((now.mono_ns, quotas));
        std::mem::take(&mut self.readers)
    }
}

/// A limit that leaves no room for an instance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Shortage {
    role: String,
    resource: ResourceName,
    needed: Scalar,
    consumed: Scalar,
    limit: Scalar,
}

impl Shortage {
    /// Returns the first limit of `role` or its ancestors that `needed` would exceed, after `freed`
    /// has been released.
    pub fn find(
        quotas: &Quotas,
        role: &str,
        needed: &Quantities,
        freed: &Quantities,
    ) -> Option<Shortage> {
        for role in role_and_ancestors(role) {
            let Some(usage) = quotas.roles.get(role) else { continue };
            for (resource, needed) in needed.iter() {
                let Some(limit) = amount(&usage.limits, resource) else { continue };
                let consumed = amount(&usage.consumed, resource).unwrap_or_default();
                if consumed.saturating_sub(freed.get(resource)).saturating_add(needed) > limit {
                    let role = role.to_owned();
                    let resource = resource.clone();
                    return Some(Shortage { role, resource, needed, consumed, limit });
                }
            }
        }
        None
    }

    /// Returns the role that has the limit.
    pub fn role(&self) -> &str {
        &self.role
    }

    pub fn resource(&self) -> &ResourceName {
        &self.resource
    }

    /// Describes the limit, with its role and amounts only if the caller may view that role.
    pub fn describe(&self, may_view_role: &dyn Fn(&str) -> bool) -> String {
        if may_view_role(&self.role) {
            self.to_string()
        } else {
            format!("a quota limit for {} leaves no room", self.resource)
        }
    }
}

/// Returns the resources of `count` tasks.
pub(crate) fn quantities_of(task: &Demand, count: u32) -> Quantities {
    let task = task.quantities();
    let mut sum = Quantities::new();
    for _ in 0..count {
        sum.add_all(&task);
    }
    sum
}

fn amount(amounts: &BTreeMap<String, f64>, resource: &ResourceName) -> Option<Scalar> {
    Scalar::from_f64(*amounts.get(resource.as_str())?).ok()
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortage { role, resource, needed, consumed, limit } = self;
        let is_size = [ResourceName::MEM, ResourceName::DISK].contains(resource);
        let unit = if is_size { " MiB" } else { "" };
        write!(
            f,
            "the quota limit for {resource} of the role '{role}' leaves no room \
             (needs {needed}{unit}, {consumed} of {limit}{unit} in use)"
        )
    }
}
