//! [`Operations`]: the agent's total resources, and the operations whose results are not
//! acknowledged yet.

mod recovery;

use std::collections::BTreeMap;

use bytes::Bytes;
use mezzo_proto::internal::v1::{
    AcknowledgeOperation, AgentOperation, OperationUpdate, agent_to_master,
};
use mezzo_proto::storage::v1::{OperationRecord, ResourcesRecord};
use mezzo_proto::v1;
use mezzo_status_updates::{AcknowledgeOutcome, Effect as StreamEffect, Update, UpdateStreams};
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{Now, Position, Resource, ResourceOperation, Resources, Uuid16};

use crate::config::Config;
use crate::effect::{Change, Effect, ViewChange};
use crate::identity::compatibility::RecoverError;
use crate::identity::{IdentityState, compatibility};
use crate::input::LinkId;
use crate::invariants::Violation;
use crate::output::Output;

#[derive(Debug)]
pub(crate) struct Operations {
    configured: Vec<v1::Resource>,
    /// The configured resources with all finished operations applied.
    total: Resources,
    by_uuid: BTreeMap<Uuid16, Operation>,
    updates: UpdateStreams<Uuid16, PendingOperationUpdate>,
    /// The operation whose volume directories the I/O shell is creating.
    creating: Option<(Request, ValidatedOperation)>,
}

/// An operation as the master requested it.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) uuid: Uuid16,
    /// Empty if an operator requested the operation.
    pub(super) framework_id: String,
    pub(super) info: v1::offer::Operation,
}

/// A valid operation, and the agent's total resources after it.
#[derive(Debug)]
pub(super) struct ValidatedOperation {
    pub(super) operation: ResourceOperation,
    pub(super) total: Resources,
}

#[derive(Debug)]
struct Operation {
    request: Request,
    latest: v1::OperationStatus,
}

/// A status update of an operation that has not been acknowledged yet.
#[derive(Clone, Debug)]
struct PendingOperationUpdate {
    update: Box<OperationUpdate>,
    /// Number of the checkpoint write that stores the update. The update is sent only after that
    /// write is durable.
    after: Position,
}

impl Operations {
    /// Applies the checkpointed reservations and volumes to the configured resources.
    pub(crate) fn new(
        config: &Config,
        record: Option<&ResourcesRecord>,
    ) -> Result<Self, RecoverError> {
        Ok(Operations {
            configured: config.info.resources.clone(),
            total: compatibility::reapply(&config.info.resources, record)?,
            by_uuid: BTreeMap::new(),
            updates: UpdateStreams::new(config.backoff),
            creating: None,
        })
    }

    pub(crate) fn total(&self) -> &Resources {
        &self.total
    }

    /// Returns the agent's total resources, including reservations and volumes, for the `Register`
    /// message. Returns an empty list if they equal the configured resources.
    pub(crate) fn total_if_changed(&self) -> Vec<v1::Resource> {
        let configured = Resources::from_proto(&self.configured).unwrap_or_default();
        if self.total == configured { Vec::new() } else { self.total.to_proto() }
    }

    /// Returns the dynamic reservations and persistent volumes among `resources` that the agent
    /// does not have.
    pub(crate) fn unknown_resources(&self, resources: &Resources) -> Option<Resources> {
        let created_by_operations = resources.unallocated().filter(Resource::is_made_by_operation);
        let unknown =
            created_by_operations.filter(|resource| !self.total.contains_resource(resource));
        (!unknown.is_empty()).then_some(unknown)
    }

    /// Returns the operations for a registration.
    pub(crate) fn list(&self) -> Vec<AgentOperation> {
        let entry = |Operation { request, latest }: &Operation| request.report(Some(latest));
        self.by_uuid.values().map(entry).collect()
    }

    pub(super) fn contains(&self, uuid: Uuid16) -> bool {
        self.by_uuid.contains_key(&uuid)
    }

    pub(crate) fn is_creating_volumes(&self) -> bool {
        self.creating.is_some()
    }

    /// Returns the UUID of the operation that is creating volumes.
    pub(crate) fn creating_uuid(&self) -> Option<Uuid16> {
        self.creating.as_ref().map(|(request, _)| request.uuid)
    }

    pub(super) fn begin_creating(&mut self, request: Request, validated: ValidatedOperation) {
        self.creating = Some((request, validated));
    }

    pub(super) fn finish_creating(
        &mut self,
        uuid: Uuid16,
    ) -> Option<(Request, ValidatedOperation)> {
        self.creating.take_if(|(request, _)| request.uuid == uuid)
    }

    /// Checkpoints the result of an operation and queues its update. For a successful operation,
    /// `validated` is set, and its total replaces the agent's resources.
    pub(super) fn complete(
        &mut self,
        now: Now,
        request: Request,
        status: v1::OperationStatus,
        validated: Option<ValidatedOperation>,
        identity: &IdentityState,
        output: &mut Output,
    ) {
        let mut changes = Vec::new();
        if let Some(validated) = &validated {
            self.total.clone_from(&validated.total);
            changes.push(self.resources_record());
        }
        self.store_result(now, request, status, changes, identity, output);

        let Some(validated) = validated else { return };
        if let ResourceOperation::Destroy { volumes } = validated.operation
            && !volumes.is_empty()
        {
            let after =
                if is_on(Bug::AgentRemovesEarly) { Position::NONE } else { output.position() };
            output.push(Effect::RemoveVolumes { volumes, after });
        }
        output.view(ViewChange::Total(Box::new(validated.total)));
    }

    /// Syncs the result of an operation together with `changes`, and queues its update.
    pub(super) fn store_result(
        &mut self,
        now: Now,
        request: Request,
        status: v1::OperationStatus,
        mut changes: Vec<Change>,
        identity: &IdentityState,
        output: &mut Output,
    ) {
        let queued = self.enqueue(now, &request, status.clone(), output.position().next());
        debug_assert!(queued, "an operation must get exactly one terminal status update");
        let operation = Operation { request, latest: status };
        changes.extend([
            identity.last_launch_record(),
            operation.request.record(Some(&operation.latest)),
        ]);
        output.persist_synced(changes);
        self.insert(operation, identity, output);
    }

    fn insert(&mut self, operation: Operation, identity: &IdentityState, output: &mut Output) {
        output.view(ViewChange::Operation(Box::new(operation.view(identity.id()))));
        self.by_uuid.insert(operation.request.uuid, operation);
    }

    /// Queues an operation's status update for sending. Returns `false` if the status has no valid
    /// uuid, or if the operation has another update already.
    fn enqueue(
        &mut self,
        now: Now,
        request: &Request,
        status: v1::OperationStatus,
        after: Position,
    ) -> bool {
        let Some(uuid) = status.uuid.as_ref().and_then(|uuid| Uuid16::from_slice(&uuid.value))
        else {
            return false;
        };
        let update = OperationUpdate {
            framework_id: request.framework_id.clone(),
            operation_uuid: request.uuid_bytes(),
            status: Some(status),
        };
        let body = PendingOperationUpdate { update: Box::new(update), after };
        self.updates.push(now, request.uuid, Update { uuid, terminal: true, body }).is_ok()
    }

    /// Forgets an operation once its status update is acknowledged. Returns `None` if the uuid does
    /// not match.
    pub(super) fn acknowledge(
        &mut self,
        now: Now,
        message: &AcknowledgeOperation,
        output: &mut Output,
    ) -> Option<AcknowledgeOutcome> {
        let uuid = Uuid16::from_slice(&message.operation_uuid)?;
        let status_uuid = Uuid16::from_slice(&message.status_uuid)?;
        let outcome = self.updates.acknowledge(now, &uuid, status_uuid).ok()?;
        if outcome == AcknowledgeOutcome::Closed {
            self.by_uuid.remove(&uuid);
            output.persist(vec![Change::DeleteOperation(uuid)]);
            output.view(ViewChange::OperationGone(uuid));
        }
        Some(outcome)
    }

    pub(crate) fn pause_updates(&mut self) {
        self.updates.disconnected();
    }

    pub(crate) fn resume_updates(&mut self, now: Now) {
        self.updates.connected(now);
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        self.updates.handle_timeout(now);
    }

    pub(crate) fn next_retry(&self) -> Option<u64> {
        self.updates.poll_timeout()
    }

    /// Sends operation status updates to the master when they are due, either for the first time or
    /// as a retry.
    pub(crate) fn forward(&mut self, link: Option<LinkId>, output: &mut Output) {
        while let Some(StreamEffect::Send { update, .. }) = self.updates.poll_effect() {
            let Some(link) = link else { continue };
            let PendingOperationUpdate { update, after } = update.body;
            output.send_after(link, agent_to_master::Message::OperationUpdate(update), after);
        }
    }

    fn resources_record(&self) -> Change {
        Change::PutResources(Box::new(ResourcesRecord {
            total: self.total.to_proto(),
            configured: self.configured.clone(),
        }))
    }

    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        self.updates.check_invariants()?;
        if let Some(uuid) =
            self.by_uuid.keys().find(|uuid| self.updates.pending(uuid).next().is_none())
        {
            return Err(Violation::OperationWithoutUpdate(*uuid));
        }
        if self.updates.len() != self.by_uuid.len() {
            return Err(Violation::StrayOperation);
        }

        let configured = Resources::from_proto(&self.configured).unwrap_or_default();
        if self.total.quantities() != configured.quantities() {
            return Err(Violation::Total(self.total.to_string()));
        }
        Ok(())
    }
}

impl Request {
    fn uuid_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self.uuid.as_bytes())
    }

    /// Returns the checkpoint record. Only a resize is stored before it has a status.
    pub(super) fn record(&self, latest: Option<&v1::OperationStatus>) -> Change {
        let AgentOperation { operation_uuid, framework_id, info, latest } = self.report(latest);
        let updates = Vec::from_iter(latest.clone());
        Change::PutOperation(
            self.uuid,
            Box::new(OperationRecord { operation_uuid, framework_id, info, updates, latest }),
        )
    }

    /// Returns the entry for a registration.
    pub(super) fn report(&self, latest: Option<&v1::OperationStatus>) -> AgentOperation {
        AgentOperation {
            operation_uuid: self.uuid_bytes(),
            framework_id: self.framework_id.clone(),
            info: Some(self.info.clone()),
            latest: latest.cloned(),
        }
    }
}

impl Operation {
    fn view(&self, agent: Option<&v1::AgentId>) -> v1::Operation {
        let Operation { request, latest } = self;
        let framework = &request.framework_id;
        v1::Operation {
            framework_id: (!framework.is_empty())
                .then(|| v1::FrameworkId { value: framework.clone() }),
            agent_id: agent.cloned(),
            info: request.info.clone(),
            latest_status: latest.clone(),
            statuses: vec![latest.clone()],
            uuid: v1::Uuid { value: request.uuid_bytes() },
        }
    }
}
