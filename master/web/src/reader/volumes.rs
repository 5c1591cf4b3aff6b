//! The table of persistent volumes. Only its agent knows a named volume.

use mezzo_types::{Resource, Resources};
use serde_json::{Value, json};

use super::Reader;
use super::selection::{Selection, SortKey};
use crate::cluster::Agent;
use crate::query::{Column, Filter, Window};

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
    Selection::new(
        window,
        volumes.iter().filter(|volume| volume.matches(&window.filter)),
        |volume, column| (volume.sort_key(column), (volume.agent.id(), volume.role_and_name())),
        Volume::row,
    )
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
            "key": format!("{}/{role}/{name}", self.agent.id()),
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
