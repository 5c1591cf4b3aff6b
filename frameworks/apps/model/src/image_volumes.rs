//! The settings that an image declares, and the volumes for the paths of its `VOLUME`s.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use mezzo_proto::v1::master::ImageDetails;
use serde::{Deserialize, Serialize};

use crate::{App, DockerCheck, ProjectMount};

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

impl App {
    /// Returns the declared paths that are not temporary, and at which the app mounts nothing.
    pub fn unmounted_image_volumes(&self) -> Vec<String> {
        let Some(ImageVolumes { temporary, declared: Some(declared) }) = &self.mezzo.image_volumes
        else {
            return Vec::new();
        };
        // Validation reports the error.
        let Ok(request) = self.container_request() else { return Vec::new() };

        let mounted = request.volumes.iter().map(|volume| &volume.target);
        let files = self.mezzo.files.iter().map(|file| &file.path);
        let taken = BTreeSet::from_iter(mounted.chain(files).chain(temporary).map(Path::new));
        declared.paths.iter().filter(|path| !taken.contains(Path::new(path))).cloned().collect()
    }

    /// Replaces the mounts for the image's `VOLUME`s. An app with an instance on every agent cannot
    /// have such mounts.
    pub fn mount_image_volumes(&mut self) {
        self.mezzo.volumes.retain(|mount| !mount.from_image);
        if self.mezzo.instances.is_some() {
            return;
        }

        for path in self.unmounted_image_volumes() {
            let mount = ProjectMount::anonymous(&self.id, &path);
            self.mezzo.volumes.push(ProjectMount { from_image: true, ..mount });
        }
    }
}
