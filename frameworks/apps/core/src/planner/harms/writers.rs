//! The volumes that a plan gives a second writer. Two servers that open the same files lose writes.

use std::path::{Component, Path, PathBuf};

use mezzo_apps_model::{App, PathId, ProjectMount};
use mezzo_harms::{Harm, HarmKind, name_list};
use mezzo_toolkit::Operator;

use super::Harms;
use crate::Catalog;

/// The subpath at which agents show the files that a release has replaced. No other mount has them.
const REPLACED_FILES: &str = ".mezzo-replaced";

pub(super) fn added(harms: &Harms) -> Vec<Harm> {
    let mut added = Vec::new();
    for (old, new) in
        harms.changes().filter(|(_, new)| new.mezzo.job.is_none() && new.instances > 0)
    {
        added.extend(old.and_then(|old| second_instance(harms, old, new)));

        let is_known = |mount: &&ProjectMount| {
            old.is_some_and(|old| {
                old.instances > 0 && writable(old).any(|own| contains(own, mount))
            })
        };
        for mount in
            writable(new).filter(|mount| !is_known(mount) && !mount.is_anonymous_in(&new.id))
        {
            added.extend(second_app(harms, new, mount));
        }
    }
    added
}

fn writable(app: &App) -> impl Iterator<Item = &ProjectMount> {
    app.mounts().iter().filter(|mount| !mount.read_only)
}

/// Returns whether an app can write to any file of a mount.
fn writes(app: &App, mount: &ProjectMount) -> bool {
    writable(app).any(|own| overlap(own, mount))
}

fn overlap(left: &ProjectMount, right: &ProjectMount) -> bool {
    contains(left, right) || contains(right, left)
}

/// Returns whether `outer` has all files of `inner`.
fn contains(outer: &ProjectMount, inner: &ProjectMount) -> bool {
    let [outer_path, inner_path] = [outer, inner].map(|mount| {
        let parts = Path::new(mount.subpath.as_deref().unwrap_or("")).components();
        PathBuf::from_iter(parts.filter(|part| *part != Component::CurDir))
    });
    outer.name == inner.name
        && outer_path.starts_with(REPLACED_FILES) == inner_path.starts_with(REPLACED_FILES)
        && inner_path.starts_with(outer_path)
}

fn is_writer(app: &App, mount: &ProjectMount) -> bool {
    app.instances > 0 && writes(app, mount)
}

/// Returns whether two apps have written to the files of `mount` at the same time, in their stored
/// versions.
fn have_shared(catalog: &Catalog, apps: [&PathId; 2], mount: &ProjectMount) -> bool {
    let wrote_at = |id: &PathId, time| {
        let version = catalog.versions(id).find(|version| *version <= time);
        let app = version.and_then(|version| catalog.app_version(id, version));
        app.is_some_and(|app| is_writer(&app, mount))
    };
    let mut changes = apps.iter().flat_map(|id| catalog.versions(id));
    changes.any(|time| apps.iter().all(|id| wrote_at(id, time)))
}

fn second_instance(harms: &Harms, old: &App, new: &App) -> Option<Harm> {
    // An app that overlaps its writers in each update has declared that safe.
    if new.instances < 2 || old.instances > 1 || old.mezzo.overlap_writers {
        return None;
    }

    let shared = new.mounts().iter().filter(|mount| !mount.read_only && !mount.per_replica);
    let names = shared.filter(|mount| writes(old, mount)).map(|mount| &mount.name);
    let files = match name_list(names) {
        Some(names) => format!("the same volume {names}"),
        None if old.writes_outside_sandbox() && may_share_agents_files(new) => {
            "the same files of their agent".to_owned()
        }
        None => return None,
    };

    // A stopped app starts again with the writers that it had.
    let id = &new.id;
    let versions = harms.catalog.versions(id);
    let mut earlier = versions.filter_map(|version| harms.catalog.app_version(id, version));
    if earlier.find(|app| app.instances > 0)?.instances > 1 {
        return None;
    }

    let message = format!("{} instances of {id} write to {files}", new.instances);
    let remedy = "that suits plain files such as uploads, but corrupts a database";
    Some(Harm::new(HarmKind::SecondWriter, id, message).remedy(remedy))
}

fn may_share_agents_files(app: &App) -> bool {
    let constraints = app.plain_constraints();
    app.writes_outside_sandbox()
        && !constraints.iter().any(|constraint| matches!(constraint.operator(), Operator::Unique))
}

/// Returns a harm for each app that has had some files of `mount` to itself.
fn second_app(harms: &Harms, new: &App, mount: &ProjectMount) -> Vec<Harm> {
    let project = new.volume_project();
    let others = harms.catalog.apps(&project).filter(|other| {
        other.id != new.id && other.volume_project() == project && other.mezzo.job.is_none()
    });
    let writers = Vec::from_iter(others.filter(|other| is_writer(other, mount)));

    let loses_sole_use = |writer: &App| {
        // Of two mounts that overlap, the inner mount has their common files.
        let overlapping = writable(writer).filter(|own| overlap(own, mount));
        let mut common = overlapping.map(|own| if contains(mount, own) { own } else { mount });
        writer.instances == 1
            && common.any(|files| {
                writers.iter().all(|other| other.id == writer.id || !is_writer(other, files))
                    && harms.after(&writer.id).is_some_and(|after| is_writer(after, files))
                    && !have_shared(harms.catalog, [&new.id, &writer.id], files)
            })
    };

    let harm = |writer: &App| {
        let volume = &mount.name;
        let name = harms.name_of(writer);
        let message = format!("{} writes to the volume {volume} beside {name}", new.id);
        Harm::new(HarmKind::SecondWriter, &new.id, message)
            .remedy("to avoid that, mount the volume read-only, or remove the other app")
            .requested_if(harms.names(&writer.id))
    };
    writers.iter().filter(|writer| loses_sole_use(writer)).map(|writer| harm(writer)).collect()
}
