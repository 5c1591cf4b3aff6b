//! Tasks, from their launch until their terminal update is acknowledged.
//!
//! | module | contents |
//! |---|---|
//! | `table`, `task`, `spec` | the state: all tasks, a single task, and its description |
//! | `launch` | accepting and rejecting launches |
//! | `command` | the start, the checks and the end of a command task |
//! | `kill` | kills and their grace periods |
//! | `status`, `ending` | the statuses that the agent generates |
//! | `completed` | the records of tasks for the history |
//! | `recovery` | tasks after a restart of the agent |

mod command;
mod completed;
mod ending;
mod kill;
mod launch;
mod recovery;
mod spec;
mod status;
mod table;
mod task;

use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::storage::v1::TaskRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_types::{FrameworkId, Now, TaskId};

pub(crate) use self::ending::exit_message;
pub(crate) use self::launch::command_user;
pub(crate) use self::spec::{ReceivedTask, TaskSpec, memory_of_task};
pub(crate) use self::status::Failure;
pub(crate) use self::table::{TaskTimer, Tasks};
pub(crate) use self::task::{Assignment, KillCause, Task};
use crate::core::Core;
use crate::effect::{Change, ViewChange};

pub(crate) type TaskKey = (FrameworkId, TaskId);

impl Core {
    pub(crate) fn insert_task(
        &mut self,
        key: TaskKey,
        task: Task,
        framework: Arc<v1::FrameworkInfo>,
    ) {
        self.frameworks.put(&key.0, framework, &mut self.output);
        self.tasks.insert(key, task, &mut self.frameworks);
    }

    /// Shorthand for [`Tasks::update`].
    pub(crate) fn update_task<R>(
        &mut self,
        key: &TaskKey,
        change: impl FnOnce(&mut Task) -> R,
    ) -> Option<R> {
        self.tasks.update(key, &mut self.frameworks, change)
    }

    pub(crate) fn task_timeout(&mut self, now: Now, timer: TaskTimer) {
        match timer {
            TaskTimer::Kill(key) => {
                self.update_task(&key, Task::end_grace_period);
                self.destroy_task_container(&key);
            }
            TaskTimer::Completion(key) => {
                self.kill_task(now, &key, Some(Duration::ZERO), KillCause::CompletionTime);
            }
            TaskTimer::Check(key, kind) => self.run_check(&key, kind),
        }
    }

    /// Adds the task's checkpoint record to `changes`. Also adds the separate record of a large
    /// `TaskInfo` or `FrameworkInfo`, unless that record exists already.
    pub(crate) fn record_task(&mut self, key: &TaskKey, changes: &mut Vec<Change>) {
        let Some(task) = self.tasks.get(key) else { return };
        let record = TaskRecord {
            framework_info: self.frameworks.info_for_record(
                &key.0,
                &mut self.descriptions,
                changes,
            ),
            updates: self.updates.for_task_record(key),
            ..task.record(key, &mut self.descriptions, changes)
        };
        changes.push(Change::PutTask(key.0.clone(), key.1.clone(), Box::new(record)));
    }

    /// Checkpoints a task together with `changes`.
    pub(crate) fn persist_task(&mut self, key: &TaskKey, mut changes: Vec<Change>) {
        self.record_task(key, &mut changes);
        self.output.persist(changes);
    }

    pub(crate) fn publish_task(&mut self, key: &TaskKey) {
        if let Some(task) = self.tasks.get(key) {
            self.output.view(ViewChange::Task(Box::new(task.view(key))));
        }
    }

    /// Reports a task's terminal status. If the task's framework was removed, forgets the task
    /// without a report.
    pub(crate) fn end_task(&mut self, now: Now, key: &TaskKey, mut status: v1::TaskStatus) {
        let Some(task) = self.tasks.get(key) else { return };
        let executor = task.executor_key(key);
        if let (TaskState::TaskKilled, Some(explanation)) =
            (status.state(), task.kill_explanation())
        {
            status.message = Some(explanation.to_owned());
        }

        if task.is_abandoned() {
            self.forget_task(now, key);
        } else {
            self.report(now, key, status, Vec::new());
        }
        if let Some(executor) = executor {
            self.pod_task_ended(now, &executor, key);
        }
    }

    pub(crate) fn fail_task(&mut self, now: Now, key: &TaskKey, failure: &Failure) {
        self.end_task(now, key, self.failure_status(now, key, failure));
    }

    /// Moves a task to the history, in memory and in the checkpoint.
    pub(crate) fn forget_task(&mut self, now: Now, key: &TaskKey) {
        let record = self.completed_record(now, key);
        let mut changes = self.remove_task(key);
        if let Some(record) = record {
            self.history.add(record, &mut changes);
        }
        if !changes.is_empty() {
            self.output.persist(changes);
            self.finish_departure_if_idle();
        }
    }

    /// Removes a task from memory. Returns the changes that delete its records from the checkpoint.
    pub(crate) fn remove_task(&mut self, key: &TaskKey) -> Vec<Change> {
        let Some(task) = self.tasks.remove(key, &mut self.frameworks) else { return Vec::new() };
        self.output.view(ViewChange::TaskGone(key.0.clone(), key.1.clone()));
        if !task.has_ended()
            && let Some(executor) = task.executor_key(key)
        {
            self.release_from_executor(&executor, &key.1);
        }

        let mut deletions = self.updates.discard(key);
        deletions.push(Change::DeleteTask(key.0.clone(), key.1.clone()));
        deletions.extend(self.descriptions.remove_task(key));
        deletions.extend(self.remove_framework_if_idle(&key.0));
        deletions
    }
}
