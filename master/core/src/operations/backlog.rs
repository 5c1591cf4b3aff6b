//! The limit on volumes that wait for an agent to create or destroy them.
//!
//! An agent handles the master's messages in order, and syncs its disk for each CREATE and DESTROY. Without a limit,
//! one principal could queue minutes of such work ahead of the launches and kills of all other principals.

use mezzo_types::{ResourceOperation, Uuid16};

use super::{Operation, Operations};

/// Number of volumes in a principal's pending operations on one agent at which the master refuses the next CREATE or
/// DESTROY. The new operation does not count, so that an operation of any size can succeed.
const PENDING_VOLUMES_MAX: usize = 256;

/// The CREATE and DESTROY operations that this master sent to one agent, each with the principal that requested it.
/// Operations that have ended stay in the list until the next operation is added.
#[derive(Debug, Default)]
pub(crate) struct Backlog(Vec<(Uuid16, Option<String>)>);

impl Backlog {
    /// Checks that the principal may send this operation to the agent now.
    pub(crate) fn check(
        &self,
        table: &Operations,
        principal: Option<&str>,
        operation: &ResourceOperation,
    ) -> Result<(), String> {
        if !creates_or_destroys(operation) {
            return Ok(());
        }
        // CREATE and DESTROY have one step for each volume.
        let volumes: usize = self
            .0
            .iter()
            .filter(|(_, owner)| owner.as_deref() == principal)
            .filter_map(|(uuid, _)| pending(table, uuid))
            .map(|earlier| earlier.steps.len())
            .sum();
        if volumes < PENDING_VOLUMES_MAX {
            return Ok(());
        }
        Err(format!(
            "the agent has yet to create or destroy {volumes} volumes for this principal: the limit is \
             {PENDING_VOLUMES_MAX}; try again after these operations have finished"
        ))
    }

    /// Adds the operation if it is a CREATE or DESTROY, and removes the operations that have ended.
    pub(super) fn add(
        &mut self,
        table: &Operations,
        principal: Option<&str>,
        operation: &ResourceOperation,
        uuid: Uuid16,
    ) {
        if creates_or_destroys(operation) {
            self.0.retain(|(earlier, _)| pending(table, earlier).is_some());
            self.0.push((uuid, principal.map(str::to_owned)));
        }
    }
}

fn creates_or_destroys(operation: &ResourceOperation) -> bool {
    matches!(operation, ResourceOperation::Create { .. } | ResourceOperation::Destroy { .. })
}

fn pending<'a>(table: &'a Operations, uuid: &Uuid16) -> Option<&'a Operation> {
    table.get(uuid).filter(|operation| !operation.ended())
}
