//! The limits on a principal's operations that wait for an agent.
//!
//! An agent handles the master's messages in order, and syncs its disk for each operation. Without limits, one
//! principal could queue minutes of such work ahead of the launches and kills of all other principals, and fill the
//! memory of master and agent.

use std::collections::BTreeMap;

use mezzo_proto::memory_of;
use mezzo_proto::v1::offer::operation::Type;
use mezzo_types::Uuid16;

use super::Operation;

/// Maximum number of a principal's pending operations on one agent. The value allows a large ACCEPT.
const PENDING_OPERATIONS_MAX: usize = 3000;

/// Size of a principal's pending operations on one agent at which the master refuses the next operation. Master and
/// agent each keep several copies of an operation.
const PENDING_BYTES_MAX: usize = 16 << 20;

/// Number of volumes in a principal's pending operations on one agent at which the master refuses the next CREATE or
/// DESTROY.
const PENDING_VOLUMES_MAX: usize = 256;

/// The operations that this master sent to one agent and that have not ended yet.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The principal of each operation, and the amounts that the operation counts towards the limits. The empty name
    /// stands for callers without a principal.
    by_uuid: BTreeMap<Uuid16, (String, Load)>,
    /// The total load of each principal that has pending operations.
    by_principal: BTreeMap<String, Load>,
}

/// The amounts that count towards the limits.
#[derive(Debug, Default)]
struct Load {
    operations: usize,
    bytes: usize,
    volumes: usize,
}

impl Backlog {
    /// Checks that the principal may send an operation of this kind to the agent now. Only the operations that are
    /// already pending count towards the limits. The new operation does not, so it can succeed even if it exceeds a
    /// limit on its own.
    pub(crate) fn check(&self, principal: Option<&str>, kind: Type) -> Result<(), String> {
        let Some(load) = self.by_principal.get(principal.unwrap_or_default()) else {
            return Ok(());
        };
        let volumes = if creates_or_destroys(kind) { load.volumes } else { 0 };
        for (amount, unit, limit) in [
            (load.operations, "operations", PENDING_OPERATIONS_MAX),
            (load.bytes, "bytes of operations", PENDING_BYTES_MAX),
            (volumes, "volumes to create or destroy", PENDING_VOLUMES_MAX),
        ] {
            if amount >= limit {
                return Err(format!(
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
        let load = Load { operations: 1, bytes: memory_of(&operation.info), volumes };
        let principal = principal.unwrap_or_default().to_owned();
        let total = self.by_principal.entry(principal.clone()).or_default();
        total.operations += load.operations;
        total.bytes += load.bytes;
        total.volumes += load.volumes;
        self.by_uuid.insert(operation.uuid, (principal, load));
    }

    /// Stops counting the operation, if it is still counted.
    pub(super) fn remove(&mut self, uuid: &Uuid16) {
        let Some((principal, load)) = self.by_uuid.remove(uuid) else { return };
        let Some(total) = self.by_principal.get_mut(&principal) else { return };
        total.operations -= load.operations;
        total.bytes -= load.bytes;
        total.volumes -= load.volumes;
        if total.operations == 0 {
            self.by_principal.remove(&principal);
        }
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
            let (agent, info) = (AgentId::from("agent"), v1::offer::Operation::default());
            let order = LaunchPosition { term: 1, sequence: 1 };
            let operation = Operation::begin(*uuid, None, agent, info, Vec::new(), order);
            backlog.add(Some("alice"), &operation);
        }
        let refused = backlog.check(Some("alice"), Type::Reserve).expect_err("at the limit");
        assert!(refused.contains("3000 operations"), "{refused}");
        backlog.check(Some("bob"), Type::Reserve).expect("another principal");

        backlog.remove(&uuids[0]);
        backlog.check(Some("alice"), Type::Reserve).expect("one operation has ended");
        for uuid in &uuids {
            backlog.remove(uuid);
        }
        assert!(backlog.by_principal.is_empty());
    }
}
