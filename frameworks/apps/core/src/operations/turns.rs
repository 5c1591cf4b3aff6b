//! The order in which the operations of one project or app run.
//!
//! If an instance stays down, the waiting moves and backups that would stop further instances of
//! its app fail.

use std::collections::BTreeSet;

use mezzo_apps_model::backup::{OperationKind, OperationPhase};

use super::operation::RunningOperation;

/// The operations ahead of the next operation. Each role has its own storage and volumes, and must
/// not be able to block another role.
///
/// Restores do not wait for the start of each other's apps. An app may become ready only with a
/// database or a quorum whose restore comes later.
#[derive(Default)]
pub(super) struct Turns {
    /// The roles in which an earlier operation is active.
    busy: BTreeSet<String>,
    /// The roles in which such an operation does more than await the apps of a restore.
    working: BTreeSet<String>,
    /// The roles that have a restore before its switch, which need not wait for those apps.
    restoring: BTreeSet<String>,
}

impl Turns {
    /// Starts before the first of `operations`.
    pub fn of(operations: &[RunningOperation]) -> Turns {
        // A restore behind another kind of operation cannot begin before the apps have started.
        let reachable = operations
            .iter()
            .take_while(|own| is_restore(own) || own.phase() != OperationPhase::Queued);
        let pending = reachable.filter(|operation| {
            is_restore(operation) && !operation.phase().has_ended() && !awaits_apps(operation)
        });
        let restoring = pending.map(|operation| operation.set().role.clone()).collect();
        Turns { restoring, ..Turns::default() }
    }

    /// Returns whether the next operation may run.
    pub fn admits(&self, operation: &RunningOperation) -> bool {
        let ahead = if is_restore(operation) { &self.working } else { &self.busy };
        !operation.work().is_exclusive() || !ahead.contains(&operation.set().role)
    }

    /// Returns whether the apps that an operation awaits may lack the data of a later restore.
    pub fn excuses(&self, operation: &RunningOperation) -> bool {
        awaits_apps(operation) && self.restoring.contains(&operation.set().role)
    }

    /// Passes an operation that has been reviewed.
    pub fn add(&mut self, operation: &RunningOperation) {
        if !operation.is_active() || !operation.work().is_exclusive() {
            return;
        }

        self.busy.insert(operation.set().role.clone());
        if !awaits_apps(operation) {
            self.working.insert(operation.set().role.clone());
        }
    }
}

fn is_restore(operation: &RunningOperation) -> bool {
    operation.kind() == OperationKind::Restore
}

fn awaits_apps(operation: &RunningOperation) -> bool {
    is_restore(operation) && operation.phase() == OperationPhase::Starting
}
