//! Amounts of scalar resources, and dominant shares.

use std::collections::BTreeSet;

use mezzo_types::{Quantities, Resource, ResourceName, Resources, Scalar, Value};

/// The amount of each scalar resource, in thousandths. Common resources are stored in an array for
/// speed, because every allocation adds them up on each level of the role tree.
///
/// Sums wrap around instead of saturating. Agents can report absurd amounts, and a saturated sum
/// would stay wrong after those agents are removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Amounts {
    common: [i64; ResourceName::ORDINALS],
    /// Non-zero amounts of custom resources, sorted by name. The list is usually empty and then
    /// uses no heap memory.
    others: Vec<(ResourceName, i64)>,
}

impl Amounts {
    /// Sums the scalar resources for which `include` returns true.
    pub(super) fn of(resources: &Resources, include: impl Fn(&Resource) -> bool) -> Amounts {
        let mut amounts = Amounts::default();
        for resource in resources.iter().filter(|resource| include(resource)) {
            if let Value::Scalar(scalar) = resource.value {
                amounts.change(&resource.name, scalar.thousandths());
            }
        }
        amounts
    }

    pub(super) fn add(&mut self, other: &Amounts) {
        for (amount, added) in self.common.iter_mut().zip(other.common) {
            *amount = amount.wrapping_add(added);
        }
        for (name, added) in &other.others {
            self.change(name, *added);
        }
    }

    pub(super) fn subtract(&mut self, other: &Amounts) {
        for (amount, removed) in self.common.iter_mut().zip(other.common) {
            *amount = amount.wrapping_sub(removed);
        }
        for (name, removed) in &other.others {
            self.change(name, removed.wrapping_neg());
        }
    }

    pub(super) fn get(&self, name: &ResourceName) -> i64 {
        match name.ordinal() {
            Some(ordinal) => self.common[ordinal],
            None => self.find(name).map_or(0, |index| self.others[index].1),
        }
    }

    pub(super) fn change(&mut self, name: &ResourceName, delta: i64) {
        if let Some(ordinal) = name.ordinal() {
            self.common[ordinal] = self.common[ordinal].wrapping_add(delta);
            return;
        }

        match self.find(name) {
            Ok(index) => {
                let sum = &mut self.others[index].1;
                *sum = sum.wrapping_add(delta);
                if *sum == 0 {
                    self.others.remove(index);
                }
            }
            Err(index) if delta != 0 => self.others.insert(index, (name.clone(), delta)),
            Err(_) => {}
        }
    }

    fn find(&self, name: &ResourceName) -> Result<usize, usize> {
        self.others.binary_search_by(|(other, _)| other.cmp(name))
    }

    pub(super) fn is_zero(&self) -> bool {
        self.common == [0; ResourceName::ORDINALS] && self.others.is_empty()
    }

    /// Returns whether every amount is at least as large as in `other`.
    pub(super) fn covers(&self, other: &Amounts) -> bool {
        self.common.iter().zip(other.common).all(|(amount, minimum)| *amount >= minimum)
            && other.others.iter().all(|(name, minimum)| self.get(name) >= *minimum)
    }

    /// Iterates over the non-zero amounts.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ResourceName, i64)> + '_ {
        let common = self.common.iter().enumerate();
        let common = common
            .filter_map(|(index, amount)| Some((ResourceName::from_ordinal(index)?, *amount)));
        let others = self.others.iter().map(|(name, amount)| (name.clone(), *amount));
        common.chain(others).filter(|(_, amount)| *amount != 0)
    }
}

impl From<&Resources> for Amounts {
    fn from(resources: &Resources) -> Self {
        Amounts::of(resources, |_| true)
    }
}

impl From<&Quantities> for Amounts {
    fn from(quantities: &Quantities) -> Self {
        let mut amounts = Amounts::default();
        for (name, amount) in quantities.iter() {
            amounts.change(name, amount.thousandths());
        }
        amounts
    }
}

impl From<&Amounts> for Quantities {
    fn from(amounts: &Amounts) -> Self {
        amounts.iter().map(|(name, amount)| (name, Scalar::from_thousandths(amount))).collect()
    }
}

/// The weight of a role, which is always positive.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Weight(f64);

impl Weight {
    pub(super) const ONE: Weight = Weight(1.0);

    /// Clamps `weight` to between 1e-6 and 1e6. Returns `None` if it is not positive.
    pub(super) fn from_f64(weight: f64) -> Option<Weight> {
        (weight > 0.0).then(|| Weight(weight.clamp(1e-6, 1e6)))
    }

    /// Returns an integer that sorts like the weight.
    pub(super) fn to_order(self) -> u64 {
        self.0.to_bits()
    }

    pub(super) fn to_f64(self) -> f64 {
        self.0
    }
}

/// The cluster's total resources. A role's share of a resource is the amount that it holds divided
/// by this total.
///
/// Shares are deterministic although they are floating-point numbers. Amounts are added as
/// integers, and only the final division is rounded. That rounding is the same on every machine.
/// Amounts are stored in thousandths, and equal fractions give equal shares as long as the stored
/// totals are below 2^53.
#[derive(Debug)]
pub(super) struct Cluster {
    total: Amounts,
    excluded: BTreeSet<String>,
    /// The cluster's total resources at the time when the roles and frameworks were last re-sorted
    /// by share. Shares are computed relative to this value, not to the current total.
    scale: Amounts,
    /// The cluster's total (`scale`) of each standard resource, as the divisor for computing
    /// shares. It is infinite for a resource that does not count towards shares, which makes the
    /// share of that resource zero.
    divisors: [f64; ResourceName::ORDINALS],
}

impl Cluster {
    /// Creates an empty cluster in which the `excluded` resources do not count towards shares.
    pub(super) fn new(excluded: BTreeSet<String>) -> Self {
        let divisors = [f64::INFINITY; ResourceName::ORDINALS];
        Cluster { total: Amounts::default(), excluded, scale: Amounts::default(), divisors }
    }

    pub(super) fn total(&self) -> &Amounts {
        &self.total
    }

    pub(super) fn grow(&mut self, amounts: &Amounts) {
        self.total.add(amounts);
    }

    pub(super) fn shrink(&mut self, amounts: &Amounts) {
        self.total.subtract(amounts);
    }

    /// Updates `scale`, the total that shares are computed against, to the cluster's current total.
    /// Returns true if roles and frameworks must be re-sorted by share.
    ///
    /// Does nothing and returns false if all resources changed by the same factor, for example when
    /// a machine joins a homogeneous cluster. Such a change cannot affect the order.
    pub(super) fn rescale(&mut self) -> bool {
        if are_proportional(&self.scale, &self.total) {
            return false;
        }
        self.scale = self.total.clone();
        for (ordinal, divisor) in self.divisors.iter_mut().enumerate() {
            let name = ResourceName::from_ordinal(ordinal);
            let counts = name.is_some_and(|name| !self.excluded.contains(name.as_str()));
            let total = self.scale.common[ordinal];
            *divisor = if counts && total > 0 { total as f64 } else { f64::INFINITY };
        }
        true
    }

    /// Returns the weighted dominant share. For each resource, divides the amount in `held` by the
    /// cluster's total (`scale`). The result is the largest of these fractions, divided by
    /// `weight`.
    pub(super) fn share(&self, held: &Amounts, weight: Weight) -> f64 {
        let mut largest = 0.0;
        let mut compare = |amount: i64, total: f64| {
            let fraction = amount as f64 / (total * weight.0);
            if fraction > largest {
                largest = fraction;
            }
        };

        for (amount, divisor) in held.common.iter().zip(self.divisors) {
            compare(*amount, divisor);
        }
        for (name, amount) in &held.others {
            let total = self.scale.get(name);
            if total > 0 && !self.excluded.contains(name.as_str()) {
                compare(*amount, total as f64);
            }
        }
        largest
    }

    /// Returns the dominant resource and the fraction of its current total that is held.
    pub(super) fn dominant(&self, held: &Amounts) -> Option<(ResourceName, f64)> {
        let counted = held.iter().filter(|(name, _)| !self.excluded.contains(name.as_str()));
        let fractions = counted.filter_map(|(name, amount)| {
            let total = self.total.get(&name);
            (total > 0 && amount > 0).then(|| (name, amount as f64 / total as f64))
        });
        fractions.max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

/// Returns whether the two amounts differ only by a constant factor.
fn are_proportional(left: &Amounts, right: &Amounts) -> bool {
    if !left.others.is_empty() || !right.others.is_empty() {
        return left == right;
    }
    let pairs =
        || left.common.iter().zip(right.common).map(|(a, b)| (i128::from(*a), i128::from(b)));
    let Some((left_base, right_base)) = pairs().find(|(a, b)| *a != 0 || *b != 0) else {
        return true;
    };
    left_base != 0 && right_base != 0 && pairs().all(|(a, b)| a * right_base == b * left_base)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(cpus: i64, mem: i64) -> Amounts {
        let mut amounts = Amounts::default();
        amounts.change(&ResourceName::CPUS, cpus);
        amounts.change(&ResourceName::MEM, mem);
        amounts
    }

    #[test]
    fn sum_is_exact_again_after_an_overflow() {
        let mut huge = amounts(i64::MAX - 1, 0);
        huge.change(&"slots".into(), i64::MAX - 1);
        let mut sum = amounts(4, 64);
        sum.add(&huge);
        sum.add(&huge);
        sum.subtract(&huge);
        sum.subtract(&huge);
        assert_eq!(sum, amounts(4, 64));
    }

    #[test]
    fn proportional_growth_needs_no_rescale() {
        let mut cluster = Cluster::new(BTreeSet::new());
        assert!(!cluster.rescale(), "an empty cluster needs no rescale");

        cluster.grow(&amounts(4, 64));
        assert!(cluster.rescale());

        cluster.grow(&amounts(8, 128));
        assert!(!cluster.rescale());
        assert_eq!(cluster.share(&amounts(2, 0), Weight::ONE), 0.5, "the share is unchanged");
        assert_eq!(cluster.dominant(&amounts(6, 1)), Some((ResourceName::CPUS, 0.5)));

        cluster.grow(&amounts(0, 64));
        assert!(cluster.rescale());

        cluster.shrink(&amounts(12, 256));
        assert!(cluster.rescale());
        assert_eq!(cluster.share(&amounts(2, 0), Weight::ONE), 0.0, "the cluster is empty");
    }

    #[test]
    fn excluded_resources_do_not_count_towards_shares() {
        let excluded = BTreeSet::from(["cpus".to_owned(), "licences".to_owned()]);
        let mut cluster = Cluster::new(excluded);
        let mut total = amounts(10, 100);
        total.change(&"licences".into(), 10);
        total.change(&"slots".into(), 10);
        cluster.grow(&total);
        cluster.rescale();

        let mut held = amounts(9, 10);
        held.change(&"licences".into(), 10);
        assert_eq!(cluster.share(&held, Weight::ONE), 0.1);

        held.change(&"slots".into(), 5);
        assert_eq!(cluster.share(&held, Weight::from_f64(2.0).unwrap()), 0.25);
        assert_eq!(cluster.dominant(&held), Some(("slots".into(), 0.5)));
    }
}
