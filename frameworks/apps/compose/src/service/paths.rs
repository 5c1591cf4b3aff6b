//! Translates the mount of a path: into a volume, a path of the agent, or a read-only copy.

use std::path::Path;

use mezzo_apps_model::{ProjectMount, Volume};

use super::{Service, volumes};
use crate::data_paths::Storage;
use crate::host_path;
use crate::local::{LocalError, Tree};
use crate::mount::{Mount, Source};
use crate::path_name::PathName;

/// Adds a mount for each path with data that lies within a mounted path, and is stored elsewhere.
/// The service thus sees the same files as with Docker.
pub(super) fn add_nested(service: &Service<'_>, mounts: &mut Vec<Mount<'_>>) {
    let mut nested = Vec::new();
    for mount in &*mounts {
        let Source::Path(text) = &mount.source else { continue };
        for (path, rest) in service.data.below(&service.project.path_name(text)) {
            let target = format!("{}/{rest}", mount.target);
            if !is_covered(&target, mount, mounts) {
                let source = Source::Path(path.to_string());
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
    service.add_volume(Volume::host(&mount.target, path.as_str(), mount.mode()));
}

fn copy(service: &mut Service<'_>, mount: &Mount<'_>, path: &PathName, all: &[Mount<'_>]) {
    let project = service.project;
    let origin = &mount.origin;
    project.refuse_missing_file(path, origin);

    let source = project.local_path(path.as_str());
    let as_data = format!("if the service writes to the file, pass `--send {path}` once");
    let tree = match Tree::read(&source, &mount.target, |target| is_covered(target, mount, all)) {
        Ok(tree) => tree,
        Err(error @ (LocalError::TooLarge { .. } | LocalError::TooManyEntries(_))) => {
            let other = if mount.is_read_only { "import it into a named volume" } else { &as_data };
            return origin.error(format!("{error}; put it into the image, or {other}"));
        }
        Err(error @ LocalError::ForeignLink(_)) => {
            return origin.error(format!("{error}; mount its target separately"));
        }
        Err(error) => return origin.error(error),
    };

    // Most files omit `:ro` for their configuration, but a binary file may be a database.
    if !mount.is_read_only && tree.files.iter().any(|(_, file)| file.base64) {
        origin.warn(format!("{path} becomes a read-only copy; add :ro, or {as_data}"));
    }
    project.record_uploads(&tree, origin, service.output);

    // Like a bind mount, a directory hides the image's files.
    for directory in tree.directories {
        service.parameter("tmpfs", format!("{directory}:ro,mode=755"), origin);
    }
    for (_, file) in tree.files {
        service.add_file(file);
    }
}

/// Returns whether another mount hides `target`, which is a path within `mount`.
fn is_covered(target: &str, mount: &Mount<'_>, all: &[Mount<'_>]) -> bool {
    all.iter().any(|other| {
        other.target.len() > mount.target.len() && Path::new(target).starts_with(&other.target)
    })
}
