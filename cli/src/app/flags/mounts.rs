//! The flags for the volumes of a project.

use mezzo_apps_model::{Patch, ProjectMount};

use super::Draft;
use crate::arguments::values::positive_megabytes;
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
pub(super) struct MountFlags {
    /// Mount a volume of the project, such as data:/var/lib/data; may be repeated. The volume grows
    /// with its use, and outlives the apps and jobs that share it.
    ///
    /// OPTIONS are separated by commas: ro forbids writing; size=10G sets a limit; per-replica
    /// gives each instance its own volume; subpath=DIR mounts a part of the volume; nocopy leaves
    /// out the image's files; external requires an existing volume. An update keeps the earlier
    /// options, unless --mount-rm names the same PATH.
    #[arg(long, value_name = "NAME:PATH[:OPTIONS]", value_parser = parse_mount)]
    mount: Vec<ProjectMount>,

    /// Remove a mount that --mount added; may be repeated. The volume keeps its data.
    #[arg(long, value_name = "PATH")]
    mount_rm: Vec<String>,

    /// Give the image's VOLUME at this path no volume, so that its files end with each task; may be
    /// repeated. The image's other VOLUMEs get volumes.
    #[arg(long, value_name = "PATH")]
    temporary: Vec<String>,

    /// Give each VOLUME of the image a volume, which ties each instance to its agent [default:
    /// true; false for a job]
    #[arg(long, value_name = "BOOL", conflicts_with = "temporary")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_volumes: Option<bool>,
}

impl MountFlags {
    pub(super) fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        if self.keep_volumes == Some(false) {
            draft.changes.mezzo.image_volumes = Patch::Remove;
        } else if self.keep_volumes.is_some() || !self.temporary.is_empty() {
            draft.keep_image_volumes(&self.temporary);
        }
        if self.mount.is_empty() && self.mount_rm.is_empty() {
            return Ok(());
        }

        // The scheduler adds the mounts for the image's volumes again.
        let mut mounts = draft.mounts().to_vec();
        mounts.retain(|mount| !mount.from_image);

        for path in &self.mount_rm {
            let is_named = |mount: &ProjectMount| mount.path == path.trim_end_matches('/');
            let Some(position) = mounts.iter().position(is_named) else {
                let problem =
                    format!("invalid --mount-rm {path}: the definition has no such mount");
                return Err(Failure::new(problem)
                    .hint("`mezzo app show NAME --definition` lists the mounts in mezzo.volumes"));
            };
            mounts.remove(position);
        }

        for new in &self.mount {
            match mounts.iter_mut().find(|old| old.path == new.path) {
                // A forgotten `per-replica` or `subpath` would start the app on other data.
                Some(old) if old.name == new.name => {
                    old.read_only |= new.read_only;
                    old.per_replica |= new.per_replica;
                    old.no_copy |= new.no_copy;
                    old.external |= new.external;
                    old.size = new.size.or(old.size);
                    old.subpath = new.subpath.clone().or(old.subpath.take());
                }
                Some(old) => old.clone_from(new),
                None => mounts.push(new.clone()),
            }
        }

        draft.changes.mezzo.volumes = Some(mounts);
        Ok(())
    }
}

fn parse_mount(text: &str) -> Result<ProjectMount, String> {
    let (name, rest) = text.split_once(':').ok_or("use NAME:PATH, for example data:/data")?;
    let (path, options) = rest.split_once(':').unwrap_or((rest, ""));

    let mut mount = ProjectMount::new(name, path.trim_end_matches('/'));
    // Only Compose files create volumes that are named by paths. Such a name must not turn a
    // mistaken bind mount into an empty volume.
    mount.external = name.starts_with(['.', '/', '~']);

    for option in options.split_terminator(',') {
        match option.split_once('=') {
            None if option == "ro" => mount.read_only = true,
            None if option == "per-replica" => mount.per_replica = true,
            None if option == "nocopy" => mount.no_copy = true,
            None if option == "external" => mount.external = true,
            Some(("size", size)) => mount.size = Some(positive_megabytes(size)?.ceil() as u64),
            Some(("subpath", subpath)) => mount.subpath = Some(subpath.to_owned()),
            _ => {
                return Err(format!(
                    "unknown option '{option}'; use ro, size=SIZE, per-replica, subpath=DIR, \
                     nocopy or external"
                ));
            }
        }
    }
    Ok(mount)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::app::flags::fixture::define;

    #[test]
    fn update_keeps_the_earlier_temporary_paths() {
        let old = define(None, "--image a --role a --temporary /tmp/");
        let settings = define(old, "--temporary /cache").unwrap().mezzo.image_volumes.unwrap();

        assert_eq!(Vec::from_iter(settings.temporary), ["/cache", "/tmp"]);
    }

    #[test]
    fn update_adds_changes_and_removes_mounts() {
        let old = define(None, "--image a --role a --mount db:/db:per-replica --mount old:/old");
        let line = "--mount db:/db/:size=1G --mount-rm /old --mount ./up:/up:ro,subpath=a";

        assert_eq!(
            json!(define(old.clone(), line).unwrap().mounts()),
            json!([
                { "name": "db", "path": "/db", "perReplica": true, "size": 1024 },
                { "name": "./up", "path": "/up", "readOnly": true, "subpath": "a", "external": true },
            ])
        );
        assert!(!define(old.clone(), "--mount-rm /db --mount-rm /old").unwrap().has_mounts());
        assert_eq!(define(old, "--mount-rm /other"), None);
    }
}
