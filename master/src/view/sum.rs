//! Resource sums that stay correct as their parts are added and removed.

use std::collections::BTreeMap;

use mezzo_types::{ReservationKind, Resource, Resources, Value};
use prost::Message;

use super::role::Direction;

/// A sum of resources from which the added parts can be subtracted again. Plain scalars are summed
/// as numbers. Other resources, such as ports and volumes, are reference-counted: the same port
/// range can occur on many agents, and must stay in the sum until its last occurrence is
/// subtracted.
#[derive(Debug, Clone, Default)]
pub(super) struct Sum {
    scalars: Resources,
    /// The resources that are not plain scalars, such as ports and volumes, each with the number of
    /// times that it was added. The key is the resource's protobuf encoding.
    others: BTreeMap<Vec<u8>, (Resource, u32)>,
}

/// Returns whether a resource is a plain scalar that is summed in `Sum::scalars`. That list must
/// stay short, because updating it takes linear time. Dynamically reserved resources are therefore
/// excluded: a framework can have hundreds of different reservations on each agent.
fn is_plain_scalar(resource: &Resource) -> bool {
    matches!(resource.value, Value::Scalar(_))
        && resource.disk.is_none()
        && !resource.shared
        && resource.reservations.iter().all(|level| level.kind == ReservationKind::Static)
}

impl Sum {
    pub(super) fn is_empty(&self) -> bool {
        self.scalars.is_empty() && self.others.is_empty()
    }

    pub(super) fn add(&mut self, resources: &Resources) {
        self.scalars += resources.filter(is_plain_scalar);
        for resource in resources.iter().filter(|resource| !is_plain_scalar(resource)) {
            let key = resource.to_proto().encode_to_vec();
            self.others.entry(key).or_insert_with(|| (resource.clone(), 0)).1 += 1;
        }
    }

    /// Subtracts resources from the sum. Resources that the sum does not contain are ignored.
    pub(super) fn subtract(&mut self, resources: &Resources) {
        let scalars = resources.filter(is_plain_scalar);
        if self.scalars.contains(&scalars) {
            self.scalars.subtract(&scalars);
        }

        for resource in resources.iter().filter(|resource| !is_plain_scalar(resource)) {
            let key = resource.to_proto().encode_to_vec();
            if let Some((_, count)) = self.others.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.others.remove(&key);
                }
            }
        }
    }

    pub(super) fn change(&mut self, resources: &Resources, direction: Direction) {
        match direction {
            Direction::Add => self.add(resources),
            Direction::Subtract => self.subtract(resources),
        }
    }

    /// Returns the sum. A shared volume appears once.
    pub(super) fn total(&self) -> Resources {
        let others = self.others.values().flat_map(|(resource, count)| {
            let is_additive = !resource.shared && matches!(resource.value, Value::Scalar(_));
            std::iter::repeat_n(resource, if is_additive { *count as usize } else { 1 })
        });
        &self.scalars + &Resources::from_unsorted(others)
    }
}

#[cfg(test)]
mod tests {
    use mezzo_types::{Labels, Reservation};

    use super::*;

    fn parse(text: &str) -> Resources {
        Resources::parse(text, "*").expect("resources")
    }

    #[test]
    fn subtracts_equal_parts_independently() {
        let mut sum = Sum::default();
        let parts = ["cpus:1;mem:32;ports:[31000-31001]", "cpus:0.5;ports:[31000-31001]", "mem:1"];
        for part in parts {
            sum.add(&parse(part));
        }
        assert_eq!(sum.total(), parse("cpus:1.5;mem:33;ports:[31000-31001]"));

        sum.subtract(&parse(parts[0]));
        assert_eq!(sum.total(), parse("cpus:0.5;mem:1;ports:[31000-31001]"));

        sum.subtract(&parse(parts[1]));
        sum.subtract(&parse("cpus:7"));
        assert_eq!(sum.total(), parse("mem:1"));

        sum.subtract(&parse(parts[2]));
        assert!(sum.is_empty());
    }

    #[test]
    fn keeps_dynamic_reservations_out_of_flat_list() {
        let reserved = |label: u32| {
            parse("cpus:1").push_reservation(&Reservation {
                role: "a".into(),
                kind: ReservationKind::Dynamic,
                principal: None,
                labels: Labels::new([(label.to_string(), None)]),
            })
        };

        let mut sum = Sum::default();
        for label in [2, 10, 2, 1] {
            sum.add(&reserved(label));
        }
        sum.subtract(&reserved(1));
        assert!(sum.scalars.is_empty());
        assert_eq!(sum.total(), reserved(2) + reserved(2) + reserved(10));
    }
}
