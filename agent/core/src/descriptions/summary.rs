//! Summaries: shortened copies of a large `TaskInfo`, `ExecutorInfo` or `FrameworkInfo`.
//!
//! The checkpoint record of a task or executor holds the summary, and a separate record holds the
//! full message. The agent falls back on the summary if the separate record is damaged.
//! A summary is enough to keep a task running, check it, kill it and report its end.

use mezzo_proto::v1;
use mezzo_types::Resources;
use prost::Message;

/// Maximum size of a field in a summary. Larger messages are omitted, and longer strings are
/// truncated.
const FIELD_BYTES_MAX: usize = 2 << 10;
/// Maximum number of capabilities in a summary; Mesos defines fewer than ten.
const CAPABILITIES_MAX: usize = 32;

pub(crate) fn of_task(info: &v1::TaskInfo) -> v1::TaskInfo {
    let limit = |name: &str| Some((name.to_owned(), *info.limits.get(name)?));
    v1::TaskInfo {
        name: truncated(&info.name),
        task_id: info.task_id.clone(),
        agent_id: info.agent_id.clone(),
        resources: merged_resources(&info.resources),
        limits: ["cpus", "mem"].into_iter().filter_map(limit).collect(),
        executor: info.executor.as_ref().map(of_executor),
        command: info.command.as_ref().map(of_command),
        container: info.container.as_ref().and_then(clone_if_small),
        health_check: info.health_check.as_ref().and_then(clone_if_small),
        check: info.check.as_ref().and_then(clone_if_small),
        lifecycle: info.lifecycle.as_ref().and_then(clone_if_small),
        kill_policy: info.kill_policy,
        max_completion_time: info.max_completion_time,
        ..v1::TaskInfo::default()
    }
}

pub(super) fn of_executor(info: &v1::ExecutorInfo) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: info.r#type,
        executor_id: info.executor_id.clone(),
        framework_id: info.framework_id.clone(),
        resources: merged_resources(&info.resources),
        command: info.command.as_ref().map(of_command),
        container: info.container.as_ref().and_then(clone_if_small),
        shutdown_grace_period: info.shutdown_grace_period,
        ..v1::ExecutorInfo::default()
    }
}

pub(crate) fn of_framework(info: &v1::FrameworkInfo) -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        id: info.id.clone(),
        name: truncated(&info.name),
        user: truncated(&info.user),
        principal: info.principal.as_deref().map(truncated),
        checkpoint: info.checkpoint,
        failover_timeout: info.failover_timeout,
        capabilities: info.capabilities.iter().take(CAPABILITIES_MAX).copied().collect(),
        ..v1::FrameworkInfo::default()
    }
}

/// Adds up resources of the same kind. A framework can split its resources into any number of
/// entries.
pub(crate) fn merged_resources(resources: &[v1::Resource]) -> Vec<v1::Resource> {
    Resources::from_proto(resources).unwrap_or_default().to_proto()
}

fn of_command(command: &v1::CommandInfo) -> v1::CommandInfo {
    clone_if_small(command).unwrap_or_else(|| v1::CommandInfo {
        user: command.user.as_deref().map(truncated),
        ..v1::CommandInfo::default()
    })
}

fn clone_if_small<M: Message + Clone>(message: &M) -> Option<M> {
    (message.encoded_len() <= FIELD_BYTES_MAX).then(|| message.clone())
}

fn truncated(text: &str) -> String {
    text[..text.floor_char_boundary(FIELD_BYTES_MAX)].to_owned()
}
