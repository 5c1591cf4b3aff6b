//! `volumes_from`, with which a service takes over the mounts of other services.
//!
//! Only the listed mounts are shared, so an image's `VOLUME` must be listed too. A service with
//! replicas cannot take over an anonymous volume.

use mezzo_apps_model::PathId;

use super::Service;
use crate::mount::{Mount, MountSource};
use crate::node::YamlNode;
use crate::project::ComposeProject;

/// Adds the mounts of other services, except at the targets that `mounts` already has.
pub(super) fn add<'a>(service: &Service<'a>, mounts: &mut Vec<Mount<'a>>) {
    let project = service.project;
    let mut seen = vec![service.definition.id.clone()];
    // As in Docker, a later item wins. Each item has a flag for `:ro` in an item that led to it.
    let items = |node: &YamlNode<'a>, is_read_only| {
        node.get("volumes_from").items().into_iter().map(move |item| (item, is_read_only))
    };
    let mut pending = Vec::from_iter(items(service.node, false));

    while let Some((item, was_read_only)) = pending.pop() {
        let Some((id, owner, is_read_only)) = read(project, &item) else { continue };
        if seen.contains(&id) {
            continue;
        }
        let is_read_only = is_read_only || was_read_only;
        pending.extend(items(owner, is_read_only));

        let earlier = mounts.len();
        for mut mount in Mount::all(owner) {
            match mount.source {
                _ if mounts[..earlier].iter().any(|own| own.target == mount.target) => continue,
                MountSource::Tmpfs(_) => continue,
                MountSource::Anonymous => mount.source = MountSource::AnonymousOf(id.clone()),
                _ => {}
            }
            mount.is_read_only |= is_read_only;
            mounts.push(Mount { origin: item.clone(), ..mount });
        }
        seen.push(id);
    }
}

/// Returns the service that an item names, and whether the item ends with `:ro`.
fn read<'a>(
    project: &'a ComposeProject<'a>,
    item: &YamlNode<'_>,
) -> Option<(PathId, &'a YamlNode<'a>, bool)> {
    let text = item.text()?;
    let (name, mode) = text.split_once(':').unwrap_or((&text, "rw"));
    let (Some(owner), "ro" | "rw") = (project.services.get(name), mode) else {
        return item.fail(format!("is '{text}', but must name an active service, as in db:ro"));
    };

    // Only the scheduler learns of an image's volumes.
    let rule = format!("shares an image's VOLUME only if '{name}' lists its path in `volumes`");
    if owner.get("volumes").is_set() || owner.get("volumes_from").is_set() {
        item.warn(rule);
    } else {
        item.error(rule);
    }
    Some((project.id_of(name)?, owner, mode == "ro"))
}
