//! The table of agents, and the details of an agent.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{Attributes, Quantities, Resource};
use serde::Serialize;

use super::Reader;
use super::selection::{Selection, SortKey};
use super::task_list::TaskList;
use crate::cluster::{Agent, AgentState};
use crate::content::{Amounts, Labels, shortened};
use crate::query::{Column, Exact, Filter, Window};

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct AgentRow {
    pub(super) key: String,
    pub(super) agent_id: String,
    pub(super) hostname: String,
    /// The machine's own host name. `hostname` is often an IP address.
    machine_name: Option<String>,
    port: i32,
    pub(super) state: AgentState,
    /// See [`Agent::since`].
    since: f64,
    version: String,
    region: Option<String>,
    zone: Option<String>,
    attributes: Labels,
    total: Amounts,
    allocated: Amounts,
    offered: Amounts,
    /// Number of tasks that hold resources.
    tasks: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct AgentDetail {
    #[serde(flatten)]
    row: AgentRow,
    registered_at: f64,
    /// The resources that the agent can lend. `total` and `allocated` exclude them.
    revocable: Amounts,
    lent: Amounts,
    /// Faults of the machine, each with its cause and remedy. Older masters omit the field.
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    problems: Vec<String>,
    roles: Vec<RoleOnAgent>,
    frameworks: Vec<FrameworkOnAgent>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct RoleOnAgent {
    role: String,
    reserved: Amounts,
    allocated: Amounts,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct FrameworkOnAgent {
    framework_id: String,
    name: String,
    tasks: usize,
    allocated: Amounts,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<AgentRow> {
    let agents = reader.cluster.agents();
    Selection::new(
        window,
        agents.iter().filter(|agent| matches(&window.filter, agent.as_ref())),
        |agent, column| (sort_key(reader, agent.as_ref(), column), agent.id()),
        |agent| row(reader, agent.as_ref()),
    )
}

fn matches(filter: &Filter, agent: &dyn Agent) -> bool {
    let zone = agent.zone().unwrap_or_default();
    filter.state.accepts(agent.state().name())
        && filter.agent_id.accepts(agent.id())
        && filter.zone.accepts(zone)
        && (filter.text.is_in(&[
            agent.id(),
            &agent.info().hostname,
            agent.info().machine_name(),
            zone,
        ]) || filter.text.is_in(&[&attributes(agent).to_string()]))
}

fn sort_key<'a>(reader: &Reader<'_>, agent: &'a dyn Agent, column: Column) -> SortKey<'a> {
    match column {
        Column::Time => SortKey::Number(agent.since()),
        Column::Name => SortKey::Text(&agent.info().hostname),
        Column::State => SortKey::Text(agent.state().name()),
        Column::Tasks => SortKey::Number(reader.tasks_on(agent) as f64),
        _ => SortKey::amount(column, &reader.quantities(&agent.allocated())),
    }
}

fn attributes(agent: &dyn Agent) -> Attributes {
    Attributes::from_proto(&agent.info().attributes).unwrap_or_default()
}

fn row(reader: &Reader<'_>, agent: &dyn Agent) -> AgentRow {
    let info = agent.info();
    let attributes = attributes(agent);
    let attributes = attributes
        .iter()
        .map(|attribute| (attribute.name.to_string(), attribute.value.to_string()));
    let domain = info.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());

    AgentRow {
        key: agent.id().to_owned(),
        agent_id: agent.id().to_owned(),
        hostname: info.hostname.clone(),
        machine_name: info.machine_name.clone(),
        port: info.port(),
        state: agent.state(),
        since: agent.since(),
        version: agent.version().to_owned(),
        region: domain.map(|domain| domain.region.name.clone()),
        zone: agent.zone().map(str::to_owned),
        attributes: Labels(attributes.collect()),
        total: reader.amounts(agent.total()),
        allocated: reader.amounts(&agent.allocated()),
        offered: reader.amounts(&agent.offered()),
        tasks: reader.tasks_on(agent),
    }
}

pub(super) fn detail(reader: &Reader<'_>, id: &str) -> Option<AgentDetail> {
    let agent = reader.cluster.agent(id)?;
    let problems = agent.problems();
    Some(AgentDetail {
        row: row(reader, &*agent),
        registered_at: agent.registered_at(),
        revocable: Amounts(reader.revocable(agent.total())),
        lent: Amounts(reader.revocable(&agent.allocated())),
        problems: problems.iter().map(|(kind, message)| format!("{kind}: {message}")).collect(),
        roles: by_role(reader, &*agent),
        frameworks: by_framework(reader, id),
    })
}

fn by_role(reader: &Reader<'_>, agent: &dyn Agent) -> Vec<RoleOnAgent> {
    let total = reader.viewer.resources(agent.total());
    let allocated = reader.viewer.resources(&agent.allocated());
    let mut roles = BTreeSet::from_iter(total.iter().filter_map(Resource::reservation_role));
    roles.extend(allocated.iter().filter_map(|resource| resource.allocation_role.as_deref()));

    let describe = |role: &str| {
        let allocated =
            allocated.filter(|resource| resource.allocation_role.as_deref() == Some(role));
        RoleOnAgent {
            role: role.to_owned(),
            reserved: Amounts(total.reserved(role).quantities()),
            allocated: Amounts(allocated.quantities()),
        }
    };
    roles.into_iter().map(describe).collect()
}

fn by_framework(reader: &Reader<'_>, agent: &str) -> Vec<FrameworkOnAgent> {
    let filter = Filter { agent_id: Exact(agent.to_owned()), ..Filter::default() };
    let mut sums = BTreeMap::<_, (usize, Quantities)>::new();
    for (framework, task) in TaskList::new(reader, &filter).holding_resources() {
        let (tasks, allocated) =
            sums.entry((shortened(&framework.info().name), framework.id())).or_default();
        *tasks += 1;
        allocated.add_all(&task.resources().quantities());
    }

    Vec::from_iter(sums.into_iter().map(|((name, id), (tasks, allocated))| FrameworkOnAgent {
        framework_id: id.to_owned(),
        name: name.to_owned(),
        tasks,
        allocated: Amounts(allocated),
    }))
}
