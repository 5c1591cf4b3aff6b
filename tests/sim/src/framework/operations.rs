//! Offer operations of simulated frameworks: reserving resources, and creating, using and
//! destroying volumes.

use mezzo_proto::v1;
use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::offer::operation::{self, Type};
use mezzo_types::{ResourceOperation, Resources};

use super::Framework;

/// Maximum number of operations that a framework requests in a run.
const OPERATIONS_MAX: u64 = 60;

impl Framework {
    /// Generates a list of random offer operations, such as RESERVE and CREATE. `unused` holds the
    /// offer's unused resources. It is updated after each operation, so that the next operation can
    /// build on the result.
    pub(super) fn random_operations(&mut self, unused: &mut Vec<v1::Resource>) -> Vec<Operation> {
        let mut operations = Vec::new();
        if self.role == "*" || !self.rng.chance(60) {
            return operations;
        }

        for _ in 0..self.rng.between(1, 4) {
            if self.next_operation >= OPERATIONS_MAX {
                break;
            }
            let Some(mut operation) = self.random_operation(unused) else { continue };
            self.next_operation += 1;
            let Some(converted) = apply_operation(unused, &operation) else { continue };

            // A resized volume can only be used in a later ACCEPT, so after a resize hide the
            // volumes from the remaining operations.
            let resizes = operation.grow_volume.is_some() || operation.shrink_volume.is_some();
            *unused = if resizes { without_volumes(&converted) } else { converted };

            if self.rng.chance(60) {
                let id = format!("o{}", self.next_operation);
                self.pending_operations.insert(id.clone());
                operation.id = Some(v1::OperationId { value: id });
            }
            operations.push(operation);
        }
        operations
    }

    fn random_operation(&mut self, unused: &[v1::Resource]) -> Option<Operation> {
        let of_type = |kind: Type| Operation { r#type: Some(kind as i32), ..Operation::default() };
        let resource = self.rng.pick(unused)?.clone();
        let dynamic = resource
            .reservations
            .last()
            .is_some_and(|top| top.r#type() == v1::resource::reservation_info::Type::Dynamic);
        let persistence = resource.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
        let amount = resource.scalar.as_ref().map_or(0.0, |scalar| scalar.value);
        let with_amount = |amount: f64| v1::Resource {
            scalar: Some(v1::value::Scalar { value: amount }),
            ..resource.clone()
        };

        if persistence.is_some() && dynamic {
            return Some(match self.rng.between(0, 3) {
                0 => Operation {
                    destroy: Some(operation::Destroy { volumes: vec![resource] }),
                    ..of_type(Type::Destroy)
                },
                1 if amount > 2.0 => Operation {
                    shrink_volume: Some(Box::new(operation::ShrinkVolume {
                        volume: resource,
                        subtract: v1::value::Scalar { value: 1.0 },
                    })),
                    ..of_type(Type::ShrinkVolume)
                },
                _ => return None,
            });
        }
        if persistence.is_some() || resource.scalar.is_none() {
            return None;
        }

        if !dynamic {
            let mut reserved =
                with_amount(amount.min(if resource.name == "disk" { 50.0 } else { 0.5 }));
            if amount <= 0.0 || !resource.reservations.is_empty() {
                return None;
            }
            reserved.reservations.push(v1::resource::ReservationInfo {
                r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
                role: Some(self.role.to_owned()),
                ..Default::default()
            });
            let reserve = operation::Reserve { source: Vec::new(), resources: vec![reserved] };
            return Some(Operation { reserve: Some(reserve), ..of_type(Type::Reserve) });
        }

        if resource.name != "disk" || self.rng.chance(30) {
            let unreserve = operation::Unreserve { resources: vec![resource] };
            return Some(Operation { unreserve: Some(unreserve), ..of_type(Type::Unreserve) });
        }

        let mut volume = with_amount((amount / 2.0).ceil());
        volume.disk = Some(Box::new(v1::resource::DiskInfo {
            persistence: Some(v1::resource::disk_info::Persistence {
                // Choose from only a few persistence ids, so that ids are reused.
                id: format!("{}-{}", self.role, self.rng.between(1, 4)),
                principal: None,
            }),
            volume: Some(v1::Volume {
                mode: v1::volume::Mode::Rw as i32,
                container_path: "data".to_owned(),
                ..v1::Volume::default()
            }),
            source: None,
        }));
        let create = operation::Create { volumes: vec![volume] };
        Some(Operation { create: Some(create), ..of_type(Type::Create) })
    }

    /// Randomly takes an offered volume for a task.
    pub(super) fn take_volume(&mut self, unused: &mut Vec<v1::Resource>) -> Option<v1::Resource> {
        let is_volume = |resource: &v1::Resource| {
            resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())
        };
        let index = unused.iter().position(is_volume)?;
        if self.rng.chance(60) { Some(unused.remove(index)) } else { None }
    }
}

fn apply_operation(unused: &[v1::Resource], operation: &Operation) -> Option<Vec<v1::Resource>> {
    let resources = Resources::from_proto(unused).ok()?;
    let operation = ResourceOperation::from_proto(operation).ok()?;
    Some(resources.convert(&operation.conversions()).ok()?.to_proto())
}

fn without_volumes(resources: &[v1::Resource]) -> Vec<v1::Resource> {
    let is_not_volume = |resource: &&v1::Resource| {
        resource.disk.as_ref().is_none_or(|disk| disk.persistence.is_none())
    };
    resources.iter().filter(is_not_volume).cloned().collect()
}
