//! [`TaskSpec`]: the description of a task.
//!
//! The `data` of a task can be large, and only its executor reads it. The agent drops the data and
//! the secrets when the task is delivered or has ended.

use std::sync::Arc;

use bytes::Bytes;
use mezzo_proto::{decoded_size, json_escape_bytes, v1};
use mezzo_types::HasSecrets;
use prost::Message;

use crate::descriptions::{INLINE_BYTES_MAX, merged_resources};
use crate::effect::TaskForExecutor;

/// A `TaskInfo` from a launch message or a checkpoint record, both decoded (`info`) and as the
/// original protobuf bytes (`raw`).
pub(crate) struct ReceivedTask {
    pub(crate) info: v1::TaskInfo,
    pub(crate) raw: Bytes,
}

impl ReceivedTask {
    /// Decodes a copy of `bytes`. Without the copy, the task would share the buffer of the received
    /// message and keep that whole buffer in memory.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let raw = Bytes::copy_from_slice(bytes);
        Some(ReceivedTask { info: v1::TaskInfo::decode(raw.clone()).ok()?, raw })
    }

    pub(super) fn drop_data(&mut self) {
        if let Some(info) = without_data(&self.info) {
            *self = ReceivedTask { raw: info.encode_to_vec().into(), info };
        }
    }
}

#[derive(Debug)]
pub(crate) struct TaskSpec {
    /// The description without secrets.
    info: Arc<v1::TaskInfo>,
    /// `info` in protobuf encoding. These are the exact bytes that the framework sent, unless
    /// secrets or `data` were removed.
    raw: Bytes,
    /// The task as the framework sent it, with its secrets; `None` if it has no secrets or they
    /// were dropped. This copy is never checkpointed.
    with_secrets: Option<TaskForExecutor>,
    /// Memory in bytes that `info`, `raw` and `with_secrets` use.
    bytes: usize,
}

impl TaskSpec {
    pub(crate) fn new(ReceivedTask { mut info, raw }: ReceivedTask) -> Self {
        let bytes = memory_of_task(&info, &raw);
        let Some(redacted) = info.without_secrets() else {
            return TaskSpec { info: Arc::new(info), raw, with_secrets: None, bytes };
        };
        // The task has secrets, which are never checkpointed, so it cannot be delivered to its
        // executor after an agent restart. Only the executor reads `data`, so checkpointing `data`
        // would be useless. Leave it out too.
        let mut spec = Self::encode(without_data(&redacted).unwrap_or(redacted));
        spec.with_secrets = Some(TaskForExecutor { raw, info: Arc::new(info) });
        spec.bytes += bytes;
        spec
    }

    pub(super) fn encode(info: v1::TaskInfo) -> Self {
        let raw = info.encode_to_vec().into();
        let bytes = memory_of_task(&info, &raw);
        TaskSpec { info: Arc::new(info), raw, with_secrets: None, bytes }
    }

    pub(super) fn info(&self) -> &Arc<v1::TaskInfo> {
        &self.info
    }

    pub(super) fn raw(&self) -> &Bytes {
        &self.raw
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the task needs secrets that the agent no longer has.
    pub(crate) fn has_lost_secrets(&self) -> bool {
        self.with_secrets.is_none() && self.info.lacks_secrets()
    }

    /// Returns the task as the framework sent it, including `data` and secrets. Then drops both
    /// from this `TaskSpec`.
    pub(super) fn take_original(&mut self) -> TaskForExecutor {
        let without_secrets = || TaskForExecutor { raw: self.raw.clone(), info: self.info.clone() };
        let original = self.with_secrets.clone().unwrap_or_else(without_secrets);
        self.drop_data_and_secrets();
        original
    }

    pub(super) fn drop_data_and_secrets(&mut self) {
        if let Some(info) = without_data(&self.info) {
            *self = Self::encode(info);
        } else if self.with_secrets.take().is_some() {
            self.bytes = memory_of_task(&self.info, &self.raw);
        }
    }

    pub(super) fn reduce_to_identification(&mut self) {
        *self = Self::encode(self.identification());
    }

    /// Returns a minimal `TaskInfo` that has only the task, agent and executor ids, and the user
    /// names.
    pub(crate) fn identification(&self) -> v1::TaskInfo {
        let user_only = |command: &v1::CommandInfo| v1::CommandInfo {
            user: command.user.clone(),
            ..v1::CommandInfo::default()
        };
        let executor = self.info.executor.as_ref().map(|executor| v1::ExecutorInfo {
            r#type: executor.r#type,
            executor_id: executor.executor_id.clone(),
            command: executor.command.as_ref().map(user_only),
            ..v1::ExecutorInfo::default()
        });
        v1::TaskInfo {
            name: self.info.task_id.value.clone(),
            task_id: self.info.task_id.clone(),
            agent_id: self.info.agent_id.clone(),
            command: self.info.command.as_ref().map(user_only),
            executor,
            ..v1::TaskInfo::default()
        }
    }

    pub(crate) fn encoded_without_data(&self) -> Bytes {
        without_data(&self.info)
            .map_or_else(|| self.raw.clone(), |info| info.encode_to_vec().into())
    }

    /// Returns the task's resources for the container's checkpoint record. If the `TaskInfo` is
    /// large, resources of the same kind are added up, so that the record stays small.
    pub(crate) fn resources_for_record(&self) -> Vec<v1::Resource> {
        if self.raw.len() > INLINE_BYTES_MAX {
            merged_resources(&self.info.resources)
        } else {
            self.info.resources.clone()
        }
    }
}

/// Returns the memory that a task takes in decoded and encoded (`raw`) form together. The two forms
/// share the `data` field, so it counts once. Like `memory_of`, also counts the bytes that JSON
/// escaping would add to the strings.
pub(crate) fn memory_of_task(info: &v1::TaskInfo, raw: &Bytes) -> usize {
    let shared = info.data.as_ref().map_or(0, Bytes::len);
    let decoded = decoded_size::<v1::TaskInfo>(raw).unwrap_or(raw.len());
    decoded + json_escape_bytes::<v1::TaskInfo>(raw) + raw.len().saturating_sub(shared)
}

/// Returns the task without its own data and its executor's data, or `None` if it has neither.
fn without_data(info: &v1::TaskInfo) -> Option<v1::TaskInfo> {
    let executor_has_data = info.executor.as_ref().is_some_and(|executor| executor.data.is_some());
    if info.data.is_none() && !executor_has_data {
        return None;
    }

    let mut info = info.clone();
    info.data = None;
    if let Some(executor) = &mut info.executor {
        executor.data = None;
    }
    Some(info)
}
