//! Lists of resources and their algebra.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Add, AddAssign};
use std::sync::Arc;

use crate::quantities::Quantities;
use crate::resource::{Reservation, Resource, ResourceName};
use crate::role::is_same_or_subrole;
use crate::shortened::shortened;
use crate::value::Value;
use crate::{Ranges, Scalar};

/// Maximum number of resources in a request. Lists are meant to be short: an insertion takes linear
/// time.
pub const RESOURCES_MAX: usize = 1000;

/// Resources in canonical form: sorted, with fungible resources merged and no empty entries.
/// Equality therefore does not depend on how a list was built.
///
/// The list is a sorted vector, which is faster than a map for an agent's few entries. It is
/// copy-on-write, because offers, the master's records of agents and the allocator hold many copies
/// of the same lists.
#[derive(Clone, Default)]
pub struct Resources(Option<Arc<Vec<Entry>>>);

/// A resource and its number of copies. Equal resources are normally merged by adding their
/// amounts, so `copies` is 1. Only volumes and indivisible disks, which cannot be merged, can have
/// more copies.
#[derive(Clone, PartialEq, Eq)]
struct Entry {
    resource: Resource,
    copies: u32,
}

impl Entry {
    /// Subtracts an entry for the same kind of resource. Returns whether nothing is left.
    fn subtract(&mut self, other: &Entry) -> bool {
        if other.resource.counts_copies() {
            self.copies = self.copies.saturating_sub(other.copies);
        } else {
            self.resource.value.subtract(&other.resource.value);
        }
        self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.copies == 0 || self.resource.value.is_empty()
    }
}

impl Resources {
    pub const fn new() -> Resources {
        Resources(None)
    }

    /// Sums a long list of resources in O(n log n). Inserting the resources without sorting them
    /// first would take quadratic time.
    pub fn from_unsorted<'a>(resources: impl IntoIterator<Item = &'a Resource>) -> Resources {
        let mut sorted = Vec::from_iter(resources);
        sorted.sort_by(|left, right| left.order(right));
        sorted.into_iter().cloned().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.list().is_empty()
    }

    fn list(&self) -> &[Entry] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns whether both lists share their storage; a fast path for equality.
    fn is_same_list(&self, other: &Resources) -> bool {
        match (&self.0, &other.0) {
            (Some(this), Some(other)) => Arc::ptr_eq(this, other),
            (None, None) => true,
            _ => false,
        }
    }

    /// Returns the entries for modification, cloning them first if they are shared.
    fn list_mut(&mut self) -> &mut Vec<Entry> {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    /// Iterates over the resources. Yields each copy of an indivisible disk. Yields a shared volume
    /// once, because its copies use the same space.
    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.list().iter().flat_map(|entry| {
            let count = if entry.resource.shared { 1 } else { entry.copies };
            std::iter::repeat_n(&entry.resource, count as usize)
        })
    }

    /// Iterates over the distinct resources, each with its number of copies.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&Resource, u32)> {
        self.list().iter().map(|entry| (&entry.resource, entry.copies))
    }

    /// Returns the number of copies of exactly this resource, for example the uses of a shared
    /// volume.
    pub fn copies(&self, resource: &Resource) -> u32 {
        match self.position(resource) {
            Ok(index) if self.list()[index].resource.value == resource.value => {
                self.list()[index].copies
            }
            _ => 0,
        }
    }

    /// Returns the entry that [is like](Resource::is_alike) `resource`.
    pub fn find_alike(&self, resource: &Resource) -> Option<&Resource> {
        self.position(resource).ok().map(|index| &self.list()[index].resource)
    }

    /// Adds one resource. Does nothing if the resource is empty.
    pub fn insert(&mut self, resource: Resource) {
        self.insert_copies(resource, 1);
    }

    /// Adds one resource of a list that is being parsed.
    ///
    /// # Errors
    /// Fails with the merged amount if that amount exceeds [`Scalar::MAX`]. A list with such an
    /// amount could be written to the log or sent to an agent, but not parsed again.
    pub(crate) fn try_insert(&mut self, resource: Resource) -> Result<(), Scalar> {
        if let (Ok(index), Value::Scalar(added)) = (self.position(&resource), &resource.value)
            && let Value::Scalar(held) = &self.list()[index].resource.value
            && !resource.counts_copies()
            && held.saturating_add(*added) > Scalar::MAX
        {
            return Err(held.saturating_add(*added));
        }
        self.insert(resource);
        Ok(())
    }

    /// Returns whether the list has the same volume or indivisible disk with another creator or
    /// other mount settings.
    pub(crate) fn has_conflicting_copy(&self, resource: &Resource) -> bool {
        resource.counts_copies()
            && self
                .position(resource)
                .is_ok_and(|index| self.list()[index].resource.disk != resource.disk)
    }

    fn insert_copies(&mut self, resource: Resource, copies: u32) {
        if resource.value.is_empty() || copies == 0 {
            return;
        }
        match self.position(&resource) {
            Ok(index) if resource.counts_copies() => {
                let entry = &mut self.list_mut()[index];
                entry.copies = entry.copies.saturating_add(copies);
            }
            Ok(index) => self.list_mut()[index].resource.value.add(&resource.value),
            Err(index) => self.list_mut().insert(index, Entry { resource, copies }),
        }
    }

    fn position(&self, resource: &Resource) -> Result<usize, usize> {
        self.list().binary_search_by(|entry| entry.resource.order(resource))
    }

    /// Returns whether this list contains all of `other`. All properties must match: unreserved
    /// CPUs do not count as reserved CPUs.
    pub fn contains(&self, other: &Resources) -> bool {
        self.is_same_list(other)
            || other.list().iter().all(|wanted| self.index_containing(wanted).is_some())
    }

    /// Returns whether this list contains at least `resource`.
    pub fn contains_resource(&self, resource: &Resource) -> bool {
        resource.value.is_empty()
            || self
                .position(resource)
                .is_ok_and(|index| self.list()[index].resource.value.contains(&resource.value))
    }

    fn index_containing(&self, wanted: &Entry) -> Option<usize> {
        let index = self.position(&wanted.resource).ok()?;
        let held = &self.list()[index];
        let enough =
            held.copies >= wanted.copies && held.resource.value.contains(&wanted.resource.value);
        enough.then_some(index)
    }

    /// Subtracts `other`. Returns `None` unless this list contains all of `other`.
    pub fn checked_sub(&self, other: &Resources) -> Option<Resources> {
        self.contains(other).then(|| self.without(other))
    }

    /// Subtracts `other`, ignoring any part that this list does not contain.
    pub fn without(&self, other: &Resources) -> Resources {
        let mut remaining = self.clone();
        remaining.subtract(other);
        remaining
    }

    /// Like [`without`](Self::without), but changes this list instead of copying it.
    pub fn subtract(&mut self, other: &Resources) {
        if self.is_same_list(other) {
            self.0 = None;
            return;
        }

        let mut emptied = false;
        for wanted in other.list() {
            let Ok(index) = self.position(&wanted.resource) else { continue };
            emptied |= self.list_mut()[index].subtract(wanted);
        }
        if emptied {
            self.list_mut().retain(|entry| !entry.is_empty());
        }
    }

    /// Returns the resources for which `keep` returns true.
    pub fn filter(&self, mut keep: impl FnMut(&Resource) -> bool) -> Resources {
        let list = self.list();
        let Some(first_dropped) = list.iter().position(|entry| !keep(&entry.resource)) else {
            return self.clone();
        };
        let rest = list[first_dropped + 1..].iter().filter(|entry| keep(&entry.resource));
        let kept = Vec::from_iter(list[..first_dropped].iter().chain(rest).cloned());
        Resources((!kept.is_empty()).then(|| Arc::new(kept)))
    }

    /// Returns a copy with `change` applied to each resource. Resources that then differ only in
    /// amount are merged, unless they are indivisible or shared.
    pub fn map(&self, mut change: impl FnMut(&mut Resource)) -> Resources {
        let mut changed = Resources(Some(Arc::new(Vec::with_capacity(self.list().len()))));
        for entry in self.list() {
            let mut resource = entry.resource.clone();
            change(&mut resource);
            changed.insert_copies(resource, entry.copies);
        }
        changed
    }

    /// Returns a copy that is allocated to `role`.
    pub fn allocate(&self, role: impl Into<Arc<str>>) -> Resources {
        let role = role.into();
        self.map(|resource| resource.allocation_role = Some(role.clone()))
    }

    /// Returns a copy without allocation roles.
    pub fn unallocated(&self) -> Resources {
        if self.list().iter().all(|entry| entry.resource.allocation_role.is_none()) {
            return self.clone();
        }
        self.map(|resource| resource.allocation_role = None)
    }

    /// Returns the distinct allocation roles.
    pub fn allocation_roles(&self) -> BTreeSet<Arc<str>> {
        self.list().iter().filter_map(|entry| entry.resource.allocation_role.clone()).collect()
    }

    pub fn unreserved(&self) -> Resources {
        self.filter(|resource| resource.reservations.is_empty())
    }

    /// Returns the resources reserved for exactly `role`.
    pub fn reserved(&self, role: &str) -> Resources {
        self.filter(|resource| resource.reservation_role() == Some(role))
    }

    /// Returns the resources that `role` may use: unreserved, or reserved for the role or an
    /// ancestor.
    pub fn eligible_for(&self, role: &str) -> Resources {
        self.filter(|resource| match resource.reservation_role() {
            None => true,
            Some(reserved_for) => is_same_or_subrole(role, reserved_for),
        })
    }

    /// Returns a copy with `reservation` added to each resource.
    pub fn push_reservation(&self, reservation: &Reservation) -> Resources {
        self.map(|resource| {
            resource.reservations = resource.reservations.pushed(reservation.clone());
        })
    }

    /// Returns a copy with the topmost reservation removed from each resource.
    pub fn pop_reservation(&self) -> Resources {
        self.map(|resource| resource.reservations = resource.reservations.popped())
    }

    pub fn revocable(&self) -> Resources {
        self.filter(|resource| resource.revocable)
    }

    pub fn non_revocable(&self) -> Resources {
        self.filter(|resource| !resource.revocable)
    }

    pub fn shared(&self) -> Resources {
        self.filter(|resource| resource.shared)
    }

    pub fn non_shared(&self) -> Resources {
        self.filter(|resource| !resource.shared)
    }

    pub fn persistent_volumes(&self) -> Resources {
        self.filter(|resource| resource.persistence_id().is_some())
    }

    /// Returns the distinct resource names.
    pub fn names(&self) -> BTreeSet<ResourceName> {
        self.list().iter().map(|entry| entry.resource.name.clone()).collect()
    }

    /// Sums the scalars called `name` over all reservations and roles. Returns `None` if no scalar
    /// has that name.
    pub fn scalar(&self, name: impl AsRef<str>) -> Option<Scalar> {
        let name = name.as_ref();
        let mut sum = None;
        for resource in self.iter().filter(|resource| resource.name == *name) {
            if let Value::Scalar(scalar) = &resource.value {
                sum = Some(sum.unwrap_or(Scalar::ZERO).saturating_add(*scalar));
            }
        }
        sum
    }

    pub fn cpus(&self) -> Scalar {
        self.scalar(ResourceName::CPUS).unwrap_or_default()
    }

    pub fn mem_mb(&self) -> Scalar {
        self.scalar(ResourceName::MEM).unwrap_or_default()
    }

    pub fn disk_mb(&self) -> Scalar {
        self.scalar(ResourceName::DISK).unwrap_or_default()
    }

    pub fn gpus(&self) -> Scalar {
        self.scalar(ResourceName::GPUS).unwrap_or_default()
    }

    /// Returns the union of all ranges resources called `name`.
    pub fn ranges(&self, name: impl AsRef<str>) -> Ranges {
        let name = name.as_ref();
        let mut union = Ranges::new();
        for Entry { resource, .. } in self.list() {
            if let Value::Ranges(ranges) = &resource.value
                && resource.name == *name
            {
                union.add(ranges);
            }
        }
        union
    }

    pub fn ports(&self) -> Ranges {
        self.ranges(ResourceName::PORTS)
    }

    /// Sums the scalars by name, ignoring all other properties.
    pub fn quantities(&self) -> Quantities {
        let mut sums = Quantities::new();
        for resource in self.iter() {
            if let Value::Scalar(scalar) = &resource.value {
                sums.add(&resource.name, *scalar);
            }
        }
        sums
    }
}

impl PartialEq for Resources {
    fn eq(&self, other: &Resources) -> bool {
        self.is_same_list(other) || self.list() == other.list()
    }
}

impl Eq for Resources {}

impl AddAssign<&Resources> for Resources {
    fn add_assign(&mut self, other: &Resources) {
        if self.is_empty() {
            *self = other.clone();
            return;
        }
        for entry in other.list() {
            self.insert_copies(entry.resource.clone(), entry.copies);
        }
    }
}

impl AddAssign for Resources {
    fn add_assign(&mut self, other: Resources) {
        *self += &other;
    }
}

impl AddAssign<Resource> for Resources {
    fn add_assign(&mut self, other: Resource) {
        self.insert(other);
    }
}

impl Add<&Resources> for &Resources {
    type Output = Resources;

    fn add(self, other: &Resources) -> Resources {
        let mut sum = self.clone();
        sum += other;
        sum
    }
}

impl Add for Resources {
    type Output = Resources;

    fn add(mut self, other: Resources) -> Resources {
        self += other;
        self
    }
}

impl FromIterator<Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = Resource>>(resources: I) -> Self {
        let mut sum = Resources::new();
        for resource in resources {
            sum.insert(resource);
        }
        sum
    }
}

impl From<Resource> for Resources {
    fn from(resource: Resource) -> Self {
        Resources::from_iter([resource])
    }
}

impl std::iter::Sum for Resources {
    fn sum<I: Iterator<Item = Resources>>(lists: I) -> Self {
        lists.fold(Resources::new(), |sum, list| sum + list)
    }
}

impl<'a> std::iter::Sum<&'a Resources> for Resources {
    fn sum<I: Iterator<Item = &'a Resources>>(lists: I) -> Self {
        let mut sum = Resources::new();
        for list in lists {
            sum += list;
        }
        sum
    }
}

/// Formats as `cpus:1; mem:128; ports:[31000-31005]`, or `{}` if empty. Long output is truncated.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("{}");
        }
        shortened(f, format_args!("{}", List(self.list())))
    }
}

struct List<'a>(&'a [Entry]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Entry { resource, copies }) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{resource}")?;
            if *copies > 1 {
                write!(f, " x{copies}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
