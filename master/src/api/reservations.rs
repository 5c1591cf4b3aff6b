//! Converts operator calls such as RESERVE_RESOURCES to the offer operations that frameworks use.

use mezzo_master_core::Refusal;
use mezzo_proto::v1;
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::Type;
use mezzo_proto::v1::offer::Operation;
use mezzo_proto::v1::offer::operation::{self, Type as OperationType};

/// Returns whether the call is a resource operation, such as RESERVE_RESOURCES. Such a call gets
/// HTTP 202, because the agent applies it later.
pub(super) fn is_operation(call: &Call) -> bool {
    matches!(
        call.r#type(),
        Type::ReserveResources
            | Type::UnreserveResources
            | Type::CreateVolumes
            | Type::DestroyVolumes
            | Type::GrowVolume
            | Type::ShrinkVolume
    )
}

/// Returns the agent and the operation of a call.
///
/// # Errors
/// A field that the call's type requires is missing.
pub(crate) fn operation_of(call: Call) -> Result<(v1::AgentId, Operation), Refusal> {
    let of_type =
        |kind: OperationType| Operation { r#type: Some(kind as i32), ..Operation::default() };
    Ok(match call.r#type() {
        Type::ReserveResources => {
            let body =
                call.reserve_resources.ok_or_else(|| Refusal::missing("reserve_resources"))?;
            let reserve = operation::Reserve { source: body.source, resources: body.resources };
            (body.agent_id, Operation { reserve: Some(reserve), ..of_type(OperationType::Reserve) })
        }
        Type::UnreserveResources => {
            let body =
                call.unreserve_resources.ok_or_else(|| Refusal::missing("unreserve_resources"))?;
            let unreserve = operation::Unreserve { resources: body.resources };
            (
                body.agent_id,
                Operation { unreserve: Some(unreserve), ..of_type(OperationType::Unreserve) },
            )
        }
        Type::CreateVolumes => {
            let body = call.create_volumes.ok_or_else(|| Refusal::missing("create_volumes"))?;
            let create = operation::Create { volumes: body.volumes };
            (body.agent_id, Operation { create: Some(create), ..of_type(OperationType::Create) })
        }
        Type::DestroyVolumes => {
            let body = call.destroy_volumes.ok_or_else(|| Refusal::missing("destroy_volumes"))?;
            let destroy = operation::Destroy { volumes: body.volumes };
            (body.agent_id, Operation { destroy: Some(destroy), ..of_type(OperationType::Destroy) })
        }
        Type::GrowVolume => {
            let body = call.grow_volume.ok_or_else(|| Refusal::missing("grow_volume"))?;
            let agent = body.agent_id.ok_or_else(|| Refusal::missing("grow_volume.agent_id"))?;
            let grow = operation::GrowVolume { volume: body.volume, addition: body.addition };
            (
                agent,
                Operation {
                    grow_volume: Some(Box::new(grow)),
                    ..of_type(OperationType::GrowVolume)
                },
            )
        }
        Type::ShrinkVolume => {
            let body = call.shrink_volume.ok_or_else(|| Refusal::missing("shrink_volume"))?;
            let agent = body.agent_id.ok_or_else(|| Refusal::missing("shrink_volume.agent_id"))?;
            let shrink = operation::ShrinkVolume { volume: body.volume, subtract: body.subtract };
            (
                agent,
                Operation {
                    shrink_volume: Some(Box::new(shrink)),
                    ..of_type(OperationType::ShrinkVolume)
                },
            )
        }
        _ => return Err(Refusal::missing("type")),
    })
}
