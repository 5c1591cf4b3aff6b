//! Recovery of the total resources and of unacknowledged operations.

use mezzo_proto::storage::v1::OperationRecord;
use mezzo_proto::v1::OperationState;
use mezzo_types::{Now, Resource, ResourceOperation, Resources, Uuid16};

use super::{Operation, Operations, Request};
use crate::effect::{Change, Effect, ViewChange};
use crate::identity::{IdentityState, Startup};
use crate::output::Output;

impl Operations {
    /// Writes the recovered total resources to the checkpoint with a sync, and publishes them for
    /// the agent's HTTP API. The sync is needed because the previous agent process may have died
    /// between writing and syncing its records. A power loss could then undo records that this
    /// process has already acted on.
    pub(crate) fn recover_total(&self, has_records: bool, output: &mut Output) {
        if has_records || !self.total_if_changed().is_empty() {
            output.persist_synced(vec![self.resources_record()]);
        }
        output.view(ViewChange::Total(Box::new(self.total.clone())));
    }

    /// Restores an operation from its checkpoint record. Call [`Self::recover_total`] first.
    /// Returns the number of errors found in the record.
    pub(crate) fn recover(
        &mut self,
        now: Now,
        record: OperationRecord,
        startup: Startup,
        identity: &IdentityState,
        output: &mut Output,
    ) -> u64 {
        let uuid = Uuid16::from_slice(&record.operation_uuid);
        let (Some(uuid), Some(info), Some(latest)) = (uuid, record.info, record.latest) else {
            return 1;
        };

        if latest.state() == OperationState::OperationFinished
            && let Ok(ResourceOperation::Destroy { volumes }) = ResourceOperation::from_proto(&info)
        {
            self.repeat_removal(&volumes, output);
        }
        if startup == Startup::NewAgent {
            output.persist(vec![Change::DeleteOperation(uuid)]);
            return 0;
        }

        let request = Request { uuid, framework_id: record.framework_id, info };
        let mut errors = 0;
        for status in record.updates {
            if !self.enqueue(now, &request, status, output.position()) {
                errors += 1;
            }
        }
        self.insert(Operation { request, latest }, identity, output);
        errors
    }

    /// Repeats the removal of the directories of destroyed volumes, because the agent may have
    /// stopped before it moved them away. Skips volumes that have been created again since.
    fn repeat_removal(&self, destroyed: &Resources, output: &mut Output) {
        let is_recreated =
            |volume: &Resource| self.total.iter().any(|current| same_directory(current, volume));
        let volumes = destroyed.unallocated().filter(|volume| !is_recreated(volume));
        if !volumes.is_empty() {
            output.when_durable(|after| Effect::RemoveVolumes { volumes, after });
        }
    }
}

fn same_directory(a: &Resource, b: &Resource) -> bool {
    a.persistence_id() == b.persistence_id()
        && a.reservation_role() == b.reservation_role()
        && a.disk.as_ref().map(|disk| &disk.source) == b.disk.as_ref().map(|disk| &disk.source)
}
