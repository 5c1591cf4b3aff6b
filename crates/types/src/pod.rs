//! Recognizes pods. A pod is an executor of type DEFAULT, whose tasks the agent runs in nested
//! containers.

use mezzo_proto::v1;

/// Returns whether `executor` describes a pod.
pub fn is_pod(executor: &v1::ExecutorInfo) -> bool {
    executor.r#type() == v1::executor_info::Type::Default
}

/// Returns whether a launched task runs in a pod. The master copies a group's executor into each of
/// its tasks.
pub fn is_in_pod(task: &v1::TaskInfo) -> bool {
    task.executor.as_ref().is_some_and(is_pod)
}
