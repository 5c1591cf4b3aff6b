//! Translates the mounts of a service.

use std::path::Path;

use mezzo_apps_model::{ExternalVolume, UnreachableStrategy, Volume};
use serde_json::Value;

use super::Service;
use super::mount::{Mount, Source};
use crate::local::Tree;
use crate::node::Node;
use crate::report::Report;
use crate::volume::NamedVolume;

pub(super) fn write(service: &mut Service<'_>) {
    let mounts = Mount::all(service.node);
    for (index, mount) in mounts.iter().enumerate() {
        let Mount { origin, target, .. } = mount;
        if mounts[..index].iter().any(|earlier| earlier.target == *target) {
            origin.error(format!("the target {target} is used twice"));
            continue;
        }

        match &mount.source {
            Source::Anonymous => anonymous_volume(service, mount),
            Source::Named(key) => named_volume(service, mount, key),
            Source::Tmpfs(options) => {
                let mode = if mount.is_read_only { "ro" } else { "rw" };
                service.parameter("tmpfs", format!("{target}:{mode}{options}"), origin);
            }
            Source::Path(path) if path.ends_with("docker.sock") => origin.error(
                "agents have no Docker daemon; remove the mount, and use x-mezzo.routes instead \
                 of a proxy that watches Docker",
            ),
            Source::Path(path) if is_on_agent(path, &service.project.options.directory) => {
                host_path(service, mount, path);
            }
            Source::Path(path) => local_copy(service, mount, path, &mounts),
        }
    }
}

fn anonymous_volume(service: &mut Service<'_>, mount: &Mount<'_>) {
    let Mount { origin, target, is_read_only, .. } = mount;
    origin.warn("an anonymous volume ends with its instance; name the volume to keep its data");
    service.parameter("mount", format!("target={target},readonly={is_read_only}"), origin);
}

/// An absolute path in the project is local, because `docker compose config` and `$PWD` produce
/// such paths.
fn is_on_agent(path: &str, project: &Path) -> bool {
    path.starts_with('/') && !(Path::new(path).starts_with(project) && project.parent().is_some())
}

fn host_path(service: &mut Service<'_>, mount: &Mount<'_>, path: &str) {
    if matches!(path, "/etc/localtime" | "/etc/timezone") {
        mount.origin.warn("is skipped, because agents may differ; set the variable TZ");
        return;
    }
    mount.origin.warn(format!(
        "{path} is a path on whichever agent runs the instance, and must be in that agent's \
         --allowed-host-paths"
    ));
    service.is_exclusive |= !mount.is_read_only;
    service.add_volume(Volume::host(&mount.target, path, mount.mode()));
}

fn local_copy(service: &mut Service<'_>, mount: &Mount<'_>, path: &str, all: &[Mount<'_>]) {
    let project = service.project;
    let origin = &mount.origin;
    let is_covered = |target: &str| {
        all.iter().any(|other| {
            other.target.len() > mount.target.len() && Path::new(target).starts_with(&other.target)
        })
    };
    let tree = match Tree::read(&project.local_path(path), &mount.target, is_covered) {
        Ok(tree) => tree,
        Err(error) => {
            origin.error(error);
            return;
        }
    };

    origin.note(format!("{path} becomes a read-only copy"));
    // Like a bind mount, a directory hides the image's files.
    for directory in tree.directories {
        service.parameter("tmpfs", format!("{directory}:ro,mode=755"), origin);
    }

    for (source, file) in tree.files {
        let mut secrets = project.secrets.values().filter_map(|secret| secret.file.as_ref());
        if file.content.contains("PRIVATE KEY-----")
            || source.ends_with(".env")
            || secrets.any(|secret| project.local_path(secret) == source)
        {
            origin.warn(format!("{} looks confidential; pass it in `secrets`", source.display()));
        }

        service.output.uploads.insert(source);
        service.add_file(file);
    }
}

fn named_volume(service: &mut Service<'_>, mount: &Mount<'_>, key: &str) {
    let project = service.project;
    let Some(volume) = project.volumes.get(key) else {
        mount.origin.error(format!(
            "the top-level key `volumes` has no entry '{key}'; a local path begins with ./"
        ));
        return;
    };
    match volume.of_plugin(key, &project.name) {
        Some(external) => plugin_volume(service, mount, key, external),
        None => persistent_volume(service, mount, key, volume),
    }
}

fn persistent_volume(
    service: &mut Service<'_>,
    mount: &Mount<'_>,
    key: &str,
    volume: &NamedVolume<'_>,
) {
    let services = service.project.services.iter();
    let users = services.filter(|(_, node)| Mount::all(node).iter().any(|mount| mount.is_of(key)));
    let users = Vec::from_iter(users.map(|(name, _)| name.as_str()));
    if users.len() > 1 {
        volume.node.error(format!(
            "is shared by {}, which may run on different machines; give it the driver of a volume \
             plugin, or give each service its own volume",
            users.join(" and ")
        ));
        return;
    }

    if service.is_job() || service.is_global() {
        mount.origin.error(
            "a one-off or global service cannot have a persistent volume; give the volume a \
             driver, or mount an absolute path of the agents",
        );
        return;
    }
    if service.replicas() > 1 {
        mount.origin.warn("each replica gets a separate volume");
    }

    service.is_exclusive = true;
    service.add_volume(Volume::persistent(key, volume.size_mb()));
    // Only one user may enter the volume itself. A subdirectory gets the permissions that the image
    // expects.
    service.add_volume(Volume::host(&mount.target, &format!("{key}/_data"), mount.mode()));
}

fn plugin_volume(
    service: &mut Service<'_>,
    mount: &Mount<'_>,
    key: &str,
    mut volume: ExternalVolume,
) {
    let is_replicated = service.replicas() > 1 || service.is_global();
    volume.shared = is_replicated || writers(service.project.all_services, key) > 1;

    let writes = !mount.is_read_only;
    if writes && volume.shared {
        mount.origin.warn(format!(
            "several instances can write to '{key}' at once, which its driver must support"
        ));
    }

    // A database must not run twice, even if its backup shares the volume.
    if writes && !is_replicated {
        service.is_exclusive = true;
        if volume.shared {
            service.definition.unreachable_strategy = Some(UnreachableStrategy::Disabled);
        }
    }

    service.add_volume(Volume::external(&mount.target, volume, mount.mode()));
}

/// Counts the services that write to a volume. All profiles count, so that `--profile` restarts no
/// other service.
fn writers(services: &Value, key: &str) -> usize {
    // The errors of inactive services do not matter.
    let report = &Report::default();
    let services = Node { value: services, path: String::new(), report }.entries();
    let writes = |mount: &Mount<'_>| mount.is_of(key) && !mount.is_read_only;
    services.iter().filter(|(_, node)| Mount::all(node).iter().any(writes)).count()
}
