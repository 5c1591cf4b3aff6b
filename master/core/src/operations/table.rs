//! Pending and unacknowledged operations, with their indexes.

use std::collections::BTreeMap;

use mezzo_limits::Budget;
use mezzo_proto::memory_of;
use mezzo_types::{Principal, Uuid16};

use super::Operation;
use super::backlog::Backlog;
use crate::agents::Agents;
use crate::frameworks::Frameworks;
use crate::tasks::LaunchPosition;

/// Number of copies of an operation's resources that the master stores: in the request, in its
/// conversions and in two statuses.
const COPIES: usize = 4;

/// Operations by the UUID that identifies them between master and agent. Each operation is also
/// listed with its agent and, if it has an id, with its framework.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    by_uuid: BTreeMap<Uuid16, Operation>,
    /// Number of operations that this master has started. It makes their UUIDs unique within the
    /// term.
    begun: u64,
}

/// Operations on one agent, in the order in which they were sent. Only [`Operations`] changes the
/// private fields.
#[derive(Debug, Default)]
pub(crate) struct OperationsOfAgent {
    /// The UUID of each operation, and the principal that is charged for it. The principal is
    /// stored here because an operation can outlive its framework.
    uuids: BTreeMap<LaunchPosition, (Uuid16, Option<Principal>)>,
    /// Memory that the operations use, in bytes, by principal.
    bytes: Budget<Option<Principal>>,
    pub(crate) backlog: Backlog,
}

/// Operations of one framework that have an id. Only [`Operations`] changes this list.
#[derive(Debug, Default)]
pub(crate) struct OperationsOfFramework {
    uuids: BTreeMap<String, Uuid16>,
    bytes: usize,
}

impl OperationsOfAgent {
    /// Returns the total size of these operations in bytes, counting each once. The master stores
    /// [`COPIES`] copies.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.total()
    }

    pub(crate) fn bytes_of(&self, principal: Option<&str>) -> usize {
        self.bytes.usage(&principal.and_then(Principal::non_empty))
    }

    fn insert(&mut self, operation: &Operation, principal: Option<&str>, bytes: usize) {
        let (uuid, _) = self.uuids.entry(operation.order).or_insert_with(|| {
            let principal = principal.and_then(Principal::non_empty);
            self.bytes.take(&principal, bytes);
            (operation.uuid, principal)
        });
        *uuid = operation.uuid;
    }

    fn remove(&mut self, operation: &Operation, bytes: usize) {
        // An operation can be forgotten while it is still pending.
        self.backlog.remove(&operation.uuid);
        if let Some((_, principal)) = self.uuids.remove(&operation.order) {
            self.bytes.release(&principal, bytes);
        }
    }

    pub(crate) fn get(&self, order: &LaunchPosition) -> Option<&Uuid16> {
        self.uuids.get(order).map(|(uuid, _)| uuid)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Uuid16> {
        self.uuids.values().map(|(uuid, _)| uuid)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.uuids.is_empty()
    }
}

impl OperationsOfFramework {
    /// Returns the total size of these operations in bytes, counting each once. The master stores
    /// [`COPIES`] copies.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that are charged to the principal's memory budget for the operations,
    /// including all copies.
    pub(crate) fn charge(&self) -> usize {
        COPIES * self.bytes
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Uuid16> {
        self.uuids.get(id)
    }

    /// Returns the operations in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Uuid16> {
        self.uuids.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.uuids.len()
    }
}

impl Operations {
    /// Returns a version 8 UUID that is unique in the cluster, built from the term and a counter.
    pub(crate) fn next_uuid(&mut self, term: u64) -> Uuid16 {
        self.begun += 1;
        let mut bytes = [0; 16];
        bytes[..6].copy_from_slice(&term.to_be_bytes()[2..]);
        bytes[6] = 0x80;
        bytes[8..].copy_from_slice(&self.begun.to_be_bytes());
        bytes[8] = bytes[8] & 0x3f | 0x80;
        Uuid16(bytes)
    }

    pub(crate) fn get(&self, uuid: &Uuid16) -> Option<&Operation> {
        self.by_uuid.get(uuid)
    }

    pub(crate) fn get_mut(&mut self, uuid: &Uuid16) -> Option<&mut Operation> {
        self.by_uuid.get_mut(uuid)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Operation> {
        self.by_uuid.values()
    }

    /// Returns whether all these operations have ended, whether or not their frameworks have
    /// acknowledged that.
    pub(crate) fn have_ended<'a>(&self, uuids: impl IntoIterator<Item = &'a Uuid16>) -> bool {
        uuids.into_iter().all(|uuid| self.get(uuid).is_none_or(Operation::ended))
    }

    pub(crate) fn insert(
        &mut self,
        agents: &mut Agents,
        frameworks: &mut Frameworks,
        operation: Operation,
    ) {
        let uuid = operation.uuid;
        let bytes = memory_of(&operation.info);
        if let Some(agent) = agents.get_mut(&operation.agent) {
            let framework = operation.framework.as_ref().and_then(|id| frameworks.get(id));
            agent.operations_mut().insert(
                &operation,
                framework.and_then(|framework| framework.acl_principal()),
                bytes,
            );
        }

        if let (Some(framework), Some(id)) = (&operation.framework, operation.id()) {
            frameworks.change_operations(framework, |list| {
                let replaced =
                    list.uuids.insert(id.to_owned(), uuid).and_then(|old| self.get(&old));
                let freed = replaced.map_or(0, |old| memory_of(&old.info));
                list.bytes = list.bytes.saturating_sub(freed) + bytes;
            });
        }

        self.by_uuid.insert(uuid, operation);
    }

    pub(crate) fn remove(
        &mut self,
        agents: &mut Agents,
        frameworks: &mut Frameworks,
        uuid: &Uuid16,
    ) -> Option<Operation> {
        let operation = self.by_uuid.remove(uuid)?;
        let bytes = memory_of(&operation.info);
        if let Some(agent) = agents.get_mut(&operation.agent) {
            agent.operations_mut().remove(&operation, bytes);
        }

        if let (Some(framework), Some(id)) = (&operation.framework, operation.id()) {
            frameworks.change_operations(framework, |list| {
                if list.get(id) == Some(uuid) {
                    list.uuids.remove(id);
                    list.bytes = list.bytes.saturating_sub(bytes);
                }
            });
        }
        Some(operation)
    }
}
