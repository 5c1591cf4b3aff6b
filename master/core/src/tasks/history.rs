//! The earlier statuses and the completed tasks that agents report to a new leader. The registry
//! has neither.
//!
//! A compromised agent can report any values. Its reports therefore get the size limits of launches
//! and updates, and always carry the id of that agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_proto::internal::v1::CompletedTask;
use mezzo_proto::v1;
use mezzo_types::{
    AgentId, FrameworkId, STATUSES_MAX, TaskId, essential_status, is_terminal, push_status,
    status_bytes,
};
use prost::Message;

use super::updates::UNCHARGED_STATUS_BYTES;
use super::{
    LaunchPosition, STATUS_BYTES_MAX, Task, reported_resources, reported_role, truncated_status,
};
use crate::agents::Agent;
use crate::effect::ViewChange;
use crate::frameworks::Frameworks;
use crate::{size, validation};

/// Returns the view of a task whose agent has reported its description and its `acknowledged`
/// statuses. Unless the task has a newer status, also stores the last of them, for the answers to
/// RECONCILE.
pub(crate) fn described_view(
    frameworks: &mut Frameworks,
    (framework, id): &(FrameworkId, TaskId),
    info: &v1::TaskInfo,
    acknowledged: &[v1::TaskStatus],
) -> Option<ViewChange> {
    let task = frameworks.task(framework, id)?;
    let mut statuses = storable_statuses(acknowledged, id, &task.agent);
    // Only a status update can tell the framework that the task has ended.
    statuses.retain(|status| !is_terminal(status.state()));

    if let Some(newer) = &task.last_status {
        push_status(&mut statuses, (**newer).clone());
    } else if let Some(last) = statuses.last_mut() {
        let bytes = status_bytes(last);
        if bytes > UNCHARGED_STATUS_BYTES && !frameworks.charge_status(framework, id, bytes) {
            *last = essential_status(last);
        }
        frameworks.task_mut(framework, id)?.last_status = Some(Arc::new(last.clone()));
    }

    let view = frameworks.task(framework, id)?.to_view(Some(info));
    Some(ViewChange::Task(v1::Task { statuses, ..view }))
}

/// Returns the changes that add an agent's completed tasks to the view, one for each framework.
/// Skips invalid tasks.
pub(crate) fn completed_views(
    agent: &Agent,
    newest_first: Vec<CompletedTask>,
) -> impl Iterator<Item = ViewChange> {
    let mut by_framework = BTreeMap::<_, Vec<_>>::new();
    for reported in newest_first.into_iter().rev() {
        let Some(task) = completed_view(agent, &reported) else { continue };
        by_framework
            .entry((reported.framework_id, reported.framework_user))
            .or_default()
            .push(task);
    }

    by_framework.into_iter().map(|((framework, user), tasks)| ViewChange::CompletedTasks {
        framework: framework.into(),
        user,
        agent: agent.id().clone(),
        tasks,
    })
}

fn completed_view(agent: &Agent, reported: &CompletedTask) -> Option<v1::Task> {
    let info = reported.task_info.as_ref()?;
    let executor = info.executor.as_ref().map(|executor| &executor.executor_id);
    if let Some(executor) = executor {
        validation::id::check("id", &executor.value).ok()?;
    }
    validation::id::check("id", &info.task_id.value).ok()?;
    size::task(info, info.encoded_len()).ok()?;

    let id = TaskId::from(&info.task_id);
    let statuses = storable_statuses(&reported.statuses, &id, agent.id());
    let last = statuses.last().filter(|last| is_terminal(last.state()))?;

    let role = reported_role(&info.resources, &BTreeSet::new()).unwrap_or_else(|| "*".to_owned());
    let resources = reported_resources(&info.resources, agent.total(), &role);
    let key = (reported.framework_id.as_str().into(), id);
    let task = Task::new(key, agent.id().clone(), role, resources, LaunchPosition::default());
    Some(v1::Task {
        executor_id: executor.cloned(),
        state: last.state,
        status_update_state: Some(last.state),
        status_update_uuid: last.uuid.clone(),
        statuses,
        ..task.to_view(Some(info))
    })
}

fn storable_statuses(
    reported: &[v1::TaskStatus],
    task: &TaskId,
    agent: &AgentId,
) -> Vec<v1::TaskStatus> {
    let mut statuses = Vec::new();
    for status in &reported[reported.len().saturating_sub(STATUSES_MAX)..] {
        let fits = status_bytes(status) <= STATUS_BYTES_MAX;
        let mut status = if fits { status.clone() } else { truncated_status(status) };
        status.task_id = task.into();
        status.agent_id = Some(agent.into());
        status.uuid.take_if(|uuid| uuid.len() > size::STATUS_ID_BYTES_MAX);
        status.executor_id.take_if(|id| id.value.len() > size::STATUS_ID_BYTES_MAX);
        push_status(&mut statuses, status);
    }
    statuses
}
