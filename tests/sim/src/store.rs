//! A model of the agent's store. Written records survive a crash of the agent, and flushed records
//! survive power loss. As with the real write-ahead log, power loss drops a suffix of the unflushed
//! batches.

use std::collections::{BTreeMap, VecDeque};

use mezzo_agent_core::{Change, Checkpoint, DescriptionKey};
use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::storage::v1::{
    AgentIdentity, CompletedTaskRecord, ContainerRecord, DescriptionRecord, DrainRecord,
    ExecutorRecord, OperationRecord, ResourcesRecord, TaskRecord, UpdateRecord,
};
use mezzo_types::Uuid16;

/// The content of the store.
#[derive(Clone, Debug, Default)]
pub struct Records {
    pub identity: Option<AgentIdentity>,
    pub last_launch: LaunchPosition,
    /// Tasks by framework id and task id.
    pub tasks: BTreeMap<(String, String), TaskRecord>,
    pub containers: BTreeMap<String, ContainerRecord>,
    /// Updates by framework id, task id and sequence number.
    pub updates: BTreeMap<(String, String, u64), UpdateRecord>,
    /// Executors by framework id and executor id.
    pub executors: BTreeMap<(String, String), ExecutorRecord>,
    pub descriptions: BTreeMap<DescriptionKey, DescriptionRecord>,
    pub resources: Option<ResourcesRecord>,
    pub operations: BTreeMap<Uuid16, OperationRecord>,
    pub completed_tasks: BTreeMap<u64, CompletedTaskRecord>,
    pub drain: Option<DrainRecord>,
}

impl Records {
    fn apply(&mut self, change: &Change) {
        match change.clone() {
            Change::PutIdentity(identity) => self.identity = Some(*identity),
            Change::DeleteIdentity => self.identity = None,
            Change::PutDrain(drain) => self.drain = drain,
            Change::PutLastLaunch(position) => self.last_launch = position,
            Change::PutTask(framework, task, record) => {
                self.tasks.insert((framework.to_string(), task.to_string()), *record);
            }
            Change::DeleteTask(framework, task) => {
                self.tasks.remove(&(framework.to_string(), task.to_string()));
            }
            Change::PutCompletedTask(record) => {
                self.completed_tasks.insert(record.number, *record);
            }
            Change::DeleteCompletedTask(number) => {
                self.completed_tasks.remove(&number);
            }
            Change::PutUpdate(record) => {
                let task = record.status.as_ref().map(|status| status.task_id.value.clone());
                let key = (record.framework_id.clone(), task.unwrap_or_default(), record.number);
                self.updates.insert(key, *record);
            }
            Change::DeleteUpdate(framework, task, number) => {
                self.updates.remove(&(framework.to_string(), task.to_string(), number));
            }
            Change::PutContainer(record) => {
                self.containers.insert(record.container_id.clone(), *record);
            }
            Change::DeleteContainer(id) => {
                self.containers.remove(id.as_str());
            }
            Change::PutExecutor(framework, executor, record) => {
                self.executors.insert((framework.to_string(), executor.to_string()), *record);
            }
            Change::DeleteExecutor(framework, executor) => {
                self.executors.remove(&(framework.to_string(), executor.to_string()));
            }
            Change::PutDescription(record) => {
                self.descriptions.insert(DescriptionKey::of(&record), *record);
            }
            Change::DeleteDescription(key) => {
                self.descriptions.remove(&key);
            }
            Change::PutResources(record) => self.resources = Some(*record),
            Change::PutOperation(uuid, record) => {
                self.operations.insert(uuid, *record);
            }
            Change::DeleteOperation(uuid) => {
                self.operations.remove(&uuid);
            }
        }
    }
}

/// The simulated store of one agent.
#[derive(Debug, Default)]
pub(crate) struct Store {
    flushed: Records,
    /// Batches that are written but not flushed yet, oldest first.
    pending: VecDeque<Vec<Change>>,
    /// The records including all pending batches.
    pub(crate) written: Records,
    /// Total number of batches, flushed or pending.
    count: u64,
}

impl Store {
    /// Writes a batch without flushing it, and returns the batch's number.
    pub(crate) fn write(&mut self, batch: Vec<Change>) -> u64 {
        for change in &batch {
            self.written.apply(change);
        }
        self.pending.push_back(batch);
        self.count += 1;
        self.count
    }

    pub(crate) fn written_count(&self) -> u64 {
        self.count
    }

    /// Flushes all batches up to and including `number`.
    pub(crate) fn flush(&mut self, number: u64) {
        while self.count - (self.pending.len() as u64) < number {
            let Some(batch) = self.pending.pop_front() else { return };
            for change in &batch {
                self.flushed.apply(change);
            }
        }
    }

    /// Returns the records that are certain to survive power loss.
    pub(crate) fn flushed(&self) -> &Records {
        &self.flushed
    }

    pub(crate) fn pending_count(&self) -> u64 {
        self.pending.len() as u64
    }

    /// Simulates power loss. The oldest `kept` unflushed batches survive.
    pub(crate) fn lose_power(&mut self, kept: u64) {
        self.flush(self.count - self.pending_count() + kept);
        self.count -= self.pending_count();
        self.pending.clear();
        self.written = self.flushed.clone();
    }

    pub(crate) fn load(&self) -> Checkpoint {
        let records = self.written.clone();
        Checkpoint {
            identity: records.identity,
            last_launch: records.last_launch,
            tasks: records.tasks.into_values().collect(),
            updates: records.updates.into_values().collect(),
            containers: records.containers.into_values().collect(),
            executors: records.executors.into_values().collect(),
            descriptions: records.descriptions.into_values().collect(),
            resources: records.resources,
            operations: records.operations.into_values().collect(),
            drain: records.drain,
            completed_tasks: records.completed_tasks.into_values().collect(),
            networks: BTreeMap::new(),
            plugin_labels: BTreeMap::new(),
            unreadable: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_loss_drops_only_newest_batches() {
        let mut store = Store::default();
        let batch = |sequence| vec![Change::PutLastLaunch(LaunchPosition { term: 1, sequence })];
        for sequence in 1..=5 {
            assert_eq!(store.write(batch(sequence)), sequence);
        }

        store.flush(2);
        assert_eq!(store.flushed().last_launch.sequence, 2);
        assert_eq!(store.written.last_launch.sequence, 5);

        store.lose_power(1);
        assert_eq!(store.written.last_launch.sequence, 3);
        assert_eq!((store.pending_count(), store.written_count()), (0, 3));

        assert_eq!(store.write(batch(9)), 4);
        assert_eq!(store.load().last_launch.sequence, 9);
    }
}
