//! The search box: the first rows of several tables for one filter.

use serde_json::{Value, json};

use super::Reader;
use crate::events::Target;
use crate::query::{Filter, Table, Window};

/// Number of results from each table.
const RESULTS: u32 = 5;

pub(super) fn read(reader: &Reader<'_>, filter: &Filter) -> Value {
    let results = |table| {
        let window =
            Window { table, filter: filter.clone(), order: None, first: 0, count: RESULTS };
        reader.select(&window).rows.into_iter().map(move |row| result(table, &row))
    };
    [Table::Agents, Table::Frameworks, Table::Roles, Table::Tasks]
        .into_iter()
        .flat_map(results)
        .collect()
}

fn result(table: Table, row: &Value) -> Value {
    let field = |name: &str| row[name].as_str().unwrap_or_default().to_owned();
    let target = match table {
        Table::Tasks => {
            Target::Task { framework_id: field("frameworkId"), task_id: field("taskId") }
        }
        Table::Agents | Table::Volumes => Target::Agent { agent_id: field("agentId") },
        Table::Frameworks | Table::Offers => {
            Target::Framework { framework_id: field("frameworkId") }
        }
        Table::Roles => Target::Role { role: field("name") },
    };
    let name = field(if table == Table::Agents { "hostname" } else { "name" });
    let state = if row["silentSince"].is_null() { field("state") } else { "unknown".to_owned() };
    json!({"name": name, "state": state, "target": target})
}
