//! The names of the volumes that are copied and replaced together.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId, VolumeKey};
use serde::{Deserialize, Serialize};

use crate::Attachment;

/// A set of names. A move or a restore gives these names to other volumes.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Selector {
    pub attachment: Attachment,
    /// The project of views, or the app of resources. Its repository holds the snapshots.
    pub owner: PathId,
    pub keys: BTreeSet<VolumeKey>,
}

impl Selector {
    pub fn of_project(project: &PathId, keys: BTreeSet<VolumeKey>) -> Selector {
        Selector { attachment: Attachment::View, owner: project.clone(), keys }
    }

    /// Selects the persistent volumes that `app` defines for an index.
    pub fn of_instance(app: &App, index: u32) -> Selector {
        let keys = app.persistent_volumes().map(|(name, _)| VolumeKey {
            project: app.id.clone(),
            name: name.clone(),
            index: Some(index),
        });
        Selector { attachment: Attachment::Resource, owner: app.id.clone(), keys: keys.collect() }
    }

    /// Returns the [owner](Self::owner) of the volumes that `app` uses.
    pub fn owner_of(app: &App) -> PathId {
        if app.is_resident() { app.id.clone() } else { app.volume_project() }
    }

    pub fn has_views(&self) -> bool {
        self.attachment == Attachment::View
    }

    /// Returns the lowest index of a replica that has a selected volume for itself.
    pub fn index(&self) -> Option<u32> {
        self.keys.iter().filter_map(|key| key.index).min()
    }

    /// Returns whether both selectors name a common volume.
    pub fn overlaps(&self, other: &Selector) -> bool {
        self.attachment == other.attachment && !self.keys.is_disjoint(&other.keys)
    }
}
