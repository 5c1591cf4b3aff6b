//! Pending and unacknowledged operations, with their indexes.

use std::collections::BTreeMap;

use mezzo_types::Uuid16;

use super::Operation;
use crate::agents::Agents;
use crate::frameworks::Frameworks;
use crate::tasks::LaunchPosition;

/// Operations by the UUID that names them between master and agent. Each operation is also listed with its agent and,
/// if it has an id, with its framework.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    by_uuid: BTreeMap<Uuid16, Operation>,
    /// Number of operations that this master has begun.
    begun: u64,
}

/// Operations on one agent, in the order in which they were sent. Only [`Operations`] changes this list.
#[derive(Debug, Default)]
pub(crate) struct OperationsOfAgent(BTreeMap<LaunchPosition, Uuid16>);

/// Operations of one framework that have an id. Only [`Operations`] changes this list.
#[derive(Debug, Default)]
pub(crate) struct OperationsOfFramework(BTreeMap<String, Uuid16>);

impl OperationsOfAgent {
    pub(crate) fn get(&self, order: &LaunchPosition) -> Option<&Uuid16> {
        self.0.get(order)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Uuid16> {
        self.0.values()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl OperationsOfFramework {
    pub(crate) fn get(&self, id: &str) -> Option<&Uuid16> {
        self.0.get(id)
    }

    /// Returns the operations in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Uuid16> {
        self.0.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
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

    /// Returns whether all these operations have ended, whether or not their frameworks have acknowledged that.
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
        if let Some(agent) = agents.get_mut(&operation.agent) {
            agent.operations.0.insert(operation.order, uuid);
        }
        let framework = operation.framework.as_ref().and_then(|id| frameworks.get_mut(id));
        if let (Some(framework), Some(id)) = (framework, operation.id()) {
            framework.operations.0.insert(id.to_owned(), uuid);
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
        if let Some(agent) = agents.get_mut(&operation.agent) {
            agent.operations.0.remove(&operation.order);
        }
        let framework = operation.framework.as_ref().and_then(|id| frameworks.get_mut(id));
        if let (Some(framework), Some(id)) = (framework, operation.id())
            && framework.operations.get(id) == Some(uuid)
        {
            framework.operations.0.remove(id);
        }
        Some(operation)
    }
}
