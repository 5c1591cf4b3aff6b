//! A task's entry in the view. The task is stored as encoded protobuf, which takes a tenth of the
//! memory of the decoded task.
//!
//! The registry records which tasks exist, but not their names or states. A new leader therefore
//! shows a task only after its agent has reconnected or has been marked unreachable.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use mezzo_free_text::FreeText;
use mezzo_master_core::{STATUS_BYTES_MAX, TaskDelta, truncated_status};
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_types::{
    EARLIER_STATUSES_BYTES_MAX, Resources, STATUSES_MAX, UNRESERVED_ROLE, is_terminal,
};
use prost::Message;

use super::pages::{Entry, Form};
use super::scan::{self, put_field_header, put_varint};
use mezzo_legacy_json as legacy;

// Field numbers of `v1::Task` and `v1::TaskStatus`.
const NAME: u64 = 1;
const TASK_ID: u64 = 2;
const FRAMEWORK_ID: u64 = 3;
const EXECUTOR_ID: u64 = 4;
const AGENT_ID: u64 = 5;
const STATE: u64 = 6;
const RESOURCES: u64 = 7;
const STATUSES: u64 = 8;
const STATUS_UPDATE_STATE: u64 = 9;
const STATUS_UPDATE_UUID: u64 = 10;
const LABELS: u64 = 11;
const CONTAINER: u64 = 13;
const USER: u64 = 14;
const HEALTH_CHECK: u64 = 15;
const IN_POD: u64 = 10001;
const STATUS_STATE: u64 = 2;
const STATUS_TIMESTAMP: u64 = 6;
/// Field number of `v1::Resource::allocation_info`.
const ALLOCATION_INFO: u64 = 11;
/// Field number of `v1::Label::key`.
const LABEL_KEY: u64 = 1;

/// Returns the part of a status to store. Drops `data`, and reduces a very large status to its
/// essential fields and the start of its message.
fn status_to_store(status: &v1::TaskStatus) -> Cow<'_, v1::TaskStatus> {
    let without_data = match status.data {
        None => Cow::Borrowed(status),
        Some(_) => Cow::Owned(v1::TaskStatus { data: None, ..status.clone() }),
    };
    if without_data.encoded_len() <= STATUS_BYTES_MAX {
        without_data
    } else {
        Cow::Owned(truncated_status(status))
    }
}

/// Returns the encoded task with the labels of the agent's plugins, which replace its own labels of
/// the same key. Does not decode the task's labels, of which there can be tens of thousands.
fn with_plugin_labels(mut task: Vec<u8>, added: Option<&v1::Labels>) -> Vec<u8> {
    let Some(added) = added.filter(|added| added.encoded_len() <= STATUS_BYTES_MAX) else {
        return task;
    };

    let keys = BTreeSet::from_iter(added.labels.iter().map(|label| label.key.as_bytes()));
    let mut labels = Vec::new();
    let field = scan::fields(&task).find(|field| field.number == LABELS);
    if let Some(field) = field {
        let own = &task[field.content];
        for label in scan::fields(own) {
            if !keys.contains(scan::content(&own[label.content], LABEL_KEY).unwrap_or_default()) {
                labels.extend_from_slice(&own[label.whole]);
            }
        }
        task.drain(field.whole);
    }

    labels.extend(added.encode_to_vec());
    put_field_header(&mut task, LABELS as u32, labels.len());
    [task, labels].concat()
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct TaskEntry {
    bytes: Bytes,
    start_time: f64,
    state: i32,
    /// True once the labels of the agent's plugins are merged. They never change, and merging them
    /// again would let a compromised agent grow the entry without limit.
    has_plugin_labels: bool,
}

impl TaskEntry {
    fn from_encoded(bytes: Bytes, has_plugin_labels: bool) -> TaskEntry {
        let status = scan::content(&bytes, STATUSES);
        let start_time = status.map_or(f64::NEG_INFINITY, |status| {
            scan::double(status, STATUS_TIMESTAMP).unwrap_or_default()
        });
        let state = scan::number(&bytes, STATE).unwrap_or_default();
        TaskEntry {
            bytes,
            start_time,
            state: i32::try_from(state).unwrap_or_default(),
            has_plugin_labels,
        }
    }

    /// Encodes a task. `before` is the task's previous entry; the new statuses are appended to its
    /// statuses. As in Mesos, a new status replaces the last status if both have the same state,
    /// and the `data` field of a status is not stored.
    pub(super) fn new(mut task: v1::Task, before: Option<&TaskEntry>) -> TaskEntry {
        let earlier = before.filter(|before| before.has_plugin_labels).map(TaskEntry::decode);
        let mut statuses = earlier.iter().chain(Some(&task)).flat_map(|task| &task.statuses);
        let added = statuses.find_map(|status| status.plugin_labels.clone());

        for status in &mut task.statuses {
            let shorter = match status_to_store(status) {
                Cow::Borrowed(_) => None,
                Cow::Owned(shorter) => Some(shorter),
            };
            if let Some(shorter) = shorter {
                *status = shorter;
            }
        }

        let mut bytes = Vec::new();
        if let Some(before) = before {
            let next_state = task.statuses.first().map(|status| status.state);
            for range in before.kept_statuses(next_state, task.statuses.len()) {
                bytes.extend_from_slice(&before.bytes[range]);
            }
        }
        bytes.reserve_exact(task.encoded_len());
        // Encoding into a `Vec` cannot fail.
        task.encode(&mut bytes).ok();
        TaskEntry::from_encoded(with_plugin_labels(bytes, added.as_ref()).into(), added.is_some())
    }

    /// Returns a copy of this entry with the update applied, without decoding the task. The result
    /// is the same as encoding the whole updated task with [`new`](Self::new).
    pub(super) fn with_delta(&self, delta: &TaskDelta) -> TaskEntry {
        let status = delta.status.as_deref().map(status_to_store);
        let status_len = status.as_ref().map_or(0, |status| status.encoded_len());
        let capacity = self.bytes.len() + status_len + 64;
        let mut bytes = Vec::with_capacity(capacity);

        let next_state = status.as_ref().map(|status| status.state);
        let statuses = self.kept_statuses(next_state, usize::from(status.is_some()));
        for field in scan::fields(&self.bytes) {
            let replaced =
                matches!(field.number, STATE | STATUS_UPDATE_STATE | STATUS_UPDATE_UUID | STATUSES);
            if !replaced {
                bytes.extend_from_slice(&self.bytes[field.whole]);
            }
        }

        // Protobuf fields may come in any order, so the replaced fields can go at the end.
        put_varint(&mut bytes, STATE << 3);
        put_varint(&mut bytes, u64::try_from(delta.state as i32).unwrap_or_default());
        for range in statuses {
            bytes.extend_from_slice(&self.bytes[range]);
        }
        if let Some(status) = &status {
            put_field_header(&mut bytes, STATUSES as u32, status_len);
            // Encoding into a `Vec` cannot fail.
            status.encode(&mut bytes).ok();
        }
        if let Some(state) = delta.status_update_state {
            put_varint(&mut bytes, STATUS_UPDATE_STATE << 3);
            put_varint(&mut bytes, u64::try_from(state).unwrap_or_default());
        }
        if let Some(uuid) = &delta.status_update_uuid {
            put_field_header(&mut bytes, STATUS_UPDATE_UUID as u32, uuid.len());
            bytes.extend_from_slice(uuid);
        }

        let added = delta.status.as_ref().and_then(|status| status.plugin_labels.as_ref());
        let bytes = with_plugin_labels(bytes, if self.has_plugin_labels { None } else { added });
        TaskEntry::from_encoded(
            Bytes::from(bytes.into_boxed_slice()),
            self.has_plugin_labels || added.is_some(),
        )
    }

    /// Returns the byte ranges of the task's stored statuses to keep when `new_count` statuses are
    /// added. `next_state` is the task state in the first new status. If the last stored status has
    /// that same state, it is not kept.
    fn kept_statuses(
        &self,
        next_state: Option<i32>,
        new_count: usize,
    ) -> impl Iterator<Item = Range<usize>> + use<> {
        let mut kept: Vec<_> =
            scan::fields(&self.bytes).filter(|field| field.number == STATUSES).collect();
        if let (Some(last), Some(next_state)) = (kept.last(), next_state) {
            let state = scan::number(&self.bytes[last.content.clone()], STATUS_STATE);
            if state == u64::try_from(next_state).ok() {
                kept.pop();
            }
        }

        let max_kept = STATUSES_MAX.saturating_sub(new_count);
        let earlier = &kept[..kept.len().saturating_sub(usize::from(new_count == 0))];
        let mut bytes = 0;
        let last_excess_index = earlier.iter().rposition(|field| {
            bytes += field.whole.len();
            bytes > EARLIER_STATUSES_BYTES_MAX
        });

        let first_kept =
            kept.len().saturating_sub(max_kept).max(last_excess_index.map_or(0, |index| index + 1));
        kept.into_iter().skip(first_kept).map(|field| field.whole)
    }

    pub(super) fn decode(&self) -> v1::Task {
        // This process encoded the task, so decoding cannot fail.
        v1::Task::decode(self.bytes.clone()).unwrap_or_default()
    }

    /// Size in bytes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn name(&self) -> &str {
        std::str::from_utf8(scan::content(&self.bytes, NAME).unwrap_or_default())
            .unwrap_or_default()
    }

    pub(super) fn task_id(&self) -> &str {
        scan::id(&self.bytes, TASK_ID).unwrap_or_default()
    }

    pub(super) fn framework_id(&self) -> &str {
        scan::id(&self.bytes, FRAMEWORK_ID).unwrap_or_default()
    }

    pub(super) fn pod(&self) -> Option<&str> {
        scan::number(&self.bytes, IN_POD).and_then(|_| scan::id(&self.bytes, EXECUTOR_ID))
    }

    pub(super) fn agent_id(&self) -> &str {
        scan::id(&self.bytes, AGENT_ID).unwrap_or_default()
    }

    /// Returns the task's user, if it overrides the framework's user.
    pub(super) fn user(&self) -> Option<&str> {
        std::str::from_utf8(scan::content(&self.bytes, USER)?).ok()
    }

    /// Returns the role to which the task's resources are allocated.
    pub(super) fn role(&self) -> &str {
        let resource = scan::content(&self.bytes, RESOURCES);
        resource.and_then(|resource| scan::id(resource, ALLOCATION_INFO)).unwrap_or(UNRESERVED_ROLE)
    }

    pub(super) fn state(&self) -> i32 {
        self.state
    }

    /// Returns the sort key of `/tasks`: the time of the first status in seconds since 1970, or
    /// negative infinity without a status.
    pub(super) fn start_time(&self) -> f64 {
        self.start_time
    }

    /// Returns the time of the last status in seconds since 1970, or 0 without a status.
    pub(super) fn end_time(&self) -> f64 {
        let last = scan::fields(&self.bytes).filter(|field| field.number == STATUSES).last();
        last.and_then(|field| scan::double(&self.bytes[field.content], STATUS_TIMESTAMP))
            .unwrap_or_default()
    }

    /// Decodes only the task's last status.
    pub(super) fn last_status(&self) -> Option<v1::TaskStatus> {
        let last = scan::fields(&self.bytes).filter(|field| field.number == STATUSES).last()?;
        v1::TaskStatus::decode(&self.bytes[last.content]).ok()
    }

    /// Decodes only the task's resources. The rest of the task can have tens of thousands of
    /// labels.
    pub(super) fn resources(&self) -> Resources {
        let messages: Vec<_> = scan::fields(&self.bytes)
            .filter(|field| field.number == RESOURCES)
            .filter_map(|field| v1::Resource::decode(&self.bytes[field.content]).ok())
            .collect();
        Resources::from_proto(&messages).unwrap_or_default()
    }
}

/// Returns whether a task in that state holds its resources.
pub(super) fn holds_resources(state: i32) -> bool {
    match v1::TaskState::try_from(state) {
        Ok(v1::TaskState::TaskUnreachable) | Err(_) => false,
        Ok(state) => !is_terminal(state),
    }
}

impl FreeText for TaskEntry {
    /// Decodes only the fields with free text, because a task can have tens of thousands of labels.
    fn hide(&mut self) {
        let mut bytes = Vec::with_capacity(self.bytes.len());
        for field in scan::fields(&self.bytes) {
            let content = &self.bytes[field.content];
            match field.number {
                CONTAINER => put_hidden::<v1::ContainerInfo>(&mut bytes, CONTAINER, content),
                HEALTH_CHECK => put_hidden::<v1::HealthCheck>(&mut bytes, HEALTH_CHECK, content),
                STATUSES => put_hidden::<v1::TaskStatus>(&mut bytes, STATUSES, content),
                _ => bytes.extend_from_slice(&self.bytes[field.whole]),
            }
        }

        // Snapshots keep sharing the memory of a task without free text.
        if self.bytes != bytes {
            self.bytes = bytes.into();
        }
    }
}

/// Appends the encoded message `content` as the field `number`, without its free text.
fn put_hidden<T: Message + Default + FreeText>(out: &mut Vec<u8>, number: u64, content: &[u8]) {
    let mut message = T::decode(content).unwrap_or_default();
    message.hide();
    prost::encoding::message::encode(number as u32, &message, out);
}

impl Entry for TaskEntry {
    fn protobuf<'a>(&'a self, _: &'a mut Vec<u8>) -> &'a [u8] {
        &self.bytes
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        let task = self.decode();
        match form {
            Form::Json => out.extend_from_slice(&json::to_vec(&task)),
            Form::Legacy => legacy::task(out, &task),
            Form::Protobuf | Form::Summary | Form::Full => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::TaskState;

    use super::*;

    fn task(state: TaskState, timestamp: f64) -> v1::Task {
        v1::Task {
            task_id: v1::TaskId { value: "t".into() },
            agent_id: v1::AgentId { value: "a".into() },
            state: state as i32,
            statuses: vec![v1::TaskStatus {
                state: state as i32,
                timestamp: Some(timestamp),
                data: Some("large".into()),
                ..v1::TaskStatus::default()
            }],
            ..v1::Task::default()
        }
    }

    #[test]
    fn reads_name_and_resources_without_decoding_labels() {
        const LABELS: u32 = 11;
        let resources = Resources::parse("cpus:1;mem:32", "*").expect("resources");
        let task =
            v1::Task { name: "n".into(), resources: resources.to_proto(), ..v1::Task::default() };
        let mut bytes = task.encode_to_vec();
        // Append malformed labels, which would make decoding the whole task fail.
        put_field_header(&mut bytes, LABELS, 1);
        bytes.push(0xff);
        let entry = TaskEntry::from_encoded(bytes.into(), false);
        assert_eq!((entry.name(), entry.resources()), ("n", resources));
    }

    #[test]
    fn keeps_one_status_per_state() {
        let mut entry = TaskEntry::new(task(TaskState::TaskStarting, 1.0), None);
        for (state, timestamp) in [
            (TaskState::TaskRunning, 2.0),
            (TaskState::TaskRunning, 3.0),
            (TaskState::TaskFinished, 4.0),
        ] {
            entry = TaskEntry::new(task(state, timestamp), Some(&entry));
        }

        let decoded = entry.decode();
        let times: Vec<f64> = decoded.statuses.iter().filter_map(|s| s.timestamp).collect();
        assert_eq!(times, [1.0, 3.0, 4.0]);
        assert!(decoded.statuses.iter().all(|status| status.data.is_none()));
        assert_eq!(entry.start_time(), 1.0);
        assert_eq!((entry.task_id(), entry.agent_id()), ("t", "a"));
        assert_eq!(entry.state(), TaskState::TaskFinished as i32);

        // An update without a status keeps all earlier statuses.
        let without_status =
            v1::Task { statuses: Vec::new(), ..task(TaskState::TaskFinished, 0.0) };
        assert_eq!(TaskEntry::new(without_status, Some(&entry)).decode().statuses.len(), 3);

        for index in 0..40 {
            let state = [TaskState::TaskRunning, TaskState::TaskUnreachable][index % 2];
            entry = TaskEntry::new(task(state, index as f64), Some(&entry));
        }
        assert_eq!(entry.decode().statuses.len(), STATUSES_MAX);
        assert_eq!(entry.decode().statuses.last().and_then(|s| s.timestamp), Some(39.0));
    }

    #[test]
    fn limits_size_of_earlier_statuses() {
        let mut entry = TaskEntry::new(task(TaskState::TaskStarting, 0.0), None);
        for state in [TaskState::TaskRunning, TaskState::TaskKilling].repeat(8) {
            let mut large = task(state, 1.0);
            large.statuses[0].message = Some("m".repeat(16_000));
            entry = TaskEntry::new(large, Some(&entry));
        }
        assert_eq!(entry.decode().statuses.len(), 1);
        let without_status = TaskEntry::new(v1::Task::default(), Some(&entry));
        assert_eq!(without_status.decode().statuses.len(), 1, "the newest status stays");
    }

    #[test]
    fn truncates_very_large_status() {
        let mut large = task(TaskState::TaskFailed, 1.0);
        large.statuses[0].message = Some("é".repeat(1_000_000));
        let entry = TaskEntry::new(large, None);
        assert!(entry.size() < 2 * STATUS_BYTES_MAX, "{} bytes", entry.size());
        let status = entry.decode().statuses.remove(0);
        assert_eq!((status.state(), status.timestamp), (TaskState::TaskFailed, Some(1.0)));
        assert!(status.message().starts_with("éé"));
    }

    #[test]
    fn incremental_update_equals_full_update() {
        let states = [
            TaskState::TaskStarting,
            TaskState::TaskRunning,
            TaskState::TaskRunning,
            TaskState::TaskUnreachable,
            TaskState::TaskFinished,
        ];
        let first = v1::Task {
            name: "n".into(),
            framework_id: v1::FrameworkId { value: "f".into() },
            executor_id: Some(v1::ExecutorId { value: "e".into() }),
            user: Some("nobody".into()),
            kill_policy: Some(v1::KillPolicy::default()),
            statuses: Vec::new(),
            ..task(TaskState::TaskStaging, 0.0)
        };
        let mut by_full_update = TaskEntry::new(first.clone(), None);
        let mut by_delta = by_full_update.clone();

        for (index, state) in states.into_iter().enumerate() {
            let mut updated = first.clone();
            updated.state = state as i32;
            updated.status_update_state = Some(state as i32);
            updated.status_update_uuid = (index % 2 == 0).then(|| "uuid".into());
            updated.statuses = task(state, index as f64).statuses;
            // The status of a command task names an executor, although the task itself has no
            // executor id.
            updated.statuses[0].executor_id = Some(v1::ExecutorId { value: "t".into() });
            let delta = TaskDelta {
                framework: "f".into(),
                task: "t".into(),
                state,
                status: updated.statuses.last().cloned().map(Into::into),
                status_update_state: updated.status_update_state,
                status_update_uuid: updated.status_update_uuid.clone(),
            };

            by_full_update = TaskEntry::new(updated, Some(&by_full_update));
            by_delta = by_delta.with_delta(&delta);
            assert_eq!(by_delta.decode(), by_full_update.decode());
        }

        let without_status = TaskDelta {
            framework: "f".into(),
            task: "t".into(),
            state: TaskState::TaskFailed,
            status: None,
            status_update_state: None,
            status_update_uuid: None,
        };
        let after = by_delta.with_delta(&without_status).decode();
        let executor_id = after.executor_id.clone();
        assert_eq!(
            executor_id.map(|id| id.value).as_deref(),
            Some("e"),
            "the executor id should be kept"
        );
        assert_eq!((after.state(), after.statuses.len()), (TaskState::TaskFailed, 4));
    }
}
