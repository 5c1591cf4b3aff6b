//! Operations on the agent's resources: reservations and volumes. Resizes of tasks have their own
//! steps, in `resize`.
//!
//! Reservations and volumes outlive tasks, frameworks, reboots and even the agent's membership. The
//! agent applies an operation in these steps:
//!
//! 1. Validate the operation against the agent's total resources. Drop it if the resources that it
//!    needs are missing.
//! 2. Create the directories of new volumes. Later operations, and the messages that depend on
//!    them, wait meanwhile.
//! 3. Sync the new total, the operation and its update to disk in a single write.
//! 4. Move the directories of destroyed volumes away. Recovery repeats this step for unacknowledged
//!    operations, so that a later volume with the same name never finds old data.
//! 5. Send the update until it is acknowledged.

mod error;
mod resize;
mod table;

use std::collections::BTreeSet;

use bytes::Bytes;
use mezzo_proto::internal::v1::{AcknowledgeOperation, ApplyOperation};
use mezzo_proto::storage::v1::OperationRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_types::{Now, Resource, ResourceOperation, Resources, Uuid16};

pub(crate) use self::error::OperationError;
pub(crate) use self::resize::Resizes;
pub(crate) use self::table::Operations;
use self::table::{Request, ValidatedOperation};
use crate::core::Core;
use crate::effect::{Change, Effect};
use crate::identity::Startup;
use crate::input::LinkId;
use crate::views::has_view;

impl Core {
    /// Applies an operation, unless it is a duplicate.
    pub(crate) fn apply_operation(&mut self, now: Now, link: LinkId, apply: ApplyOperation) {
        self.identity.advance(apply.position.unwrap_or_default());
        let (Some(uuid), Some(info)) = (Uuid16::from_slice(&apply.operation_uuid), apply.info)
        else {
            self.skip_malformed(link, "received a malformed operation");
            return;
        };
        if self.operations.contains(uuid) || self.resizes.contains(uuid) {
            self.statistics.operations_repeated += 1;
            self.output.persist(vec![self.identity.last_launch_record()]);
            return;
        }

        let request = Request { uuid, framework_id: apply.framework_id, info };
        if request.info.resize.is_some() {
            self.begin_resize(now, request);
            return;
        }

        let validated = match self.validate_operation(&request.info) {
            Ok(validated) => validated,
            Err(failure) => {
                self.complete_operation(now, request, Err(failure));
                return;
            }
        };

        if let ResourceOperation::Create { volumes } = &validated.operation {
            let volumes = volumes.clone();
            self.output.when_durable(|after| Effect::MakeVolumes {
                operation: uuid,
                volumes,
                after,
            });
            self.operations.begin_creating(request, validated);
        } else {
            self.complete_operation(now, request, Ok(validated));
        }
    }

    fn validate_operation(
        &self,
        info: &v1::offer::Operation,
    ) -> Result<ValidatedOperation, OperationError> {
        if self.departure.has_begun() {
            return Err(OperationError::Leaving);
        }
        let operation = ResourceOperation::from_proto(info)?.unallocated();
        // A full disk rejects every operation except DESTROY, which frees disk space.
        if let Some(shortage) = self.problems.full_disk()
            && !matches!(operation, ResourceOperation::Destroy { .. })
        {
            return Err(OperationError::Host { message: shortage.to_owned() });
        }

        let total = self.operations.total().convert(&operation.conversions());
        let total = total.map_err(OperationError::NotApplicable)?;

        // Reject a volume that already exists. The master checks this too, but assumes that its
        // earlier DESTROY operations succeed. Creating the volume again would read its directory,
        // which a task can keep locked for hours.
        if let ResourceOperation::Create { volumes } = &operation
            && let Some((id, role)) = conflicting_volume_key(self.operations.total(), volumes)
        {
            return Err(OperationError::VolumeExists { id: id.to_owned(), role: role.to_owned() });
        }

        let used = match &operation {
            ResourceOperation::Destroy { volumes } => volumes.iter().find_map(|volume| {
                Some((volume, self.volume_holder(volume).or_else(|| self.volume_viewer(volume))?))
            }),
            ResourceOperation::Shrink { volume, .. } => {
                Some(volume).zip(self.volume_viewer(volume))
            }
            _ => None,
        };
        if let Some((volume, task)) = used {
            let volume = Box::new(volume.clone());
            return Err(OperationError::VolumeInUse { task: task.to_owned(), volume });
        }

        Ok(ValidatedOperation { operation, total })
    }

    /// Returns the id of a live task that has a view of the volume. The master does not know about
    /// this use.
    fn volume_viewer(&self, volume: &Resource) -> Option<&str> {
        let mut tasks =
            self.tasks.iter().filter(|(_, task)| task.is_command() && !task.has_ended());
        tasks.find(|(_, task)| has_view(task.info(), volume)).map(|(key, _)| key.1.as_str())
    }

    /// Returns the id of a live task or an executor that has the volume among its resources.
    fn volume_holder(&self, volume: &Resource) -> Option<&str> {
        let tasks = self.tasks.iter().filter(|(_, task)| !task.has_ended());
        let tasks = tasks.map(|(key, task)| (key.1.as_str(), &task.info().resources));
        let executors = self
            .executors
            .iter()
            .map(|(key, executor)| (key.1.as_str(), &executor.info().resources));
        tasks.chain(executors).find_map(|(id, resources)| {
            let resources = Resources::from_proto(resources).unwrap_or_default();
            resources.unallocated().contains_resource(volume).then_some(id)
        })
    }

    pub(crate) fn volumes_made(
        &mut self,
        now: Now,
        uuid: Uuid16,
        outcome: Result<(), OperationError>,
    ) {
        let Some((request, validated)) = self.operations.finish_creating(uuid) else { return };
        self.complete_operation(now, request, outcome.map(|()| validated));
        self.register_if_ready();
        self.dispatch_deferred(now);
    }

    fn complete_operation(
        &mut self,
        now: Now,
        request: Request,
        outcome: Result<ValidatedOperation, OperationError>,
    ) {
        let status = self.operation_status(&request, outcome.as_ref().err());
        self.operations.complete(
            now,
            request,
            status,
            outcome.ok(),
            &self.identity,
            &mut self.output,
        );
    }

    /// Returns and counts the terminal status of an operation.
    fn operation_status(
        &mut self,
        request: &Request,
        error: Option<&OperationError>,
    ) -> v1::OperationStatus {
        let state = error.map_or(OperationState::OperationFinished, OperationError::state);
        *self.statistics.operations_ended.entry(state).or_default() += 1;
        v1::OperationStatus {
            operation_id: request.info.id.clone(),
            state: state as i32,
            message: error.map(ToString::to_string),
            uuid: Some(v1::Uuid { value: Bytes::copy_from_slice(self.ids.next_uuid().as_bytes()) }),
            agent_id: self.identity.id().cloned(),
            ..v1::OperationStatus::default()
        }
    }

    /// Restores an operation from its checkpoint record.
    pub(crate) fn recover_operation(
        &mut self,
        now: Now,
        mut record: OperationRecord,
        startup: Startup,
    ) {
        let pending_resize =
            record.info.take_if(|info| info.resize.is_some() && record.latest.is_none());
        match pending_resize.zip(Uuid16::from_slice(&record.operation_uuid)) {
            Some((_, uuid)) if startup == Startup::NewAgent => {
                self.output.persist(vec![Change::DeleteOperation(uuid)]);
            }
            Some((info, uuid)) => {
                self.resizes.insert(Request { uuid, framework_id: record.framework_id, info });
            }
            None => {
                self.statistics.recovery_errors +=
                    self.operations.recover(now, record, startup, &self.identity, &mut self.output);
            }
        }
    }

    pub(crate) fn acknowledge_operation(&mut self, now: Now, message: &AcknowledgeOperation) {
        match self.operations.acknowledge(now, message, &mut self.output) {
            Some(_) => self.statistics.operation_acknowledgements_valid += 1,
            None => self.statistics.operation_acknowledgements_invalid += 1,
        }
    }
}

/// Returns the [key](Resource::volume_key) of the first volume in `volumes` whose key is already
/// used in `total`.
fn conflicting_volume_key<'a>(
    total: &'a Resources,
    volumes: &'a Resources,
) -> Option<(&'a str, &'a str)> {
    let taken: BTreeSet<_> = total.iter().filter_map(Resource::volume_key).collect();
    volumes.iter().filter_map(Resource::volume_key).find(|key| taken.contains(key))
}
