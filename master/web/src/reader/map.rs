//! The map of where tasks run. Its size does not depend on the size of the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::Reader;
use super::task_list::TaskList;
use crate::cluster::{Agent, AgentState};
use crate::content::{amounts, shortened};
use crate::query::Filter;

/// Maximum number of cells, about one screen. In a larger cluster, neighbouring agents share a cell.
const CELLS_MAX: usize = 256;
/// Maximum number of tasks that the map shows one by one.
const TASKS_MAX: usize = 2000;

pub(super) fn read(reader: &Reader<'_>) -> Value {
    let mut agents = reader.cluster.agents();
    agents.retain(|agent| agent.state() != AgentState::Gone);
    let mut sorted = Vec::from_iter(&agents);
    sorted.sort_by_cached_key(|&agent| (agent.zone(), &agent.info().hostname, agent.id()));
    let sorted = Vec::from_iter(sorted.into_iter().cloned());
    let is_small = agents.len() <= CELLS_MAX && reader.task_count() <= TASKS_MAX;
    let tasks = if is_small { tasks_by_agent(reader) } else { HashMap::new() };
    let cells = sorted.chunks(agents.len().div_ceil(CELLS_MAX).max(1));
    cells.map(|agents| cell(reader, agents, &tasks)).collect()
}

fn tasks_by_agent(reader: &Reader<'_>) -> HashMap<String, Vec<Value>> {
    let filter = Filter::default();
    let mut tasks = Vec::from_iter(TaskList::new(reader, &filter).holding_resources());
    tasks.sort_by_cached_key(|&(framework, task)| (framework.id(), task.id()));
    let mut by_agent = HashMap::<_, Vec<_>>::new();
    for (framework, task) in tasks {
        by_agent.entry(task.agent_id().to_owned()).or_default().push(json!({
            "frameworkId": framework.id(),
            "taskId": task.id(),
            "name": shortened(task.name()),
            "state": task.state().as_str_name(),
            "resources": amounts(&task.resources().quantities()),
        }));
    }
    by_agent
}

fn cell(
    reader: &Reader<'_>,
    agents: &[Arc<dyn Agent>],
    tasks: &HashMap<String, Vec<Value>>,
) -> Value {
    let (first, totals) = (&agents[0], reader.totals_of(agents));
    json!({
        "agents": agents.len(),
        "inactive": agents.iter().filter(|agent| agent.state() != AgentState::Active).count(),
        "agentId": first.id(),
        "hostname": first.info().hostname,
        "zone": first.zone(),
        "state": first.state(),
        "total": amounts(&totals.total),
        "allocated": amounts(&totals.allocated),
        "taskCount": agents.iter().map(|agent| reader.tasks_on(agent.as_ref())).sum::<usize>(),
        "tasks": tasks.get(first.id()).map(Vec::as_slice).unwrap_or_default(),
    })
}
