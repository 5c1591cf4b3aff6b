//! Large descriptions (`TaskInfo`, `ExecutorInfo`, `FrameworkInfo`), which are checkpointed in
//! separate records.
//!
//! The record of a task or an executor is rewritten with every change of state. A small description
//! is stored inline in that record. A large description is written only once, in the same batch as
//! the first record that needs it. The task or executor record then holds only a summary.

pub(crate) mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_proto::storage::v1::{DescriptionRecord, ExecutorRecord, TaskRecord};
use mezzo_proto::v1;
use mezzo_types::{ExecutorId, FrameworkId, TaskId};
use prost::Message;

pub(crate) use self::summary::merged_resources;
use crate::effect::Change;
use crate::executors::ExecutorKey;
use crate::tasks::TaskKey;

/// Maximum size of a `TaskInfo`, `ExecutorInfo` or `FrameworkInfo` that is stored inside a task's
/// or executor's checkpoint record. Larger messages get a separate record. Typical messages are
/// below this limit.
pub(crate) const INLINE_BYTES_MAX: usize = 16 << 10;

/// The framework, task or executor that a [`DescriptionRecord`] describes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DescriptionKey {
    Framework(FrameworkId),
    Task(FrameworkId, TaskId),
    Executor(FrameworkId, ExecutorId),
}

impl DescriptionKey {
    pub fn of(record: &DescriptionRecord) -> Self {
        let framework = record.framework_id.as_str().into();
        match (record.task_id.as_str(), record.executor_id.as_str()) {
            ("", "") => Self::Framework(framework),
            ("", executor) => Self::Executor(framework, executor.into()),
            (task, _) => Self::Task(framework, task.into()),
        }
    }

    fn put_change(&self, info: Bytes) -> Change {
        let (framework, task, executor) = match self {
            Self::Framework(framework) => (framework, "", ""),
            Self::Task(framework, task) => (framework, task.as_str(), ""),
            Self::Executor(framework, executor) => (framework, "", executor.as_str()),
        };
        Change::PutDescription(Box::new(DescriptionRecord {
            framework_id: framework.to_string(),
            task_id: task.to_owned(),
            executor_id: executor.to_owned(),
            info,
        }))
    }
}

/// The descriptions (`FrameworkInfo`, `TaskInfo`, `ExecutorInfo`) that are checkpointed in separate
/// records because they are large. Each has a summary, a shortened copy that goes into the task or
/// executor record instead.
#[derive(Debug, Default)]
pub(crate) struct Descriptions {
    frameworks: BTreeMap<FrameworkId, StoredFramework>,
    tasks: BTreeMap<TaskKey, StoredTask>,
    executors: BTreeMap<ExecutorKey, v1::ExecutorInfo>,
}

#[derive(Debug)]
struct StoredFramework {
    info: Arc<v1::FrameworkInfo>,
    summary: v1::FrameworkInfo,
}

#[derive(Debug)]
struct StoredTask {
    /// Size of the stored `TaskInfo`. Comparing sizes is enough to detect a change, because a
    /// `TaskInfo` changes only when its `data` field is dropped. A resize removes this entry.
    bytes: usize,
    summary: Bytes,
}

impl Descriptions {
    /// Loads the separate `records` that hold large descriptions (`TaskInfo`, `ExecutorInfo`,
    /// `FrameworkInfo`). In `tasks` and `executors`, replaces each summary (a shortened copy) with
    /// the full description.
    ///
    /// A task or executor whose separate record is missing or damaged keeps its summary. For each
    /// separate record that is damaged or has no task or executor, adds a deletion to `changes`.
    pub(crate) fn recover(
        records: Vec<DescriptionRecord>,
        tasks: &mut [TaskRecord],
        executors: &mut [ExecutorRecord],
        changes: &mut Vec<Change>,
    ) -> Self {
        let tasks = tasks.iter_mut().filter(|record| record.summarized);
        let mut tasks: BTreeMap<_, _> =
            tasks.filter_map(|record| Some((task_key(record)?, record))).collect();
        let executors = executors.iter_mut().filter(|record| record.summarized);
        let mut executors: BTreeMap<_, _> =
            executors.filter_map(|record| Some((executor_key(record)?, record))).collect();

        let mut descriptions = Self::default();
        for record in records {
            let key = DescriptionKey::of(&record);
            let restored = match key.clone() {
                DescriptionKey::Framework(id) => descriptions.restore_framework(id, record.info),
                DescriptionKey::Task(framework, id) => tasks
                    .remove_entry(&(framework, id))
                    .and_then(|(key, task)| descriptions.restore_task(key, task, record.info)),
                DescriptionKey::Executor(framework, id) => {
                    executors.remove_entry(&(framework, id)).and_then(|(key, executor)| {
                        descriptions.restore_executor(key, executor, record.info)
                    })
                }
            };
            if restored.is_none() {
                changes.push(Change::DeleteDescription(key));
            }
        }
        descriptions
    }

    fn restore_framework(&mut self, id: FrameworkId, raw: Bytes) -> Option<()> {
        let info =
            v1::FrameworkInfo::decode(raw).ok().filter(|info| info.id == Some((&id).into()))?;
        let summary = summary::of_framework(&info);
        self.frameworks.insert(id, StoredFramework { info: Arc::new(info), summary });
        Some(())
    }

    fn restore_task(&mut self, key: TaskKey, record: &mut TaskRecord, raw: Bytes) -> Option<()> {
        v1::TaskInfo::decode(raw.clone())
            .ok()
            .filter(|info| info.task_id.value == key.1.as_str())?;
        let bytes = raw.len();
        let summary = std::mem::replace(&mut record.task_info, raw);
        record.summarized = false;
        self.tasks.insert(key, StoredTask { bytes, summary });
        Some(())
    }

    fn restore_executor(
        &mut self,
        key: ExecutorKey,
        record: &mut ExecutorRecord,
        raw: Bytes,
    ) -> Option<()> {
        let info = v1::ExecutorInfo::decode(raw).ok();
        let info = info.filter(|info| info.executor_id.value == key.1.as_str())?;
        self.executors.insert(key, record.executor_info.replace(info)?);
        record.summarized = false;
        Some(())
    }

    /// Returns the `FrameworkInfo` that was checkpointed in a separate record. If there is no such
    /// record, returns `inline`, the copy from a task or executor record.
    pub(crate) fn framework_or(
        &self,
        id: &FrameworkId,
        inline: v1::FrameworkInfo,
    ) -> Arc<v1::FrameworkInfo> {
        self.frameworks.get(id).map_or_else(|| Arc::new(inline), |stored| stored.info.clone())
    }

    /// Decides how a `FrameworkInfo` is checkpointed. Returns `None` if it is small and goes into
    /// the task or executor record in full. Otherwise returns a summary (a shortened copy) for that
    /// record, and adds a separate record with the full `FrameworkInfo` to `changes`, unless it is
    /// stored already.
    ///
    /// Once a framework has a separate record, it keeps that record even if its `FrameworkInfo`
    /// shrinks, because existing task and executor records rely on it.
    pub(crate) fn store_framework(
        &mut self,
        id: &FrameworkId,
        info: &Arc<v1::FrameworkInfo>,
        bytes: usize,
        changes: &mut Vec<Change>,
    ) -> Option<v1::FrameworkInfo> {
        match self.frameworks.get(id) {
            None if bytes <= INLINE_BYTES_MAX => None,
            Some(stored) if Arc::ptr_eq(&stored.info, info) => Some(stored.summary.clone()),
            _ => Some(self.store_framework_separately(id, info, changes)),
        }
    }

    /// Adds a separate record for a `FrameworkInfo` to `changes`, whatever its size. Returns the
    /// summary.
    pub(crate) fn store_framework_separately(
        &mut self,
        id: &FrameworkId,
        info: &Arc<v1::FrameworkInfo>,
        changes: &mut Vec<Change>,
    ) -> v1::FrameworkInfo {
        changes.push(DescriptionKey::Framework(id.clone()).put_change(info.encode_to_vec().into()));
        let summary = summary::of_framework(info);
        let stored = StoredFramework { info: info.clone(), summary: summary.clone() };
        self.frameworks.insert(id.clone(), stored);
        summary
    }

    /// Like [`Self::store_framework`], for a `TaskInfo`. If the task has just been queued for its
    /// executor (`newly_queued`), the full `TaskInfo` stays in the task's record, whatever its
    /// size. If the separate record were damaged, the executor would otherwise get a summary
    /// instead of the real task.
    pub(crate) fn store_task(
        &mut self,
        key: &TaskKey,
        info: &v1::TaskInfo,
        raw: &Bytes,
        newly_queued: bool,
        changes: &mut Vec<Change>,
    ) -> Option<Bytes> {
        match self.tasks.get(key) {
            None if raw.len() <= INLINE_BYTES_MAX || newly_queued => None,
            Some(stored) if stored.bytes == raw.len() => Some(stored.summary.clone()),
            _ => {
                changes.push(
                    DescriptionKey::Task(key.0.clone(), key.1.clone()).put_change(raw.clone()),
                );
                let summary = Bytes::from(summary::of_task(info).encode_to_vec());
                let stored = StoredTask { bytes: raw.len(), summary: summary.clone() };
                self.tasks.insert(key.clone(), stored);
                Some(summary)
            }
        }
    }

    /// Like [`Self::store_framework`], for an executor.
    pub(crate) fn store_executor(
        &mut self,
        key: &ExecutorKey,
        info: &v1::ExecutorInfo,
        bytes: usize,
        changes: &mut Vec<Change>,
    ) -> Option<v1::ExecutorInfo> {
        if bytes > INLINE_BYTES_MAX && !self.executors.contains_key(key) {
            let description_key = DescriptionKey::Executor(key.0.clone(), key.1.clone());
            changes.push(description_key.put_change(info.encode_to_vec().into()));
            self.executors.insert(key.clone(), summary::of_executor(info));
        }
        self.executors.get(key).cloned()
    }

    pub(crate) fn remove_framework(&mut self, id: &FrameworkId) -> Option<Change> {
        let (id, _) = self.frameworks.remove_entry(id)?;
        Some(Change::DeleteDescription(DescriptionKey::Framework(id)))
    }

    pub(crate) fn remove_task(&mut self, key: &TaskKey) -> Option<Change> {
        let ((framework, id), _) = self.tasks.remove_entry(key)?;
        Some(Change::DeleteDescription(DescriptionKey::Task(framework, id)))
    }

    pub(crate) fn remove_executor(&mut self, key: &ExecutorKey) -> Option<Change> {
        let ((framework, id), _) = self.executors.remove_entry(key)?;
        Some(Change::DeleteDescription(DescriptionKey::Executor(framework, id)))
    }

    /// Removes the descriptions of frameworks, tasks and executors that no longer exist. Returns
    /// the changes that delete their records.
    pub(crate) fn remove_unused(&mut self, exists: impl Fn(DescriptionKey) -> bool) -> Vec<Change> {
        let mut deletions = Vec::new();
        let mut keep = |key: DescriptionKey| {
            let used = exists(key.clone());
            if !used {
                deletions.push(Change::DeleteDescription(key));
            }
            used
        };

        self.frameworks.retain(|id, _| keep(DescriptionKey::Framework(id.clone())));
        self.tasks.retain(|key, _| keep(DescriptionKey::Task(key.0.clone(), key.1.clone())));
        self.executors
            .retain(|key, _| keep(DescriptionKey::Executor(key.0.clone(), key.1.clone())));
        deletions
    }
}

fn task_key(record: &TaskRecord) -> Option<TaskKey> {
    let framework = record.framework_info.as_ref()?.id.as_ref()?;
    let info = v1::TaskInfo::decode(record.task_info.clone()).ok()?;
    Some((framework.into(), (&info.task_id).into()))
}

fn executor_key(record: &ExecutorRecord) -> Option<ExecutorKey> {
    let framework = record.framework_info.as_ref()?.id.as_ref()?;
    Some((framework.into(), (&record.executor_info.as_ref()?.executor_id).into()))
}
