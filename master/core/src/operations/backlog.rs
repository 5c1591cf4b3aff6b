//! The limits on a principal's operations that wait for an agent.
//!
//! An agent handles the master's messages in order, and syncs its disk for each operation. Without
//! limits, one principal could queue minutes of such work ahead of the launches and kills of all
//! other principals, and fill the memory of master and agent.

use std::collections::BTreeMap;

use mezzo_limits::Budget;
use mezzo_proto::memory_of;
use mezzo_proto::v1::offer::operation::Type;
use mezzo_types::{Principal, Uuid16};

use super::Operation;
use crate::refusal::{Refusal, conflict};

/// Maximum number of a principal's pending operations on one agent. The value allows a large
/// ACCEPT. An operation is pending until the agent confirms it, and the calls of operators count
/// too.
const PENDING_OPERATIONS_MAX: usize = 3000;

/// Size of a principal's pending operations on one agent at which the master refuses the next
/// operation. Master and agent each keep several copies of an operation.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// Number of volumes in a principal's pending operations on one agent at which the master refuses
/// the next CREATE or DESTROY.
const PENDING_VOLUMES_MAX: usize = 256;

/// The operations that this master sent to one agent and that have not ended yet.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The principal, the size in bytes and the number of volumes of each operation.
    by_uuid: BTreeMap<Uuid16, (Option<Principal>, usize, usize)>,
    operations: Budget<Option<Principal>>,
    bytes: Budget<Option<Principal>>,
    volumes: Budget<Option<Principal>>,
}

impl Backlog {
    /// Checks that the principal may send an operation of this kind to the agent now. Only the
    /// operations that are already pending count towards the limits. The new operation does not, so
    /// it can succeed even if it exceeds a limit on its own.
    pub(crate) fn check(&self, principal: Option<&str>, kind: Type) -> Result<(), Refusal> {
        let principal = principal.and_then(Principal::non_empty);
        let volumes = if creates_or_destroys(kind) { self.volumes.usage(&principal) } else { 0 };
        for (amount, unit, limit) in [
            (self.operations.usage(&principal), "operations", PENDING_OPERATIONS_MAX),
            (self.bytes.usage(&principal), "bytes of operations", PENDING_BYTES_MAX),
            (volumes, "volumes to create or destroy", PENDING_VOLUMES_MAX),
        ] {
            if amount >= limit {
                return Err(conflict!(
                    "this principal has {amount} {unit} pending on the agent: the limit is {limit}; try again after \
                     the agent has caught up"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, principal: Option<&str>, operation: &Operation) {
        // CREATE and DESTROY have one step for each volume.
        let volumes =
            if creates_or_destroys(operation.info.r#type()) { operation.steps.len() } else { 0 };
        let bytes = memory_of(&operation.info);
        let principal = principal.and_then(Principal::non_empty);
        self.operations.take(&principal, 1);
        self.bytes.take(&principal, bytes);
        self.volumes.take(&principal, volumes);
        self.by_uuid.insert(operation.uuid, (principal, bytes, volumes));
    }

    /// Stops counting the operation, if it is still counted.
    pub(super) fn remove(&mut self, uuid: &Uuid16) {
        let Some((principal, bytes, volumes)) = self.by_uuid.remove(uuid) else { return };
        self.operations.release(&principal, 1);
        self.bytes.release(&principal, bytes);
        self.volumes.release(&principal, volumes);
    }
}

fn creates_or_destroys(kind: Type) -> bool {
    matches!(kind, Type::Create | Type::Destroy)
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1;
    use mezzo_types::AgentId;

    use super::*;
    use crate::operations::Operations;
    use crate::tasks::LaunchPosition;

    #[test]
    fn limits_number_of_pending_operations_per_principal() {
        let mut table = Operations::default();
        let uuids = Vec::from_iter((0..PENDING_OPERATIONS_MAX).map(|_| table.next_uuid(1)));
        let mut backlog = Backlog::default();
        for uuid in &uuids {
            backlog.check(Some("alice"), Type::Reserve).expect("below the limit");
            let agent = AgentId::from("agent");
            let info = v1::offer::Operation::default();
            let order = LaunchPosition { term: 1, sequence: 1 };
            let operation = Operation::begin(*uuid, None, agent, info, Vec::new(), order);
            backlog.add(Some("alice"), &operation);
        }

        let refused = backlog.check(Some("alice"), Type::Reserve).expect_err("at the limit");
        assert!(refused.message.contains("3000 operations"), "{refused}");
        backlog.check(Some("bob"), Type::Reserve).expect("another principal");

        backlog.remove(&uuids[0]);
        backlog.check(Some("alice"), Type::Reserve).expect("one operation has ended");
        for uuid in &uuids {
            backlog.remove(uuid);
        }
        assert_eq!(backlog.operations.holders() + backlog.bytes.holders(), 0);
    }
}
