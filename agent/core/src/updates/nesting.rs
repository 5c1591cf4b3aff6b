//! Limits the nesting of statuses that executors send.

use mezzo_proto::v1;

/// Maximum number of nested `parent` ids in a status's container id. Protobuf decoders limit the
/// nesting depth. The agent wraps a status in more messages than the executor did, so a status that
/// the agent could decode might be too deep for the master. Mesos nests containers only one or two
/// levels deep. The agent replaces a deeper id with that of the executor's container.
const PARENTS_MAX: usize = 8;

/// Cuts the chain of `parent` ids in the status's container id after [`PARENTS_MAX`] levels. No
/// other part of a status can nest without limit.
pub(crate) fn limit_nesting(status: &mut v1::TaskStatus) {
    let mut id =
        status.container_status.as_mut().and_then(|container| container.container_id.as_mut());
    for _ in 0..PARENTS_MAX {
        id = id.and_then(|id| id.parent.as_deref_mut());
    }
    if let Some(id) = id {
        id.parent = None;
    }
}
