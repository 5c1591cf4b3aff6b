//! Lists of tasks and executors for the master.
//!
//! The master accepts messages of up to 64 MiB. The descriptions of all tasks can exceed that, and the agent must still be able
//! to register. A list therefore has full descriptions only up to a limit.

use mezzo_proto::internal::v1::{AgentExecutor, AgentTask};
use mezzo_proto::v1;
use mezzo_types::essential_status;
use prost::Message;

use crate::executors::Executors;
use crate::tasks::{Task, TaskKey, Tasks};

/// Maximum size of the full descriptions in a list.
const DESCRIBED_BYTES_MAX: usize = 16 << 20;

pub(super) fn tasks(tasks: &Tasks, include: fn(&Task) -> bool) -> Vec<AgentTask> {
    let full = |(key, task): &(&TaskKey, &Task)| AgentTask {
        framework_id: key.0.to_string(),
        task_info: task.spec().encoded_without_data(),
        latest: task.latest().cloned(),
    };
    let short = |(key, task): &(&TaskKey, &Task)| {
        // The master needs the resources if it does not know the task.
        let resources = task.info().resources.clone();
        let info = v1::TaskInfo { resources, ..task.spec().identification() };
        AgentTask {
            framework_id: key.0.to_string(),
            task_info: info.encode_to_vec().into(),
            latest: task.latest().map(essential_status),
        }
    };
    bounded_list(tasks.iter().filter(|(_, task)| include(task)), full, short)
}

pub(super) fn executors(executors: &Executors) -> Vec<AgentExecutor> {
    let entry = |info: v1::ExecutorInfo| AgentExecutor {
        framework_id: info.framework_id.clone().unwrap_or_default().value,
        executor_info: Some(info),
    };
    let full = |info: &&v1::ExecutorInfo| entry(v1::ExecutorInfo { data: None, ..(*info).clone() });
    let short = |info: &&v1::ExecutorInfo| {
        let user = info.command.as_ref().and_then(|command| command.user.clone());
        entry(v1::ExecutorInfo {
            r#type: info.r#type,
            executor_id: info.executor_id.clone(),
            framework_id: info.framework_id.clone(),
            command: Some(v1::CommandInfo { user, ..v1::CommandInfo::default() }),
            resources: info.resources.clone(),
            ..v1::ExecutorInfo::default()
        })
    };
    bounded_list(executors.iter().map(|(_, executor)| executor.info()), full, short)
}

/// Uses the full description of each item that still fits, and the short description of the rest.
fn bounded_list<T, M: Message>(
    items: impl Iterator<Item = T>,
    full: impl Fn(&T) -> M,
    short: impl Fn(&T) -> M,
) -> Vec<M> {
    let mut free_bytes = DESCRIBED_BYTES_MAX;
    let description = |item: T| {
        let described = full(&item);
        match free_bytes.checked_sub(described.encoded_len()) {
            Some(rest) => {
                free_bytes = rest;
                described
            }
            None => short(&item),
        }
    };
    items.map(description).collect()
}
