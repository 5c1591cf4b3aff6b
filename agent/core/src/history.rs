//! [`History`]: the most recently completed tasks.
//!
//! The masters do not replicate completed tasks, so a new leader gets them from the agents. After a
//! restart, the agent's API also needs them to find the tasks' sandboxes.

use std::collections::VecDeque;
use std::sync::Arc;

use mezzo_proto::memory_of;
use mezzo_proto::storage::v1::CompletedTaskRecord;
use mezzo_types::{FrameworkId, TaskId};
use prost::Message;

use crate::effect::{Change, TaskStage, TaskView, ViewChange};
use crate::identity::Startup;
use crate::output::Output;

/// Maximum number of completed tasks. By default, the master keeps the same number for each
/// framework. The agent stores them for a new leader, and drops the oldest tasks first.
pub(crate) const HISTORY_TASKS_MAX: usize = 1000;
/// Maximum memory of the decoded records. They must fit into a message of 64 MiB, next to 48 MiB of
/// other tasks.
pub(crate) const HISTORY_BYTES_MAX: usize = 12 << 20;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The tasks, oldest first.
    entries: VecDeque<Entry>,
    decoded_bytes: usize,
}

#[derive(Debug)]
struct Entry {
    number: u64,
    /// The encoded [`CompletedTaskRecord`], which takes a fraction of the decoded record's memory.
    encoded: Vec<u8>,
    decoded_bytes: usize,
}

impl History {
    /// Restores the history from its records, oldest first, and shows it in the API. A new agent
    /// deletes the records.
    pub(crate) fn recover(
        records: Vec<CompletedTaskRecord>,
        startup: Startup,
        output: &mut Output,
    ) -> Self {
        let mut history = History::default();
        let mut deletions = Vec::new();
        for record in records {
            if startup == Startup::NewAgent {
                deletions.push(Change::DeleteCompletedTask(record.number));
            } else {
                history.push(&record, &mut deletions);
                publish(record, output);
            }
        }

        output.persist_if_any(deletions);
        history
    }

    /// Numbers and adds a record. Appends the changes that store it, and that delete the oldest
    /// records beyond the limits.
    pub(crate) fn add(&mut self, mut record: CompletedTaskRecord, changes: &mut Vec<Change>) {
        record.number = self.entries.back().map_or(0, |last| last.number.saturating_add(1));
        self.push(&record, changes);
        changes.push(Change::PutCompletedTask(Box::new(record)));
    }

    fn push(&mut self, record: &CompletedTaskRecord, deletions: &mut Vec<Change>) {
        let decoded_bytes = memory_of(record);
        self.decoded_bytes += decoded_bytes;
        while (self.entries.len() >= HISTORY_TASKS_MAX || self.decoded_bytes > HISTORY_BYTES_MAX)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.decoded_bytes -= oldest.decoded_bytes;
            deletions.push(Change::DeleteCompletedTask(oldest.number));
        }
        let encoded = record.encode_to_vec();
        self.entries.push_back(Entry { number: record.number, encoded, decoded_bytes });
    }

    pub(crate) fn newest_first(&self) -> impl Iterator<Item = CompletedTaskRecord> {
        let entries = self.entries.iter().rev();
        entries.filter_map(|entry| CompletedTaskRecord::decode(&*entry.encoded).ok())
    }
}

/// Replays a task's life to the API's view. The view must not have any current tasks yet.
fn publish(record: CompletedTaskRecord, output: &mut Output) {
    let (Some(framework), Some(info)) = (record.framework_info, record.task_info) else { return };
    let Some(framework_id) = framework.id.as_ref().map(FrameworkId::from) else { return };
    let task = TaskView {
        framework_id: framework_id.clone(),
        task_id: TaskId::from(&info.task_id),
        executor_id: info.executor.as_ref().map(|executor| (&executor.executor_id).into()),
        info: Arc::new(info),
        container: (!record.container_id.is_empty()).then(|| record.container_id.into()),
        pid: None,
        stage: TaskStage::Ended,
        waiting: false,
        status: None,
    };

    output.view(ViewChange::Framework(framework_id.clone(), Arc::new(framework)));
    for status in record.statuses {
        let status = Some(Box::new(status));
        output.view(ViewChange::Task(Box::new(TaskView { status, ..task.clone() })));
    }
    output.view(ViewChange::TaskGone(task.framework_id, task.task_id));
    output.view(ViewChange::FrameworkGone(framework_id));
}
