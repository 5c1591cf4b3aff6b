//! Rules for the mounts of a project's volumes. The rules for containers check their paths.
//!
//! An app with a mount gets no spares, and waits for its agent whatever its `unreachableStrategy`
//! says. It cannot be a pod, run on every agent, or have persistent volumes, `autoscale`,
//! `resizeInPlace`, a custom executor or the role `*`.

use super::{AMOUNT_MAX, in_range, reservations, text};
use crate::{App, Invalid, ProjectMount, check_volume_name};

/// Maximum number of mounts of an app. One ACCEPT creates all their volumes.
const MOUNTS_MAX: usize = 32;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    if let Some(settings) = &app.mezzo.image_volumes {
        errors.require(!app.is_pod(), "/mezzo/imageVolumes", "is not supported for pods");
        errors.each("/mezzo/imageVolumes/temporary", &settings.temporary, |path, errors| {
            errors.require(path.starts_with('/'), "", "must be an absolute path");
        });
    }
    if !app.has_mounts() {
        return;
    }

    if app.mounts().len() > MOUNTS_MAX {
        errors.add("/mezzo/volumes", format!("may have at most {MOUNTS_MAX} entries"));
        return;
    }
    if let Some(other) = conflict(app) {
        let of_image = app.mounts().iter().find(|mount| mount.from_image).map(|mount| {
            format!(
                " (the image's VOLUME {} has a volume, unless --temporary names it)",
                mount.path
            )
        });
        let origin = of_image.unwrap_or_default();
        errors.add("/mezzo/volumes", format!("cannot be combined with {other}{origin}"));
    }
    reservations(app, errors, "in an app with volumes");
    errors.each("/mezzo/volumes", app.mounts(), |entry, errors| mount(app, entry, errors));
}

fn conflict(app: &App) -> Option<&'static str> {
    let mezzo = &app.mezzo;
    let conflicts = [
        (app.is_pod(), "the containers of a pod; use the pod's `volumes`"),
        (app.is_resident(), "persistent volumes; use one kind of volume in an app"),
        (mezzo.instances.is_some(), "one instance on each agent; mount a path of the agents"),
        (app.custom_executor().is_some(), "a custom executor"),
        (mezzo.resize_in_place == Some(true), "resizeInPlace"),
        (mezzo.autoscale.is_some(), "autoscale; scale such an app by hand"),
        (mezzo.canary > Some(0) && app.writes_mounts(), "canary, unless the mounts are read-only"),
    ];
    conflicts.into_iter().find_map(|(applies, other)| applies.then_some(other))
}

fn mount(app: &App, mount: &ProjectMount, errors: &mut Invalid) {
    if let Err(error) = check_volume_name(&mount.name) {
        errors.add("/name", error);
    }
    text(errors, "/path", &mount.path);
    if let Some(size) = mount.size {
        in_range(errors, "/size", size as f64, 1.0..=AMOUNT_MAX);
    }

    let first = app.mounts().iter().find(|other| other.name == mount.name).unwrap_or(mount);
    errors.require(
        (first.per_replica, first.size) == (mount.per_replica, mount.size),
        "",
        format_args!("must have the same perReplica and size as the mount at {}", first.path),
    );

    errors.each("/delivery/files", mount.files(), |file, errors| {
        super::files::content(file, errors);
        let is_plain = !file.template && file.container.is_none();
        errors.require(is_plain, "", "cannot have template or container; use mezzo.files");
    });
}
