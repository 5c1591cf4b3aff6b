//! Guarantees across the levels of the role hierarchy.
//!
//! An offer must fit the limits of the role and of all its ancestors, and leave room in these
//! limits for the guarantees of other sub-roles. An ancestor restricts only the resources that its
//! quota names.

use std::collections::BTreeMap;

use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::{Quantities, ResourceName, Scalar};

use super::allocator_quota;

/// The guarantees of sub-roles exceed the guarantee or the limit of their parent.
#[derive(Debug, thiserror::Error)]
#[error(
    "the sub-roles of '{role}' would be guaranteed {name}:{below} together, more than its {kind} \
     {name}:{own}: raise the quota of '{role}' first, or lower the guarantees of its sub-roles"
)]
pub(super) struct ExceedsParent {
    role: String,
    kind: &'static str,
    name: ResourceName,
    below: Scalar,
    own: Scalar,
}

/// The sum of an amount over the children of each role. A child counts with its own amount, or with
/// the sum of its children if that is larger.
pub(super) struct NestedSums<'a>(BTreeMap<&'a str, Quantities>);

impl<'a> NestedSums<'a> {
    pub(super) fn new(mut amounts: BTreeMap<&'a str, Quantities>) -> Self {
        let mut sums = BTreeMap::<&str, Quantities>::new();
        // A role sorts before its sub-roles, so its sum is complete when the loop reaches it.
        while let Some((role, mut amount)) = amounts.pop_last() {
            if let Some(below) = sums.get(role) {
                // The subtraction stops at zero, so this takes the maximum.
                amount.subtract_all(below);
                amount.add_all(below);
            }

            let parent = role.rsplit_once('/').map(|(parent, _)| parent);
            if let Some(parent) = parent {
                amounts.entry(parent).or_default();
            }
            sums.entry(parent.unwrap_or_default()).or_default().add_all(&amount);
        }
        Self(sums)
    }

    pub(super) fn of_guarantees(quotas: &[&'a QuotaConfig]) -> Self {
        Self::new(
            quotas
                .iter()
                .map(|quota| (quota.role.as_str(), allocator_quota(quota).guarantees))
                .collect(),
        )
    }

    pub(super) fn below(&self, role: &str, name: &ResourceName) -> Scalar {
        self.0.get(role).map(|sum| sum.get(name)).unwrap_or_default()
    }

    /// Returns the sum over the top-level roles.
    pub(super) fn total(&self) -> Quantities {
        self.0.get("").cloned().unwrap_or_default()
    }
}

/// Checks that the guarantees of sub-roles fit into the quotas of their ancestors. An ancestor that
/// does not name a resource does not restrict the resource.
pub(super) fn check(quotas: &[&QuotaConfig]) -> Result<(), ExceedsParent> {
    let sums = NestedSums::of_guarantees(quotas);
    for quota in quotas.iter().filter(|quota| sums.0.contains_key(quota.role.as_str())) {
        for (kind, amounts) in [("guarantee", &quota.guarantees), ("limit", &quota.limits)] {
            for (name, own) in amounts {
                let name = ResourceName::from(name.as_str());
                let own = Scalar::from_f64(own.value).unwrap_or(Scalar::MAX);
                let below = sums.below(&quota.role, &name);
                if below > own {
                    return Err(ExceedsParent { role: quota.role.clone(), kind, name, below, own });
                }
            }
        }
    }
    Ok(())
}
