//! The table of persistent volumes. Only its agent knows a named volume.

use std::collections::{HashMap, HashSet};

use mezzo_types::{Resource, Resources};
use serde_json::{Value, json};

use super::Reader;
use super::selection::{Selection, SortKey};
use super::task_list::TaskList;
use crate::cluster::Agent;
use crate::query::{Column, Exact, Filter, Window};

struct Volume<'a> {
    agent: &'a dyn Agent,
    resource: Resource,
    state: &'static str,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection {
    let mut agents = reader.cluster.agents();
    agents.retain(|agent| window.filter.agent_id.accepts(agent.id()));
    let volumes =
        Vec::from_iter(agents.iter().flat_map(|agent| volumes_on(reader, agent.as_ref())));
    let mut selection = Selection::new(
        window,
        volumes.iter().filter(|volume| volume.matches(&window.filter)),
        |volume, column| (volume.sort_key(column), (volume.agent.id(), volume.role_and_name())),
        Volume::row,
    );
    let times = last_uses(reader, &selection.rows);
    for row in &mut selection.rows {
        let time = row["key"].as_str().and_then(|key| times.get(key)).copied();
        row["lastUsedAt"] = time.into();
    }
    selection
}

/// Returns the end of each volume's last remembered task, by row key. Decodes only the tasks of the agents that have an
/// unused volume in `rows`.
fn last_uses(reader: &Reader<'_>, rows: &[Value]) -> HashMap<String, f64> {
    let unused = rows.iter().filter(|row| row["state"] == "unused");
    let agents: HashSet<&str> = unused.filter_map(|row| row["agentId"].as_str()).collect();
    let mut times = HashMap::<String, f64>::new();
    if agents.is_empty() {
        return times;
    }
    let ended = Filter { state: Exact("ended".to_owned()), ..Filter::default() };
    let tasks = TaskList::new(reader, &ended);
    for (_, task) in tasks.iter().filter(|(_, task)| agents.contains(task.agent_id())) {
        let Some(end) = task.last_status().and_then(|status| status.timestamp) else { continue };
        for (name, role) in task.resources().iter().filter_map(Resource::volume_key) {
            let latest = times.entry(row_key(task.agent_id(), role, name)).or_insert(end);
            *latest = end.max(*latest);
        }
    }
    times
}

fn row_key(agent_id: &str, role: &str, name: &str) -> String {
    format!("{agent_id}/{role}/{name}")
}

fn volumes_on<'a>(reader: &Reader<'_>, agent: &'a dyn Agent) -> Vec<Volume<'a>> {
    let volumes = reader.viewer.resources(&agent.total().persistent_volumes());
    let allocated = std::cell::LazyCell::new(|| agent.allocated());
    let describe = |resource: &Resource| {
        let is_used = allocated.iter().any(|used| used.volume_key() == resource.volume_key());
        Volume { agent, resource: resource.clone(), state: if is_used { "used" } else { "unused" } }
    };
    volumes.iter().map(describe).collect()
}

impl Volume<'_> {
    fn role_and_name(&self) -> (&str, &str) {
        let (name, role) = self.resource.volume_key().unwrap_or_default();
        (role, name)
    }

    fn size_mib(&self) -> f64 {
        Resources::from(self.resource.clone()).disk_mb().to_f64()
    }

    fn matches(&self, filter: &Filter) -> bool {
        let (role, name) = self.role_and_name();
        filter.state.accepts(self.state)
            && filter.role.accepts(role)
            && filter.text.is_in(&[name, role, &self.agent.info().hostname])
    }

    fn sort_key(&self, column: Column) -> SortKey<'_> {
        match column {
            Column::State => SortKey::Text(self.state),
            Column::Disk => SortKey::Number(self.size_mib()),
            _ => SortKey::Text(self.role_and_name().1),
        }
    }

    fn row(&self) -> Value {
        let (role, name) = self.role_and_name();
        let disk = self.resource.disk.as_ref();
        let creator = disk.and_then(|disk| disk.persistence.as_ref()?.principal.as_deref());
        json!({
            "key": row_key(self.agent.id(), role, name),
            "name": name,
            "state": self.state,
            "role": role,
            "principal": creator.unwrap_or_default(),
            "agentId": self.agent.id(),
            "hostname": self.agent.info().hostname,
            "sizeMib": self.size_mib(),
            "shared": self.resource.shared,
            "resource": crate::message::to_json(&self.resource.to_proto()),
        })
    }
}
