//! The apps and volumes that a project has before the file is applied.

use std::collections::BTreeSet;

use mezzo_apps_model::api::{Volume, VolumeState};
use mezzo_apps_model::{App, ConfigFile, Delivery, PathId, ProjectMount};

use crate::Options;
use crate::path_name::PathName;

/// Includes the services of inactive profiles, and the volumes that no service mounts any more.
pub(crate) struct Deployed<'a> {
    /// Ordered by the time of their releases.
    apps: Vec<&'a App>,
    volumes: Vec<&'a Volume>,
}

impl<'a> Deployed<'a> {
    pub fn of(group: &PathId, options: &'a Options) -> Deployed<'a> {
        let is_member = |app: &&App| app.volume_project() == *group && app.one_off().is_none();
        let mut apps = Vec::from_iter(options.apps.iter().filter(is_member));
        apps.sort_by_key(|app| app.config_version());

        let volumes = options.volumes.iter().filter(|volume| {
            // Until its carry-over, a volume belongs to its service.
            let project =
                if volume.of_project { Some(volume.app.clone()) } else { volume.app.parent() };
            project.as_ref() == Some(group) && volume.state != VolumeState::Incoming
        });
        Deployed { apps, volumes: volumes.collect() }
    }

    pub fn app(&self, id: &PathId) -> Option<&'a App> {
        self.apps.iter().copied().find(|app| app.id == *id)
    }

    /// Returns whether a service has this port of its agent.
    pub fn has_host_port(&self, port: u16) -> bool {
        self.apps.iter().flat_map(|app| app.ports()).any(|own| own.host_port == Some(port))
    }

    /// Returns false for a volume that is only defined, because its services have never started.
    pub fn has_volume(&self, name: &str) -> bool {
        self.volumes.iter().any(|volume| volume.name == name)
    }

    /// Returns whether a task has changed a file that a release delivered to the volume.
    pub fn has_changed_files(&self, name: &str) -> bool {
        let mut current = self.volumes.iter().filter(|volume| volume.state.is_current());
        current.any(|volume| volume.name == name && volume.delivered_files_changed)
    }

    /// Returns whether releases send local files to the volume. Its record decides if its services
    /// have been removed.
    pub fn receives_files(&self, name: &str) -> bool {
        if let Some(delivery) = self.delivery(name) {
            return delivery.has_content();
        }
        let mut current = self.volumes.iter().filter(|volume| volume.state.is_current());
        current.any(|volume| volume.name == name && volume.receives_files)
    }

    /// Returns the paths whose volumes exist or are defined.
    pub fn volume_paths(&self) -> BTreeSet<PathName> {
        let defined = self.apps.iter().flat_map(|app| app.mounts()).map(|mount| &mount.name);
        let names = self.volumes.iter().map(|volume| &volume.name).chain(defined);
        names.filter_map(|name| PathName::of_volume(name)).collect()
    }

    /// Returns the paths of the agents that the services mount.
    pub fn host_paths(&self) -> impl Iterator<Item = PathName> {
        let volumes = self.apps.iter().flat_map(|app| app.volumes());
        let paths = volumes.filter_map(|volume| volume.host_path.as_deref());
        paths.map(PathName::new).filter(PathName::is_absolute)
    }

    /// Returns the mounts of a volume, beginning with those of the latest release.
    pub fn mounts(&self, name: &str) -> impl Iterator<Item = &ProjectMount> {
        let mounts = self.apps.iter().rev().flat_map(|app| app.mounts());
        mounts.filter(move |mount| mount.name == name)
    }

    /// Returns the apps that write other files than `files` into a volume when they start.
    pub fn other_senders(&self, name: &str, files: &[ConfigFile]) -> Vec<&PathId> {
        let differs = |mount: &ProjectMount| {
            mount.name == name && !mount.files().is_empty() && mount.files() != files
        };
        self.apps.iter().filter(|app| app.mounts().iter().any(differs)).map(|app| &app.id).collect()
    }

    pub fn delivery(&self, name: &str) -> Option<Delivery> {
        self.mounts(name).find_map(|mount| mount.delivery.clone())
    }
}
