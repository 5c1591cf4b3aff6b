//! Builders for offer operations. [`crate::Calls::accept`] applies operations in order, so each
//! operation sees the result of those before it.
//!
//! The master reports the status of an operation only if it has an id; see [`with_id`]. Launches
//! are reported through task status updates.

use crate::v1;
use crate::v1::offer::Operation;
use crate::v1::offer::operation::{
    Create, CreateDisk, Destroy, DestroyDisk, GrowVolume, Launch, LaunchGroup, Reserve,
    ShrinkVolume, Type, Unreserve,
};

/// Launches independent tasks.
pub fn launch(tasks: impl IntoIterator<Item = v1::TaskInfo>) -> Operation {
    Operation {
        launch: Some(Launch { task_infos: tasks.into_iter().collect() }),
        ..operation_of_type(Type::Launch)
    }
}

/// Launches a task group under one executor. If one task fails, all are killed.
pub fn launch_group(
    executor: v1::ExecutorInfo,
    tasks: impl IntoIterator<Item = v1::TaskInfo>,
) -> Operation {
    let task_group = v1::TaskGroupInfo { tasks: tasks.into_iter().collect() };
    Operation {
        launch_group: Some(Box::new(LaunchGroup { executor, task_group })),
        ..operation_of_type(Type::LaunchGroup)
    }
}

/// Reserves resources. `resources` must already contain the new reservation; add it with
/// [`crate::resource::reserved`].
pub fn reserve(resources: impl IntoIterator<Item = v1::Resource>) -> Operation {
    Operation {
        reserve: Some(Reserve { source: Vec::new(), resources: resources.into_iter().collect() }),
        ..operation_of_type(Type::Reserve)
    }
}

/// Moves a reservation to another role. `source` has the current reservation and `resources` has
/// the new reservation.
pub fn reserve_from(
    source: impl IntoIterator<Item = v1::Resource>,
    resources: impl IntoIterator<Item = v1::Resource>,
) -> Operation {
    Operation {
        reserve: Some(Reserve {
            source: source.into_iter().collect(),
            resources: resources.into_iter().collect(),
        }),
        ..operation_of_type(Type::Reserve)
    }
}

/// Unreserves resources. If they have a stack of refined reservations, removes only the last
/// reservation. Pass the resources with their current reservations.
pub fn unreserve(resources: impl IntoIterator<Item = v1::Resource>) -> Operation {
    Operation {
        unreserve: Some(Unreserve { resources: resources.into_iter().collect() }),
        ..operation_of_type(Type::Unreserve)
    }
}

/// Makes persistent volumes out of reserved disk, see [`crate::resource::volume`].
pub fn create(volumes: impl IntoIterator<Item = v1::Resource>) -> Operation {
    Operation {
        create: Some(Create { volumes: volumes.into_iter().collect() }),
        ..operation_of_type(Type::Create)
    }
}

/// Destroys persistent volumes and their data.
pub fn destroy(volumes: impl IntoIterator<Item = v1::Resource>) -> Operation {
    Operation {
        destroy: Some(Destroy { volumes: volumes.into_iter().collect() }),
        ..operation_of_type(Type::Destroy)
    }
}

/// Grows a volume by `addition`, which must have the same reservation.
pub fn grow_volume(volume: v1::Resource, addition: v1::Resource) -> Operation {
    Operation {
        grow_volume: Some(Box::new(GrowVolume { volume, addition })),
        ..operation_of_type(Type::GrowVolume)
    }
}

/// Shrinks a volume by `subtract_mb` megabytes.
pub fn shrink_volume(volume: v1::Resource, subtract_mb: f64) -> Operation {
    let subtract = v1::value::Scalar { value: subtract_mb };
    Operation {
        shrink_volume: Some(Box::new(ShrinkVolume { volume, subtract })),
        ..operation_of_type(Type::ShrinkVolume)
    }
}

/// Makes a disk out of a resource provider's raw storage.
pub fn create_disk(
    source: v1::Resource,
    target: v1::resource::disk_info::source::Type,
    profile: Option<String>,
) -> Operation {
    Operation {
        create_disk: Some(Box::new(CreateDisk {
            source,
            target_type: target as i32,
            target_profile: profile,
        })),
        ..operation_of_type(Type::CreateDisk)
    }
}

/// Turns a resource provider's disk into raw storage again.
pub fn destroy_disk(source: v1::Resource) -> Operation {
    Operation {
        destroy_disk: Some(Box::new(DestroyDisk { source })),
        ..operation_of_type(Type::DestroyDisk)
    }
}

/// Sets the operation's id, so that its status is reported as [`crate::Event::OperationUpdate`].
/// Launches cannot have an id.
pub fn with_id(operation: Operation, id: impl Into<String>) -> Operation {
    Operation { id: Some(v1::OperationId { value: id.into() }), ..operation }
}

fn operation_of_type(kind: Type) -> Operation {
    Operation { r#type: Some(kind as i32), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{reserved, scalar, volume};

    #[test]
    fn each_operation_has_its_type_and_its_body() {
        let disk = || reserved(scalar("disk", 10.0), "r", None);
        let volume = || volume(disk(), "v", "path");
        let check = |operation: Operation, kind: Type| {
            assert_eq!(operation.r#type(), kind);
            let bodies = [
                operation.launch.is_some(),
                operation.launch_group.is_some(),
                operation.reserve.is_some(),
                operation.unreserve.is_some(),
                operation.create.is_some(),
                operation.destroy.is_some(),
                operation.grow_volume.is_some(),
                operation.shrink_volume.is_some(),
                operation.create_disk.is_some(),
                operation.destroy_disk.is_some(),
            ];
            assert_eq!(bodies.iter().filter(|is_set| **is_set).count(), 1, "{operation:?}");
        };

        check(launch([]), Type::Launch);
        check(launch_group(v1::ExecutorInfo::default(), []), Type::LaunchGroup);
        check(reserve([disk()]), Type::Reserve);
        check(reserve_from([disk()], [disk()]), Type::Reserve);
        check(unreserve([disk()]), Type::Unreserve);
        check(create([volume()]), Type::Create);
        check(destroy([volume()]), Type::Destroy);
        check(grow_volume(volume(), disk()), Type::GrowVolume);
        check(shrink_volume(volume(), 1.0), Type::ShrinkVolume);
        let mount = v1::resource::disk_info::source::Type::Mount;
        check(create_disk(disk(), mount, None), Type::CreateDisk);
        check(destroy_disk(disk()), Type::DestroyDisk);

        let id = with_id(reserve([disk()]), "op-1").id.map(|id| id.value);
        assert_eq!(id.as_deref(), Some("op-1"));
    }
}
