//! The launches of an ACCEPT or a COMMIT, before they are recorded.

mod check;

use bytes::Bytes;
use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation::Type;
use mezzo_types::Resources;
use prost::Message;

pub(super) use self::check::{EarlierLaunches, LaunchChecker};
use crate::size::tasks_of;
use crate::validation::RequiredResources;

/// Protobuf tag of the field `TaskInfo.executor`: number 5, length-delimited.
const TASK_INFO_EXECUTOR: u8 = 5 << 3 | 2;

/// One task of a LAUNCH, or all tasks of a LAUNCH_GROUP. A launch is one message to the agent.
pub(super) struct Launch {
    pub(super) tasks: Vec<v1::TaskInfo>,
    /// The tasks as the framework encoded them; empty if that encoding is not available.
    encoded: Vec<Bytes>,
    /// Set for a task group.
    pub(super) group_executor: Option<Box<v1::ExecutorInfo>>,
}

/// The tasks of a call as the framework encoded them, in order.
pub(super) struct EncodedTasks<'a>(std::slice::Iter<'a, Bytes>);

impl<'a> EncodedTasks<'a> {
    /// Ignores `task_infos` unless it has exactly one entry per task of `operations`.
    pub(super) fn new<'b>(
        task_infos: &'a [Bytes],
        operations: impl IntoIterator<Item = &'b v1::offer::Operation>,
    ) -> Self {
        let count = operations.into_iter().flat_map(tasks_of).count();
        Self(if task_infos.len() == count { task_infos } else { &[] }.iter())
    }

    /// Removes and returns the launches of the call's next operation.
    ///
    /// Call this for every operation, because an operation of any type can contain tasks. Otherwise
    /// the bytes of such an unvalidated task would be sent to the agent in place of a later,
    /// validated task.
    pub(super) fn take_launches(&mut self, operation: &mut v1::offer::Operation) -> Vec<Launch> {
        let tasks = operation.launch.take().unwrap_or_default().task_infos;
        let mut singles = Vec::with_capacity(tasks.len());
        for mut task in tasks {
            let is_changed = infer_health_check(&mut task);
            let encoded = match self.0.next() {
                Some(bytes) if !is_changed => vec![bytes.clone()],
                _ => Vec::new(),
            };
            singles.push(Launch { tasks: vec![task], encoded, group_executor: None });
        }

        let group = operation.launch_group.take().map(|group| {
            let tasks = group.task_group.tasks;
            let encoded = self.0.by_ref().take(tasks.len()).cloned().collect();
            Launch { tasks, encoded, group_executor: Some(Box::new(group.executor)) }
        });

        match operation.r#type() {
            Type::Launch => singles,
            Type::LaunchGroup => Vec::from_iter(group),
            _ => Vec::new(),
        }
    }
}

impl Launch {
    /// Returns the executor of the tasks, or `None` for a command task.
    pub(super) fn executor(&self) -> Option<&v1::ExecutorInfo> {
        let of_task =
            || self.tasks.first().filter(|task| task.command.is_none())?.executor.as_ref();
        self.group_executor.as_deref().or_else(of_task)
    }

    /// Returns the resources that the tasks and the executor name, ignoring invalid lists.
    pub(super) fn requested(&self) -> Resources {
        let lists = self
            .tasks
            .iter()
            .map(|task| &task.resources)
            .chain(self.executor().map(|executor| &executor.resources));
        let parsed = Vec::from_iter(lists.filter_map(|list| Resources::from_proto(list).ok()));
        Resources::from_unsorted(parsed.iter().flat_map(Resources::iter)).unallocated()
    }

    /// Returns the tasks as they are sent to the agent. Every task of a group carries the
    /// `ExecutorInfo`, as in Mesos.
    pub(super) fn encode(&mut self) -> Vec<Bytes> {
        let mut encoded = std::mem::take(&mut self.encoded).into_iter();
        let encode = |task: &mut v1::TaskInfo| {
            let mut bytes = encoded.next();
            if let Some(executor) = self.group_executor.as_deref()
                && task.executor.is_none()
            {
                bytes = bytes.map(|bytes| with_executor(&bytes, executor));
                task.executor = Some(executor.clone());
            }
            bytes.unwrap_or_else(|| task.encode_to_vec().into())
        };
        self.tasks.iter_mut().map(encode).collect()
    }
}

/// A launch that passed all checks.
pub(super) struct ValidLaunch {
    pub(super) launch: Launch,
    pub(super) required: RequiredResources,
}

impl ValidLaunch {
    /// Returns the executor if this launch starts it, with its resources.
    pub(super) fn new_executor(&self) -> Option<(&v1::ExecutorInfo, &Resources)> {
        self.launch.executor().zip(self.required.executor.as_ref())
    }
}

pub(super) fn is_launch(operation: &v1::offer::Operation) -> bool {
    matches!(operation.r#type(), Type::Launch | Type::LaunchGroup)
}

/// Infers a missing health check type from the fields that are set, for frameworks that predate the
/// type. Mesos does this for LAUNCH only. Returns whether the task changed.
fn infer_health_check(task: &mut v1::TaskInfo) -> bool {
    use v1::health_check::Type;
    let Some(check) = task.health_check.as_mut().filter(|check| check.r#type.is_none()) else {
        return false;
    };
    let kind = match (&check.command, &check.http) {
        (Some(_), None) => Type::Command,
        (None, Some(_)) => Type::Http,
        _ => return false,
    };
    check.r#type = Some(kind as i32);
    true
}

/// Appends the executor to an encoded TaskInfo, leaving the other bytes unchanged.
fn with_executor(task: &Bytes, executor: &v1::ExecutorInfo) -> Bytes {
    let mut bytes = Vec::with_capacity(task.len() + executor.encoded_len() + 8);
    bytes.extend_from_slice(task);
    bytes.push(TASK_INFO_EXECUTOR);
    bytes.extend(executor.encode_length_delimited_to_vec());
    bytes.into()
}
