//! Chooses the images that fill a new volume before its first task starts, so that the order of
//! starts does not matter.
//!
//! An app that is added later, or whose image could not be pulled, adds its files at its first
//! start, and replaces none. The volume's directory goes to the first writer that is not root, or
//! whose image gives the directory to another user. In a volume with data from an import, a restore
//! or a move, only an empty `subpath` gets files.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_apps_model::App;
use mezzo_apps_volumes::{VolumeCreation, VolumeTable};
use mezzo_proto::v1::volume::source::view::Seed;
use mezzo_types::SEEDS_MAX;

use crate::{Catalog, VolumeRecord};

/// The apps whose images may fill the volumes of a launch.
#[derive(Clone, Default)]
pub(crate) struct Seeds {
    users: Vec<Arc<App>>,
}

impl Seeds {
    pub fn new(app: &App, catalog: &Catalog, volumes: &VolumeTable) -> Seeds {
        if !app.has_mounts() {
            return Seeds::default();
        }
        let project = app.volume_project();
        if !volumes.views_within(&project).any(is_unused) {
            return Seeds::default();
        }

        let is_user = |other: &&Arc<App>| other.has_mounts() && other.volume_project() == project;
        Seeds { users: catalog.apps(&project).filter(is_user).cloned().collect() }
    }

    /// Returns the seeds for the unused volumes of an instance, by the volume's name.
    pub fn of(&self, app: &App, index: u32, volumes: &VolumeTable) -> BTreeMap<String, Vec<Seed>> {
        let mut all = BTreeMap::new();
        let mut room = SEEDS_MAX;
        for volume in volumes.mounted(app, index).filter(|volume| is_unused(volume)) {
            let mut seeds = self.of_volume(&volume.key().name, app);
            seeds.truncate(room);
            if !all.contains_key(&volume.key().name) {
                room -= seeds.len();
                all.insert(volume.key().name.clone(), seeds);
            }
        }
        all
    }

    /// Of two files with one path, the first stays. So a writer comes before a reader, a dependency
    /// before its dependent, and the project's own image before a stock image.
    fn of_volume(&self, name: &str, app: &App) -> Vec<Seed> {
        let others = self.users.iter().map(Arc::as_ref).filter(|other| other.id != app.id);
        let mut users = Vec::from_iter(others.filter(|other| other.seeds(name).next().is_some()));
        if users.is_empty() {
            return Vec::new();
        }
        users.push(app);

        let mut ranked = Vec::new();
        for user in &users {
            let waits = users.iter().any(|other| user.dependencies.contains(&other.id));
            let is_stock = user.built_images().next().is_none();
            for (mount, seed) in user.seeds(name) {
                ranked.push(((mount.read_only, waits, is_stock, &user.id), seed));
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, seed)| seed).collect()
    }
}

fn is_unused(volume: &VolumeRecord) -> bool {
    volume.creation() == VolumeCreation::Created
}
