//! Translates the mount of a path: into a volume, a path of the agent, or a read-only copy.

use std::path::Path;

use mezzo_apps_model::{ContainerVolume, ProjectMount};

use super::copies::{self, LocalCopy};
use super::{Service, volumes};
use crate::data_paths::Storage;
use crate::host_path;
use crate::mount::{Mount, MountSource};
use crate::path_name::PathName;

/// Adds a mount for each path with data that lies within a mounted path, and is stored elsewhere.
/// The service thus sees the same files as with Docker.
pub(super) fn add_nested(service: &Service<'_>, mounts: &mut Vec<Mount<'_>>) {
    let mut nested = Vec::new();
    for mount in &*mounts {
        let MountSource::Path(text) = &mount.source else { continue };
        for (path, rest) in service.data.below(&service.project.path_name(text)) {
            let target = format!("{}/{rest}", mount.target);
            if !is_covered(&target, mount, mounts) {
                let source = MountSource::Path(path.to_string());
                nested.push(Mount { source, target, ..mount.clone() });
            }
        }
    }
    mounts.extend(nested);
}

pub(super) fn write(service: &mut Service<'_>, mount: &Mount<'_>, text: &str, all: &[Mount<'_>]) {
    let project = service.project;
    let path = project.path_name(text);

    match service.data.containing(&path) {
        Some((top, Storage::Volume(volume))) => {
            let rest = path.below(top).filter(|rest| !rest.is_empty()).unwrap_or(volume.entry);
            let mut earlier = service.definition.mezzo.volumes.iter().flatten();
            let is_first = earlier.all(|other| other.name != top.as_str());
            let entry = ProjectMount {
                subpath: (!rest.is_empty()).then(|| rest.to_owned()),
                no_copy: true,
                delivery: is_first.then(|| volume.delivery.clone()),
                ..mount.of_volume(top.as_str())
            };
            volumes::add_mount(service, mount, entry);
        }
        Some((_, Storage::Directory)) => on_agent(service, mount, &project.absolute_path(&path)),
        None if path.is_absolute() => {
            service.output.has_host_paths = true;
            host_path::check(project, &path, mount);
            on_agent(service, mount, &path);
        }
        None => copy(service, mount, &path, all),
    }
}

fn on_agent(service: &mut Service<'_>, mount: &Mount<'_>, path: &PathName) {
    service.is_exclusive |= !mount.is_read_only;
    service.add_volume(ContainerVolume::host(&mount.target, path.as_str(), mount.mode()));
}

fn copy(service: &mut Service<'_>, mount: &Mount<'_>, path: &PathName, all: &[Mount<'_>]) {
    let project = service.project;
    let origin = &mount.origin;
    project.refuse_missing_file(path, origin);

    let copy = LocalCopy {
        source: project.local_path(path.as_str()),
        target: mount.target.clone(),
        covered: inner_targets(mount, all).map(str::to_owned).collect(),
        mode: None,
        origin: origin.path.clone(),
    };

    // Most files omit `:ro` for their configuration, but a large or binary file may be a database.
    let remedy =
        format!("add :ro, or if the service writes to the file, pass `--send {path}` once");
    match copy.read() {
        Ok(tree) => {
            if !mount.is_read_only && tree.files.iter().any(|(_, file)| file.base64) {
                origin.warn(format!("{path} becomes a read-only copy; {remedy}"));
            }
            project.record_uploads(&tree, origin, service.output);
            copy.embed(service, tree);
        }
        Err(error) if !error.is_about_size() => copies::report(origin, &error),
        Err(_) if mount.is_read_only => copy.mount_as_image(service),
        Err(error) => origin.error(format!("{error}; {remedy}")),
    }
}

/// Returns whether another mount hides `target`, which is a path within `mount`.
fn is_covered(target: &str, mount: &Mount<'_>, all: &[Mount<'_>]) -> bool {
    inner_targets(mount, all).any(|inner| Path::new(target).starts_with(inner))
}

/// Returns the targets of the mounts that lie within `mount`.
fn inner_targets<'a>(mount: &'a Mount<'_>, all: &'a [Mount<'_>]) -> impl Iterator<Item = &'a str> {
    let others =
        all.iter().map(|other| other.target.as_str()).filter(|other| *other != mount.target);
    others.filter(|other| Path::new(other).starts_with(&mount.target))
}
