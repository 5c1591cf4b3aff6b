//! Finds the mounted paths that hold data. All other paths are configuration or host paths.

use std::collections::{BTreeMap, BTreeSet};

use crate::mount::{Mount, MountSource};
use crate::node::YamlNode;
use crate::path_name::PathName;
use crate::path_volume::{LocalSource, PathVolume};
use crate::project::ComposeProject;
use crate::{Translation, host_path};

/// The place of the data at and below a path.
pub(crate) enum Storage {
    Volume(PathVolume),
    /// The local directory itself, on `mezzo dev`.
    Directory,
}

/// The top paths of a project's data. A path lies within another top path only if it had its volume
/// first.
pub(crate) struct DataPaths(BTreeMap<PathName, Storage>);

impl DataPaths {
    /// Adds the files that leave the user's machine to `output`.
    pub fn find(
        project: &ComposeProject<'_>,
        services: &YamlNode<'_>,
        output: &mut Translation,
    ) -> DataPaths {
        let mounts = path_mounts(project);
        let mounted = Vec::from_iter(mounts.iter().map(|(path, _)| path));

        let with_volumes = project.deployed.volume_paths();
        let mut tops = with_volumes.clone();
        for (path, mount) in &mounts {
            if !tops.iter().any(|top| top.contains(path)) && holds_data(project, path, mount) {
                tops.insert(path.clone());
            }
        }

        let mut paths = BTreeMap::new();
        for top in &tops {
            let first = mounts.iter().find(|(path, _)| top.contains(path) || path.contains(top));
            let Some((_, Mount { origin, .. })) = first else { continue };

            let source = LocalSource { project, path: top, origin, mounted: &mounted, tops: &tops };
            let storage = if !with_volumes.contains(top) && is_dev_directory(project, top) {
                source.refuse_missing_files();
                Storage::Directory
            } else {
                Storage::Volume(source.volume(output))
            };
            paths.insert(top.clone(), storage);
        }

        for (path, mount) in &mounts {
            if let Some(volume) = former_volume(project, path, &mounted)
                && !project.is_emptied(path)
            {
                mount.origin.error(format!(
                    "{path} would start empty, although the project has the volume {volume}; \
                     write {volume} in the file, or confirm with `--empty {path}`"
                ));
            }
        }

        let paths = DataPaths(paths);
        paths.check_flags(project, services, &mounted);
        paths
    }

    /// Returns the closest top path that contains `path`.
    pub fn containing(&self, path: &PathName) -> Option<(&PathName, &Storage)> {
        self.0.iter().rfind(|(top, _)| top.contains(path))
    }

    /// Returns the top paths below `path`, each also relative to `path`.
    pub fn below(&self, path: &PathName) -> Vec<(&PathName, &str)> {
        let others = self.0.keys().filter(|top| *top != path);
        others.filter_map(|top| Some((top, top.below(path)?))).collect()
    }

    fn check_flags(
        &self,
        project: &ComposeProject<'_>,
        services: &YamlNode<'_>,
        mounted: &[&PathName],
    ) {
        let options = project.options;
        let mut seen = BTreeSet::new();
        for (flag, texts) in [("--send", &options.send), ("--empty", &options.empty)] {
            for text in texts {
                let path = project.path_name(text);
                let problem = match self.containing(&path) {
                    None if former_volume(project, &path, mounted).is_some() => continue,
                    None => "is not a volume; name a writable path as the file does".to_owned(),
                    Some((_, Storage::Directory)) => {
                        "is not a volume, because `mezzo dev` mounts the directory itself"
                            .to_owned()
                    }
                    Some((top, _)) if *top != path => {
                        format!("is a part of the volume {top}; name that path")
                    }
                    Some(_) if seen.insert(path) => continue,
                    Some(_) => "is named twice; pass either --send or --empty".to_owned(),
                };
                services.report.error(flag, format!("{text} {problem}"));
            }
        }
    }
}

/// Returns the active services' mounts of paths, parents first. An inactive service counts only
/// through the volumes that it has, so a debugging tool that mounts `.` changes no other service.
fn path_mounts<'a>(project: &ComposeProject<'a>) -> Vec<(PathName, Mount<'a>)> {
    let mut mounts = Vec::new();
    for mount in project.services.values().flat_map(Mount::all) {
        if let MountSource::Path(text) = &mount.source {
            mounts.push((project.path_name(text), mount));
        }
    }
    mounts.sort_by(|left, right| left.0.cmp(&right.0));
    mounts
}

/// Returns the volume that a new absolute path may have had, and that the file no longer mounts. A
/// path within the project's directory is named relative to that directory, which may have changed.
fn former_volume(
    project: &ComposeProject<'_>,
    path: &PathName,
    mounted: &[&PathName],
) -> Option<PathName> {
    let volumes = project.deployed.volume_paths();
    let is_known = volumes.iter().any(|volume| volume.contains(path))
        || project.deployed.host_paths().any(|used| used == *path);
    if is_known {
        return None;
    }

    let is_mounted = |volume: &PathName| {
        mounted.iter().any(|other| volume.contains(other) || other.contains(volume))
    };
    volumes.into_iter().find(|volume| path.may_be(volume) && !is_mounted(volume))
}

/// Judges a mount of a path that has no volume yet.
fn holds_data(project: &ComposeProject<'_>, path: &PathName, mount: &Mount<'_>) -> bool {
    if path.is_absolute() {
        return !mount.is_read_only && host_path::needs_volume(project, path);
    }
    if mount.is_read_only {
        let absolute = project.absolute_path(path);
        return is_dev_directory(project, path)
            && project.deployed.host_paths().any(|used| used.contains(&absolute));
    }

    let metadata = project.local_path(path.as_str()).metadata();
    let is_filled_file = metadata.is_ok_and(|file| !file.is_dir() && file.len() > 0);
    !is_filled_file || project.is_sent(path) || project.is_emptied(path)
}

fn is_dev_directory(project: &ComposeProject<'_>, path: &PathName) -> bool {
    project.options.is_dev
        && !path.is_absolute()
        && project.absolute_path(path).is_absolute()
        && !project.local_path(path.as_str()).is_file()
}
