//! `deletion-requested`: a scheduler destroys a volume with data only if a user has confirmed
//! that harm, or has sent one of the calls of Marathon that delete volumes.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::{InstanceId, VolumeId};
use mezzo_harms::{Harm, HarmKind};

use super::{Decision, owner_of};
use crate::invariants::Failure;
use crate::world::World;

/// A service and the name of one of its nodes.
type NodeId = (String, String);

/// A volume with which an instance or a server was launched.
struct Volume {
    owner: String,
    node: Option<NodeId>,
    /// True if a request has named the volume or its owner. A request never covers later volumes.
    is_given_up: bool,
}

#[derive(Default)]
pub(crate) struct Deletions {
    volumes: BTreeMap<String, Volume>,
    /// The volumes of projects that tasks have mounted, and that no user has given up.
    viewed: BTreeSet<String>,
    /// The volume of each node's latest server.
    current: BTreeMap<NodeId, String>,
    removed_nodes: BTreeSet<NodeId>,
    replaced_nodes: BTreeSet<NodeId>,
}

impl Deletions {
    /// Notes a request to delete the volumes of `owner` whose ids are selected.
    pub(crate) fn allow(&mut self, owner: &str, is_selected: impl Fn(&String) -> bool) {
        for (id, volume) in &mut self.volumes {
            volume.is_given_up |= volume.owner == owner && is_selected(id);
        }
    }

    /// Notes the volumes that confirmed harms name by their short ids.
    pub(crate) fn allow_confirmed(&mut self, harms: &[Harm]) {
        let losses = Vec::from_iter(harms.iter().filter(|harm| harm.kind == HarmKind::DataLoss));
        let is_named = |id: &str| {
            let short = id.parse().map(|id: VolumeId| id.short());
            short.is_ok_and(|short| losses.iter().any(|harm| harm.message.contains(&short)))
        };

        self.viewed.retain(|id| !is_named(id));
        for (id, volume) in &mut self.volumes {
            volume.is_given_up |= is_named(id);
        }
    }

    pub(crate) fn allow_removal(&mut self, service: &str, node: &str) {
        self.removed_nodes.insert((service.to_owned(), node.to_owned()));
    }

    /// Lets a node's volume be deleted once its server has moved to another volume.
    pub(crate) fn allow_replacement(&mut self, service: &str, node: &str) {
        self.replaced_nodes.insert((service.to_owned(), node.to_owned()));
    }

    /// Returns the owner of a volume, unless a user has given the volume up.
    pub(super) fn keeper_of(&self, volume: &str) -> Option<&str> {
        Some(&self.volumes.get(volume).filter(|volume| !volume.is_given_up)?.owner)
    }

    pub(super) fn check(&mut self, decision: &Decision, world: &World) -> Result<(), Failure> {
        match decision {
            Decision::Launch { task, volumes, views } => {
                self.viewed.extend(views.iter().map(ToString::to_string));
                for volume in volumes {
                    self.note_use(task, volume);
                }
                Ok(())
            }
            Decision::Destroy { volume } if !self.may_delete(volume) && has_data(volume, world) => {
                let detail = format!("the volume {volume} is destroyed without a request");
                Err(Failure::new("deletion-requested", detail))
            }
            _ => Ok(()),
        }
    }

    fn note_use(&mut self, task: &str, volume: &str) {
        let node = match Vec::from_iter(task.split('.'))[..] {
            _ if InstanceId::parse(task).is_some() => None,
            [service, node, _serial] => Some((service.to_owned(), node.to_owned())),
            // A hook leaves no data.
            _ => return,
        };

        if let Some(node) = &node {
            self.current.insert(node.clone(), volume.to_owned());
        }
        let used = Volume { owner: owner_of(task), node, is_given_up: false };
        self.volumes.entry(volume.to_owned()).or_insert(used);
    }

    fn may_delete(&self, id: &str) -> bool {
        let Some(volume) = self.volumes.get(id) else { return !self.viewed.contains(id) };
        let has_left = |node| {
            self.removed_nodes.contains(node)
                || (self.replaced_nodes.contains(node) && self.current[node] != id)
        };
        volume.is_given_up || volume.node.as_ref().is_some_and(has_left)
    }
}

fn has_data(volume: &str, world: &World) -> bool {
    let mut directories = world.agents.iter().flat_map(|agent| &agent.host.volumes);
    directories.any(|((_, id), writes)| id == volume && *writes > 0)
}
