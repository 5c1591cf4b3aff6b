//! The table of persistent volumes. Only its agent knows a named volume.

use std::collections::{HashMap, HashSet};

use mezzo_types::{Resource, Resources, viewed_volume_ids};
use serde::Serialize;
use serde_json::Value;

use super::Reader;
use super::selection::{Selection, SortKey};
use super::task_list::TaskList;
use crate::cluster::Agent;
use crate::query::{Column, Exact, Filter, Window};

struct Volume<'a> {
    agent: &'a dyn Agent,
    resource: Resource,
    state: VolumeState,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeRow {
    pub(super) key: String,
    name: String,
    state: VolumeState,
    role: String,
    /// The creator: the object of `destroy_volumes`.
    principal: String,
    agent_id: String,
    hostname: String,
    size_mib: f64,
    shared: bool,
    /// The volume in Mesos' JSON, which the page passes to `DESTROY_VOLUMES`.
    #[cfg_attr(test, ts(type = "unknown"))]
    resource: Value,
    /// For an unused volume, the end of its last task, if the master remembers that task.
    last_used_at: Option<f64>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
enum VolumeState {
    Used,
    Unused,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<VolumeRow> {
    let mut agents = reader.cluster.agents();
    agents.retain(|agent| window.filter.agent_id.accepts(agent.id()));
    let mut volumes =
        Vec::from_iter(agents.iter().flat_map(|agent| volumes_on(reader, agent.as_ref())));
    mark_viewed(reader, &mut volumes);

    let mut selection = Selection::new(
        window,
        volumes.iter().filter(|volume| volume.matches(&window.filter)),
        |volume, column| (volume.sort_key(column), (volume.agent.id(), volume.role_and_name())),
        Volume::row,
    );

    let times = last_uses(reader, &selection.rows);
    for row in &mut selection.rows {
        row.last_used_at = times.get(&row.key).copied();
    }
    selection
}

/// Marks the volumes that tasks mount without holding them. Decodes only the tasks that have the
/// agent and the role of an unused volume.
fn mark_viewed(reader: &Reader<'_>, volumes: &mut [Volume<'_>]) {
    let mut roles = HashMap::<&str, HashSet<&str>>::new();
    for volume in volumes.iter().filter(|volume| volume.state == VolumeState::Unused) {
        roles.entry(volume.agent.id()).or_default().insert(volume.role_and_name().0);
    }
    if roles.is_empty() {
        return;
    }

    let active = Filter { state: Exact("active".to_owned()), ..Filter::default() };
    let mut viewed = HashSet::new();
    for (_, task) in TaskList::new(reader, &active).iter() {
        if roles.get(task.agent_id()).is_some_and(|roles| roles.contains(task.role())) {
            let container = task.decode().container;
            let names = viewed_volume_ids(container.as_ref());
            viewed.extend(names.map(|name| row_key(task.agent_id(), task.role(), name)));
        }
    }

    for volume in volumes {
        let (role, name) = volume.role_and_name();
        if viewed.contains(&row_key(volume.agent.id(), role, name)) {
            volume.state = VolumeState::Used;
        }
    }
}

/// Returns the end of each volume's last remembered task, by row key. Decodes only the tasks of the
/// agents that have an unused volume in `rows`.
fn last_uses(reader: &Reader<'_>, rows: &[VolumeRow]) -> HashMap<String, f64> {
    let unused = rows.iter().filter(|row| row.state == VolumeState::Unused);
    let agents: HashSet<&str> = unused.map(|row| row.agent_id.as_str()).collect();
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
        let state = if is_used { VolumeState::Used } else { VolumeState::Unused };
        Volume { agent, resource: resource.clone(), state }
    };
    volumes.iter().map(describe).collect()
}

impl VolumeState {
    fn name(self) -> &'static str {
        match self {
            Self::Used => "used",
            Self::Unused => "unused",
        }
    }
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
        filter.state.accepts(self.state.name())
            && filter.role.accepts(role)
            && filter.text.is_in(&[name, role, &self.agent.info().hostname])
    }

    fn sort_key(&self, column: Column) -> SortKey<'_> {
        match column {
            Column::State => SortKey::Text(self.state.name()),
            Column::Disk => SortKey::Number(self.size_mib()),
            _ => SortKey::Text(self.role_and_name().1),
        }
    }

    fn row(&self) -> VolumeRow {
        let (role, name) = self.role_and_name();
        let disk = self.resource.disk.as_ref();
        let creator = disk.and_then(|disk| disk.persistence.as_ref()?.principal.as_deref());
        VolumeRow {
            key: row_key(self.agent.id(), role, name),
            name: name.to_owned(),
            state: self.state,
            role: role.to_owned(),
            principal: creator.unwrap_or_default().to_owned(),
            agent_id: self.agent.id().to_owned(),
            hostname: self.agent.info().hostname.clone(),
            size_mib: self.size_mib(),
            shared: self.resource.shared,
            resource: crate::message::to_json(&self.resource.to_proto()),
            last_used_at: None,
        }
    }
}
