//! The map of where tasks run. Its size does not depend on the size of the cluster.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;

use super::Reader;
use super::task_list::TaskList;
use crate::cluster::{Agent, AgentState};
use crate::content::{Amounts, shortened};
use crate::query::Filter;

/// Maximum number of cells, about one screen. In a larger cluster, neighbouring agents share a
/// cell.
const CELLS_MAX: usize = 256;
/// Maximum number of tasks that the map shows one by one.
const TASKS_MAX: usize = 2000;

/// Neighbouring agents. The id, host name, zone and state describe the first agent.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct MapCell {
    agents: usize,
    /// Number of agents that are not active.
    inactive: usize,
    agent_id: String,
    hostname: String,
    zone: Option<String>,
    state: AgentState,
    total: Amounts,
    allocated: Amounts,
    task_count: usize,
    /// Empty in a large cluster.
    tasks: Vec<MapTask>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct MapTask {
    framework_id: String,
    task_id: String,
    name: String,
    state: &'static str,
    resources: Amounts,
}

pub(super) fn read(reader: &Reader<'_>) -> Vec<MapCell> {
    let mut agents = reader.cluster.agents();
    agents.retain(|agent| agent.state() != AgentState::Gone);
    let mut sorted = Vec::from_iter(&agents);
    sorted.sort_by_cached_key(|&agent| (agent.zone(), &agent.info().hostname, agent.id()));
    let sorted = Vec::from_iter(sorted.into_iter().cloned());
    let is_small = agents.len() <= CELLS_MAX && reader.task_count() <= TASKS_MAX;
    let mut tasks = if is_small { tasks_by_agent(reader) } else { HashMap::new() };
    let cells = sorted.chunks(agents.len().div_ceil(CELLS_MAX).max(1));
    cells.map(|agents| cell(reader, agents, &mut tasks)).collect()
}

fn tasks_by_agent(reader: &Reader<'_>) -> HashMap<String, Vec<MapTask>> {
    let filter = Filter::default();
    let mut tasks = Vec::from_iter(TaskList::new(reader, &filter).holding_resources());
    tasks.sort_by_cached_key(|&(framework, task)| (framework.id(), task.id()));

    let mut by_agent = HashMap::<_, Vec<_>>::new();
    for (framework, task) in tasks {
        by_agent.entry(task.agent_id().to_owned()).or_default().push(MapTask {
            framework_id: framework.id().to_owned(),
            task_id: task.id().to_owned(),
            name: shortened(task.name()).to_owned(),
            state: task.state().as_str_name(),
            resources: Amounts(task.resources().quantities()),
        });
    }
    by_agent
}

fn cell(
    reader: &Reader<'_>,
    agents: &[Arc<dyn Agent>],
    tasks: &mut HashMap<String, Vec<MapTask>>,
) -> MapCell {
    let first = &agents[0];
    let totals = reader.totals_of(agents);
    MapCell {
        agents: agents.len(),
        inactive: agents.iter().filter(|agent| agent.state() != AgentState::Active).count(),
        agent_id: first.id().to_owned(),
        hostname: first.info().hostname.clone(),
        zone: first.zone().map(str::to_owned),
        state: first.state(),
        total: Amounts(totals.total),
        allocated: Amounts(totals.allocated),
        task_count: agents.iter().map(|agent| reader.tasks_on(agent.as_ref())).sum(),
        tasks: tasks.remove(first.id()).unwrap_or_default(),
    }
}
