//! A set: volumes, and the instances that connect them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, VolumeKey};
use mezzo_apps_volumes::{VolumeRecord, VolumeRefusal, VolumeTable};
use mezzo_toolkit::AgentProfile;

/// Volumes that must be on one agent.
#[derive(Default)]
pub(crate) struct VolumeSet {
    pub volumes: BTreeSet<VolumeKey>,
    /// The definition and the index of each instance that mounts some of the volumes.
    pub members: Vec<(Arc<App>, u32)>,
}

impl VolumeSet {
    /// Divides instances into sets, in which they keep their order. Omits those without mounts.
    pub fn all(members: impl IntoIterator<Item = (Arc<App>, u32)>) -> Vec<VolumeSet> {
        let members = Vec::from_iter(members);
        let mut unvisited: BTreeMap<VolumeKey, Vec<usize>> = BTreeMap::new();
        for (position, (app, index)) in members.iter().enumerate() {
            for key in app.volume_keys(*index) {
                unvisited.entry(key).or_default().push(position);
            }
        }

        let mut sets = Vec::new();
        while let Some((first, mut pending)) = unvisited.pop_first() {
            let mut volumes = BTreeSet::from([first]);
            let mut positions = BTreeSet::new();
            while let Some(position) = pending.pop() {
                if positions.insert(position) {
                    let (app, index) = &members[position];
                    for key in app.volume_keys(*index) {
                        pending.extend(unvisited.remove(&key).unwrap_or_default());
                        volumes.insert(key);
                    }
                }
            }

            let members = positions.into_iter().map(|position| members[position].clone()).collect();
            sets.push(VolumeSet { volumes, members });
        }
        sets
    }

    /// Returns the set's agent; `None` if the set has no volume yet.
    pub fn volume_agent<'a>(&self, volumes: &'a VolumeTable) -> Option<&'a AgentProfile> {
        self.existing(volumes).next().map(VolumeRecord::agent)
    }

    /// Returns a refusal if the existing volumes are on several agents.
    pub fn split(&self, volumes: &VolumeTable) -> Option<VolumeRefusal> {
        let mut existing = self.existing(volumes);
        let first = existing.next()?;
        let other = existing.find(|other| other.agent().id != first.agent().id)?;
        Some(VolumeRefusal::Split(first.key().clone(), other.key().clone()))
    }

    fn existing<'a>(&self, volumes: &'a VolumeTable) -> impl Iterator<Item = &'a VolumeRecord> {
        self.volumes.iter().filter_map(|key| volumes.current(key))
    }

    /// Returns the reason why the records cannot tell which volumes the set has.
    pub fn doubt(&self, volumes: &VolumeTable) -> Option<VolumeRefusal> {
        self.volumes.iter().find_map(|key| volumes.check_view(key).err())
    }

    /// Returns each instance once, with the first of its definitions.
    pub fn instances(&self) -> impl Iterator<Item = &(Arc<App>, u32)> {
        let mut seen = BTreeSet::new();
        self.members.iter().filter(move |(app, index)| seen.insert((app.id.clone(), *index)))
    }

    /// Returns each app once, with the first of its definitions.
    pub fn apps(&self) -> impl Iterator<Item = &Arc<App>> {
        let mut seen = BTreeSet::new();
        self.members.iter().map(|(app, _)| app).filter(move |app| seen.insert(app.id.clone()))
    }
}
