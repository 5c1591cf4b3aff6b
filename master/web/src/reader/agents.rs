//! The table of agents, and the details of an agent.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{Attributes, Quantities, Resource};
use serde_json::{Value, json};

use super::Reader;
use super::selection::{Selection, SortKey};
use super::task_list::TaskList;
use crate::cluster::Agent;
use crate::content::{amounts, shortened};
use crate::query::{Column, Exact, Filter, Window};

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection {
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
        && (filter.text.is_in(&[agent.id(), &agent.info().hostname, zone])
            || filter.text.is_in(&[&attributes(agent).to_string()]))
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

fn row(reader: &Reader<'_>, agent: &dyn Agent) -> Value {
    let (info, attributes) = (agent.info(), attributes(agent));
    let attributes =
        attributes.iter().map(|attribute| (&*attribute.name, attribute.value.to_string()));
    let domain = info.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
    json!({
        "key": agent.id(),
        "agentId": agent.id(),
        "hostname": info.hostname,
        "port": info.port(),
        "state": agent.state(),
        "since": agent.since(),
        "version": agent.version(),
        "region": domain.map(|domain| &domain.region.name),
        "zone": agent.zone(),
        "attributes": Value::from_iter(attributes),
        "total": reader.amounts(agent.total()),
        "allocated": reader.amounts(&agent.allocated()),
        "offered": reader.amounts(&agent.offered()),
        "tasks": reader.tasks_on(agent),
    })
}

pub(super) fn detail(reader: &Reader<'_>, id: &str) -> Option<Value> {
    let agent = reader.cluster.agent(id)?;
    let mut detail = row(reader, &*agent);
    detail["registeredAt"] = agent.registered_at().into();
    detail["revocable"] = amounts(&reader.revocable(agent.total()));
    detail["lent"] = amounts(&reader.revocable(&agent.allocated()));
    detail["problems"] =
        agent.problems().iter().map(|(kind, message)| format!("{kind}: {message}")).collect();
    detail["roles"] = by_role(reader, &*agent);
    detail["frameworks"] = by_framework(reader, id);
    Some(detail)
}

fn by_role(reader: &Reader<'_>, agent: &dyn Agent) -> Value {
    let total = reader.viewer.resources(agent.total());
    let allocated = reader.viewer.resources(&agent.allocated());
    let mut roles = BTreeSet::from_iter(total.iter().filter_map(Resource::reservation_role));
    roles.extend(allocated.iter().filter_map(|resource| resource.allocation_role.as_deref()));
    let describe = |role| {
        let allocated =
            allocated.filter(|resource| resource.allocation_role.as_deref() == Some(role));
        json!({
            "role": role,
            "reserved": amounts(&total.reserved(role).quantities()),
            "allocated": amounts(&allocated.quantities()),
        })
    };
    roles.into_iter().map(describe).collect()
}

fn by_framework(reader: &Reader<'_>, agent: &str) -> Value {
    let filter = Filter { agent_id: Exact(agent.to_owned()), ..Filter::default() };
    let mut sums = BTreeMap::<_, (usize, Quantities)>::new();
    for (framework, task) in TaskList::new(reader, &filter).holding_resources() {
        let (tasks, allocated) =
            sums.entry((shortened(&framework.info().name), framework.id())).or_default();
        *tasks += 1;
        allocated.add_all(&task.resources().quantities());
    }
    Value::from_iter(sums.into_iter().map(|((name, id), (tasks, allocated))| {
        json!({"frameworkId": id, "name": name, "tasks": tasks, "allocated": amounts(&allocated)})
    }))
}
