//! Translates the answers of the master and the agents into the core's view of the disks.

use std::collections::BTreeMap;

use mezzo_apps_core::{AgentDisk, MeasuredVolume};
use mezzo_sdk::v1::Resource;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_types::{AgentId, top_level_role};

/// The disks of the agents' work directories, on which projects have their volumes.
pub(super) struct Disks(pub(super) BTreeMap<AgentId, AgentDisk>);

impl Disks {
    pub(super) fn new(list: &GetAgents) -> Self {
        let agents = list.agents.iter();
        Disks(agents.filter_map(|agent| Some((id_of(agent)?, listed_disk(agent)))).collect())
    }

    /// Adds the answer of an agent.
    pub(super) fn add_volumes(&mut self, agent: &Agent, volumes: &[StoredVolume]) {
        let Some(disk) = id_of(agent).and_then(|id| self.0.get_mut(&id)) else { return };
        for volume in volumes {
            let size_mb = volume.resource.as_ref().and_then(root_disk_mb);
            let Some((size_mb, used_bytes)) = size_mb.zip(volume.used_bytes) else { continue };

            disk.free_mb = volume.disk_free_bytes.map(|bytes| bytes >> 20);
            disk.volumes.push(MeasuredVolume {
                id: volume.name.clone(),
                role: volume.role.clone(),
                size_mb,
                used_bytes,
                needed_bytes: volume.needed_bytes.unwrap_or(used_bytes),
                has_changed_files: volume.delivered_files_changed,
            });
        }
    }
}

fn id_of(agent: &Agent) -> Option<AgentId> {
    agent.agent_info.id.as_ref().map(AgentId::from)
}

fn listed_disk(agent: &Agent) -> AgentDisk {
    let mut disk = AgentDisk::default();
    for resource in &agent.total_resources {
        let Some(size_mb) = root_disk_mb(resource) else { continue };
        match resource.reservations.last() {
            Some(reservation) => {
                let team = top_level_role(reservation.role());
                *disk.reserved_mb.entry(team.to_owned()).or_default() += size_mb;
            }
            None => disk.unreserved_mb += size_mb,
        }
    }

    let unreserved = agent.allocated_resources.iter().filter(|held| held.reservations.is_empty());
    let allocated_mb = unreserved.filter_map(root_disk_mb).sum();
    disk.unreserved_mb = disk.unreserved_mb.saturating_sub(allocated_mb);
    disk
}

/// Returns `None` for other resources than `disk`, and for PATH and MOUNT disks.
fn root_disk_mb(resource: &Resource) -> Option<u64> {
    let has_source = resource.disk.as_ref().is_some_and(|disk| disk.source.is_some());
    (resource.name == "disk" && !has_source).then_some(resource.scalar?.value as u64)
}
