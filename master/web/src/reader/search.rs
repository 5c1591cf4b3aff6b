//! The search box: the first rows of several tables for one filter.

use serde::Serialize;

use super::{Reader, agents, frameworks, roles, tasks};
use crate::events::Target;
use crate::query::{Filter, Table, Window};

/// Number of results from each table.
const RESULTS: u32 = 5;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct SearchResult {
    name: String,
    state: &'static str,
    target: Target,
}

pub(super) fn read(reader: &Reader<'_>, filter: &Filter) -> Vec<SearchResult> {
    let window =
        |table| Window { table, filter: filter.clone(), order: None, first: 0, count: RESULTS };

    let mut results = Vec::new();
    for agent in agents::select(reader, &window(Table::Agents)).rows {
        let target = Target::Agent { agent_id: agent.agent_id };
        results.push(SearchResult { name: agent.hostname, state: agent.state.name(), target });
    }
    for framework in frameworks::select(reader, &window(Table::Frameworks)).rows {
        let target = Target::Framework { framework_id: framework.framework_id };
        results.push(SearchResult { name: framework.name, state: framework.state.name(), target });
    }
    for role in roles::select(reader, &window(Table::Roles)).rows {
        let target = Target::Role { role: role.name.clone() };
        results.push(SearchResult { name: role.name, state: "", target });
    }
    for task in tasks::select(reader, &window(Table::Tasks)).rows {
        let state = if task.silent_since.is_some() { "unknown" } else { task.state };
        let target = Target::Task { framework_id: task.framework_id, task_id: task.task_id };
        results.push(SearchResult { name: task.name, state, target });
    }
    results
}
