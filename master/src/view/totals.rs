//! Total, used and offered resources of the cluster, updated with every change.

use std::collections::BTreeMap;

use mezzo_types::{Quantities, Resource, Resources, Value};
use prost::Message;

use super::role::Direction;

/// Sums of scalar resources. Revocable resources are separate, as in Mesos' metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) non_revocable: Quantities,
    pub(crate) revocable: Quantities,
}

/// Resource totals of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Resources of registered agents, including disconnected agents.
    pub(crate) total: Amounts,
    /// Resources of tasks and executors.
    pub(crate) used: Amounts,
    /// Resources in outstanding offers.
    pub(crate) offered: Amounts,
}

/// [`Totals`] and the state needed to update them.
#[derive(Debug, Clone, Default)]
pub(super) struct Sums {
    pub(super) totals: Totals,
    /// Number of users of each shared volume, keyed by the volume's protobuf encoding. A volume's
    /// disk space counts once in the totals, however many users it has.
    used_shared: BTreeMap<Vec<u8>, u32>,
}

impl Sums {
    pub(super) fn update_total(&mut self, resources: &Resources, direction: Direction) {
        self.totals.total.change(resources.iter(), direction);
    }

    pub(super) fn update_offered(&mut self, resources: &Resources, direction: Direction) {
        self.totals.offered.change(resources.iter(), direction);
    }

    pub(super) fn update_used(&mut self, resources: &Resources, direction: Direction) {
        let shared = &mut self.used_shared;
        let counted =
            resources.iter().filter(|r| !r.shared || update_user_count(shared, r, direction));
        self.totals.used.change(counted, direction);
    }
}

/// Updates a volume's reference count. Returns whether the first user was added or the last
/// removed.
fn update_user_count(
    users: &mut BTreeMap<Vec<u8>, u32>,
    volume: &Resource,
    direction: Direction,
) -> bool {
    let key = volume.to_proto().encode_to_vec();
    match direction {
        Direction::Add => {
            let users = users.entry(key).or_default();
            *users += 1;
            *users == 1
        }
        Direction::Subtract => match users.get_mut(&key) {
            Some(1) => users.remove(&key).is_some(),
            Some(count) => {
                *count -= 1;
                false
            }
            None => false,
        },
    }
}

impl Amounts {
    fn change<'a>(&mut self, resources: impl Iterator<Item = &'a Resource>, direction: Direction) {
        for resource in resources {
            let Value::Scalar(amount) = &resource.value else { continue };
            let sum =
                if resource.revocable { &mut self.revocable } else { &mut self.non_revocable };
            match direction {
                Direction::Add => sum.add(&resource.name, *amount),
                Direction::Subtract => sum.subtract(&resource.name, *amount),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Resources {
        Resources::parse(text, "*").expect("resources")
    }

    #[test]
    fn subtracting_everything_returns_to_zero() {
        let mut sums = Sums::default();
        let agent = parse("cpus:8;mem:64;ports:[1-9]");
        let task = parse("cpus:0.1;ports:[1-1]");
        let mut revocable: Resource = agent.iter().next().expect("one").clone();
        revocable.revocable = true;
        let volume =
            Resource { shared: true, ..parse("disk:5").iter().next().expect("one").clone() };

        for direction in [Direction::Add, Direction::Subtract] {
            sums.update_total(&agent, direction);
            sums.update_total(&revocable.clone().into(), direction);
            for _ in 0..3 {
                sums.update_used(&(task.clone() + volume.clone().into()), direction);
            }
            sums.update_offered(&parse("mem:32"), direction);

            if direction == Direction::Add {
                let Totals { total, used, offered } = &sums.totals;
                assert_eq!(total.non_revocable.to_string(), "cpus:8; mem:64");
                assert_eq!(total.revocable.to_string(), "cpus:8");
                // A shared volume counts once.
                assert_eq!(used.non_revocable.to_string(), "cpus:0.3; disk:5");
                assert_eq!(offered.non_revocable.to_string(), "mem:32");
            }
        }

        assert_eq!(sums.totals, Totals::default());
        assert!(sums.used_shared.is_empty());
    }
}
