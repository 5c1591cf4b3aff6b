//! The volumes in the reservation of one instance.

use mezzo_apps_model::{App, InstanceId, VolumeKey};
use mezzo_toolkit::{AgentProfile, OwnedVolume};
use serde::{Deserialize, Serialize};

use crate::{Attachment, Selector, VolumeId, VolumeRecord};

/// The facts that an instance needs when it returns to its volumes. They refer to no definition, so
/// they outlast the history of the app.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FormerInstance {
    /// Among an app's volumes, a higher number returns earlier.
    pub precedence: u64,
    /// Number of the instance's last task; 0 if no record has known the instance.
    pub incarnation: u64,
}

/// The volumes that an instance has, or is about to get, as its scheduler knows them.
#[derive(Clone, Copy)]
pub struct InstanceDisks<'a> {
    pub instance: &'a InstanceId,
    pub index: u32,
    pub role: &'a str,
    pub agent: &'a AgentProfile,
    pub disks: &'a [OwnedVolume],
}

impl InstanceDisks<'_> {
    /// Describes the volumes as current volumes that may have data.
    pub(crate) fn records(self) -> impl Iterator<Item = VolumeRecord> {
        self.disks.iter().map(move |OwnedVolume { name, size_mb, root }| {
            let id = VolumeId::of_instance(self.instance, name);
            let project = self.instance.app.clone();
            let key = VolumeKey { project, name: name.clone(), index: Some(self.index) };

            let InstanceDisks { role, agent, .. } = self;
            let record =
                VolumeRecord::new(id, Attachment::Resource, key, role, agent, *size_mb as u64);
            VolumeRecord { root: root.clone(), ..record }
        })
    }
}

/// The records of one reservation. They agree on everything but their names, sizes and histories.
#[derive(Clone)]
pub struct InstanceVolumes<'a> {
    instance: InstanceId,
    first: &'a VolumeRecord,
    all: Vec<&'a VolumeRecord>,
}

impl<'a> InstanceVolumes<'a> {
    pub(crate) fn new(all: Vec<&'a VolumeRecord>) -> Option<InstanceVolumes<'a>> {
        let first = *all.first()?;
        Some(InstanceVolumes { instance: first.reservation()?, first, all })
    }

    pub fn instance(&self) -> &InstanceId {
        &self.instance
    }

    pub fn index(&self) -> u32 {
        self.first.key.index.unwrap_or(0)
    }

    pub fn first(&self) -> &'a VolumeRecord {
        self.first
    }

    pub fn records(&self) -> &[&'a VolumeRecord] {
        &self.all
    }

    pub fn ids(&self) -> Vec<VolumeId> {
        self.all.iter().map(|volume| volume.id.clone()).collect()
    }

    pub fn disks(&self) -> Vec<OwnedVolume> {
        self.all.iter().map(|volume| volume.disk()).collect()
    }

    /// Returns the default while the instance exists.
    pub fn former(&self) -> FormerInstance {
        self.first.former.unwrap_or_default()
    }

    /// Returns whether the master's list has shown the volumes, which a backup had lacked.
    pub fn was_found(&self) -> bool {
        self.first.former.is_some_and(|former| former.incarnation == 0)
    }

    /// Returns the names of the volumes.
    pub fn selector(&self) -> Selector {
        let keys = self.all.iter().map(|volume| volume.key.clone()).collect();
        Selector { attachment: Attachment::Resource, owner: self.instance.app.clone(), keys }
    }

    /// Returns whether an instance of `app` can use exactly these volumes.
    pub fn fits(&self, app: &App) -> bool {
        self.first.role == app.role
            && self.selector().keys == Selector::of_instance(app, self.index()).keys
    }
}
