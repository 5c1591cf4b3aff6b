//! The settings that an image declares, and the volumes for the paths of its `VOLUME`s.
//!
//! A new image is refused while no agent can read its `VOLUME`s. A change that unmounts such a
//! volume needs `--delete-data`, unless the path becomes temporary. If nothing keeps a `VOLUME`,
//! each update, restart, kill, drain and move of the app needs that flag. A kill goes on if the
//! image cannot be inspected.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use mezzo_proto::v1::master::ImageDetails;
use mezzo_types::VolumeSource;
use serde::{Deserialize, Serialize};

use crate::{App, COMPOSE_SERVICE_LABEL, DockerCheck, PathId, ProjectMount};

/// The directories that never get a volume. Images with systemd declare `/sys/fs/cgroup`.
const KERNEL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The key `mezzo.imageVolumes`, which asks for a volume at each `VOLUME` of the image.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields)]
pub struct ImageVolumes {
    /// The paths that get no volume.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub temporary: BTreeSet<String>,
    /// The last answer about the image. Only the scheduler sets this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared: Option<DeclaredImage>,
}

/// The `VOLUME`, `EXPOSE` and `HEALTHCHECK` of one image.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct DeclaredImage {
    /// The name of the image, with its digest if it is pinned.
    pub image: String,
    pub paths: BTreeSet<String>,
    /// The exposed TCP ports, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub ports: Vec<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub healthcheck: Option<DockerCheck>,
}

impl DeclaredImage {
    /// Makes the paths absolute, because an image may have `data`, `/data/` or `./data`.
    pub fn new(image: String, details: &ImageDetails) -> DeclaredImage {
        let paths = details.volumes.iter().map(|path| absolute(path)).filter(|path| {
            path != "/"
                && !KERNEL_DIRECTORIES.iter().any(|kernel| Path::new(path).starts_with(kernel))
        });
        DeclaredImage {
            image,
            paths: paths.collect(),
            ports: details.tcp_ports.iter().filter_map(|port| u16::try_from(*port).ok()).collect(),
            healthcheck: details.health_check.as_ref().map(DockerCheck::of_image),
        }
    }
}

fn absolute(path: &str) -> String {
    let mut names = Vec::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => names.extend(name.to_str()),
            Component::ParentDir => _ = names.pop(),
            _ => {}
        }
    }
    format!("/{}", names.join("/"))
}

/// The apps whose images have `VOLUME`s that nothing keeps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeAudit {
    pub unkept: Vec<UnkeptVolumes>,
    /// The apps whose images no agent could inspect.
    pub unknown: Vec<PathId>,
}

/// The paths at which each task of an app loses its files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnkeptVolumes {
    pub app: PathId,
    pub paths: Vec<String>,
    /// False if the scheduler cannot add the volumes, for example because the app is autoscaled.
    pub can_keep: bool,
    pub is_compose_service: bool,
}

impl UnkeptVolumes {
    /// Returns `None` if each `VOLUME` is temporary, or lies in a mount of the app.
    pub fn of(app: &App, image: &DeclaredImage) -> Option<UnkeptVolumes> {
        let mut repaired = app.clone();
        repaired.mezzo.image_volumes.get_or_insert_default().declared = Some(image.clone());
        let paths = repaired.unkept_paths();
        if paths.is_empty() {
            return None;
        }

        let is_compose_service = app.labels.contains_key(COMPOSE_SERVICE_LABEL);
        repaired.mount_image_volumes(Some(app));
        let can_keep = repaired.unkept_paths().is_empty() && repaired.validate().is_ok();
        Some(UnkeptVolumes { app: app.id.clone(), paths, can_keep, is_compose_service })
    }
}

impl App {
    /// Returns the last answer about the app's image.
    pub fn declared_image(&self) -> Option<&DeclaredImage> {
        self.mezzo.image_volumes.as_ref()?.declared.as_ref()
    }

    /// Returns the declared paths that are neither temporary nor a configuration file.
    fn lasting_image_volumes(&self) -> Vec<String> {
        let Some(ImageVolumes { temporary, declared: Some(declared) }) = &self.mezzo.image_volumes
        else {
            return Vec::new();
        };

        let files = self.mezzo.files.iter().map(|file| &file.path);
        let exempt = BTreeSet::from_iter(files.chain(temporary).map(Path::new));
        declared.paths.iter().filter(|path| !exempt.contains(Path::new(path))).cloned().collect()
    }

    /// Returns those of these paths at which the app mounts nothing.
    fn unmounted_image_volumes(&self) -> Vec<String> {
        // Validation reports the error.
        let Ok(request) = self.container_request() else { return Vec::new() };

        let taken = BTreeSet::from_iter(request.volumes.iter().map(|own| Path::new(&own.target)));
        let mut paths = self.lasting_image_volumes();
        paths.retain(|path| !taken.contains(Path::new(path)));
        paths
    }

    /// Returns whether the user has chosen a place for the files at `path`: a mount at that path,
    /// or a writable mount above it. A directory that ends with the task does not count.
    fn keeps(&self, path: &str) -> bool {
        let volumes = self.container_request().map(|request| request.volumes).unwrap_or_default();
        let covering = volumes.iter().filter(|volume| Path::new(path).starts_with(&volume.target));
        let Some(innermost) = covering.max_by_key(|volume| volume.target.len()) else {
            return false;
        };
        if innermost.read_only {
            return Path::new(path) == Path::new(&innermost.target);
        }

        match &innermost.source {
            VolumeSource::Anonymous => false,
            // Such a path lasts only within another volume, whose own path is then relative too.
            VolumeSource::SandboxPath(source) => {
                let own = self.volumes().iter().map(|volume| &volume.container_path);
                let mut targets = own.chain(volumes.iter().map(|volume| &volume.target));
                targets.any(|target| Path::new(source).starts_with(target))
            }
            _ => true,
        }
    }

    /// Replaces the mounts for the image's `VOLUME`s. An app with an instance on every agent cannot
    /// have such mounts.
    ///
    /// A new volume within the user's own mount would hide the data there. Only a Compose service
    /// gets such a volume, as in Docker, and an app that has it already.
    pub fn mount_image_volumes(&mut self, old: Option<&App>) {
        let mut earlier = Vec::from_iter(self.mezzo.volumes.extract_if(.., |own| own.from_image));
        earlier.extend(old.into_iter().flat_map(App::mounts).filter(|own| own.from_image).cloned());
        if self.mezzo.instances.is_some() {
            return;
        }

        let mut paths = self.unmounted_image_volumes();
        if !self.labels.contains_key(COMPOSE_SERVICE_LABEL) {
            paths.retain(|path| {
                earlier.iter().any(|mount| mount.path == *path) || !self.keeps(path)
            });
        }
        for path in paths {
            let mount = ProjectMount::anonymous(&self.id, &path);
            self.mezzo.volumes.push(ProjectMount { from_image: true, ..mount });
        }
    }

    /// Returns the `VOLUME`s of the [declared image](Self::declared_image) that nothing keeps.
    pub fn unkept_paths(&self) -> Vec<String> {
        let mut paths = self.lasting_image_volumes();
        paths.retain(|path| !self.keeps(path));
        paths
    }
}
