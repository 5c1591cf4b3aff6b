//! Translates the mounts of a service.

use std::collections::BTreeSet;

use mezzo_apps_model::{
    ContainerVolume, ExternalVolume, ImageVolumes, Patch, PathId, ProjectMount,
    UnreachableStrategy, VolumeMode,
};
use serde_json::Value;

use super::{Service, paths, ports, volumes_from};
use crate::mount::{Mount, MountSource};
use crate::node::YamlNode;
use crate::report::{EXTENSION, Report};

/// The key of `x-mezzo` with the paths whose files end with their instance.
pub(super) const TEMPORARY: &str = "temporary";

pub(super) fn write(service: &mut Service<'_>) {
    let mut mounts = Mount::all(service.node);
    volumes_from::add(service, &mut mounts);
    paths::add_nested(service, &mut mounts);
    let temporary = temporary_paths(service.node, &mounts);

    for (index, mount) in mounts.iter().enumerate() {
        let Mount { origin, target, is_read_only, .. } = mount;
        // As in Docker, the last mount at a target wins.
        if mounts[index + 1..].iter().any(|later| later.target == *target) {
            continue;
        }

        match &mount.source {
            MountSource::Anonymous if temporary.contains(target) => {
                let options = format!("target={target},readonly={is_read_only}");
                service.parameter("mount", options, origin);
            }
            MountSource::Anonymous => {
                anonymous_volume(service, mount, &service.definition.id.clone())
            }
            MountSource::AnonymousOf(owner) if can_share(service, mount, owner) => {
                anonymous_volume(service, mount, owner);
            }
            MountSource::AnonymousOf(_) => origin.error(format!(
                "an anonymous volume cannot be shared with replicas, or if it is temporary; give \
                 the volume at {target} a name"
            )),
            MountSource::Named(key) => named_volume(service, mount, key),
            MountSource::Path(text) => paths::write(service, mount, text, &mounts),
            MountSource::Tmpfs(options) => {
                let mode = if *is_read_only { "ro" } else { "rw" };
                service.parameter("tmpfs", format!("{target}:{mode}{options}"), origin);
            }
            MountSource::DockerSocket => docker_socket(service, origin),
            MountSource::TimeZone(path) => time_zone(service, mount, path),
            MountSource::Device(path) => {
                service.parameter("device", format!("{path}:{target}"), origin)
            }
        }
    }

    service.definition.mezzo.image_volumes =
        Patch::Set(ImageVolumes { temporary, ..ImageVolumes::default() });
}

/// Most services use the socket only for optional features. A proxy finds its routes through it.
fn docker_socket(service: &Service<'_>, origin: &YamlNode<'_>) {
    if ports::publishes(service.node, 80) || ports::publishes(service.node, 443) {
        origin.error(
            "agents have no Docker daemon, so this proxy would route nothing; remove the service, \
             and pass --route SERVICE=URL for each of its sites",
        );
    } else {
        origin.warn(
            "is not mounted, because agents have no Docker daemon; turn off the features that \
             need it, and remove the mount",
        );
    }
}

/// The mount is always read-only, because a service must not change the machine's zone.
fn time_zone(service: &mut Service<'_>, mount: &Mount<'_>, path: &str) {
    service.add_volume(ContainerVolume::host(&mount.target, path, VolumeMode::Ro));
}

/// Mounts a volume of the project.
pub(super) fn add_mount(service: &mut Service<'_>, mount: &Mount<'_>, entry: ProjectMount) {
    if service.is_global() {
        let remedy = match mount.source {
            MountSource::Anonymous => "list the path in x-mezzo.temporary",
            MountSource::Path(_) => {
                "add :ro to configuration, or mount a path that the agents allow"
            }
            _ => "give the volume a driver, or mount a path that the agents allow",
        };
        mount.origin.error(format!("a global service cannot have a volume; {remedy}"));
        return;
    }

    service.definition.mezzo.volumes.get_or_insert_default().push(entry);
}

fn temporary_paths(service: &YamlNode<'_>, mounts: &[Mount<'_>]) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for item in service.get(EXTENSION).peek(TEMPORARY).items() {
        let Some(text) = item.text() else { continue };
        let path = text.trim_end_matches('/');

        let mut sources = mounts.iter().filter(|mount| mount.target == path);
        if sources.any(|mount| !matches!(mount.source, MountSource::Anonymous)) {
            item.error(format!("{path} must be an anonymous volume, or a VOLUME of the image"));
        }
        paths.insert(path.to_owned());
    }
    paths
}

/// An anonymous volume belongs to an index, so only the first instances are sure to meet in it.
fn can_share(service: &Service<'_>, mount: &Mount<'_>, owner: &PathId) -> bool {
    let project = service.project;
    let is_temporary = project.services.iter().any(|(name, node)| {
        project.id_of(name).as_ref() == Some(owner)
            && temporary_paths(node, &[]).contains(&mount.target)
    });
    service.replicas() <= 1 && !is_temporary
}

fn anonymous_volume(service: &mut Service<'_>, mount: &Mount<'_>, owner: &PathId) {
    let ProjectMount { name, per_replica, .. } = ProjectMount::anonymous(owner, &mount.target);
    add_mount(service, mount, ProjectMount { per_replica, ..mount.of_volume(&name) });
}

fn named_volume(service: &mut Service<'_>, mount: &Mount<'_>, key: &str) {
    let project = service.project;
    let Some(volume) = project.volumes.get(key) else {
        mount.origin.error(format!(
            "the top-level key `volumes` has no entry '{key}'; a local path begins with ./"
        ));
        return;
    };

    match volume.of_plugin(key, project) {
        None => add_mount(service, mount, volume.of_project(key, project, mount)),
        Some(_) if mount.subpath.is_some() => {
            mount.origin.error("a volume with a driver has no subpath; mount the whole volume");
        }
        Some(external) => plugin_volume(service, mount, key, external),
    }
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

    service.add_volume(ContainerVolume::external(&mount.target, volume, mount.mode()));
}

/// Counts the services that write to a volume. All profiles count, so that `--profile` restarts no
/// other service.
fn writers(services: &Value, key: &str) -> usize {
    // The errors of inactive services do not matter.
    let report = &Report::default();
    let services = YamlNode { value: services, path: String::new(), report }.entries();
    let writes = |mount: &Mount<'_>| mount.is_of(key) && !mount.is_read_only;
    services.iter().filter(|(_, node)| Mount::all(node).iter().any(writes)).count()
}
