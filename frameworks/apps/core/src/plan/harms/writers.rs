//! The volumes that a plan gives a second writer. Two servers that open the same files lose writes.

use std::path::Path;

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

        let is_known = |mount: &&ProjectMount| old.is_some_and(|old| is_writer(old, mount));
        let written = new.mounts().iter().filter(|mount| !mount.read_only);
        for mount in written.filter(|mount| !is_known(mount) && !mount.is_anonymous_in(&new.id)) {
            added.extend(second_app(harms, new, mount));
        }
    }
    added
}

/// Returns whether an app can write to any file of a mount.
fn writes(app: &App, mount: &ProjectMount) -> bool {
    app.mounts().iter().any(|own| own.name == mount.name && !own.read_only && overlap(own, mount))
}

fn overlap(left: &ProjectMount, right: &ProjectMount) -> bool {
    let [left, right] =
        [left, right].map(|mount| Path::new(mount.subpath.as_deref().unwrap_or("")));
    left.starts_with(REPLACED_FILES) == right.starts_with(REPLACED_FILES)
        && (left.starts_with(right) || right.starts_with(left))
}

fn is_writer(app: &App, mount: &ProjectMount) -> bool {
    app.instances > 0 && writes(app, mount)
}

/// Returns whether two apps have written to a volume at the same time, in their stored versions.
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

fn second_app(harms: &Harms, new: &App, mount: &ProjectMount) -> Option<Harm> {
    let project = new.volume_project();
    let writers = harms.catalog.apps(&project).filter(|other| {
        other.volume_project() == project && other.mezzo.job.is_none() && is_writer(other, mount)
    });
    let [only] = Vec::from_iter(writers)[..] else { return None };
    if only.instances > 1
        || !is_writer(harms.after(&only.id)?, mount)
        || have_shared(harms.catalog, [&new.id, &only.id], mount)
    {
        return None;
    }

    let volume = &mount.name;
    let message =
        format!("{} writes to the volume {volume} beside {}", new.id, harms.name_of(only));
    let harm = Harm::new(HarmKind::SecondWriter, &new.id, message)
        .remedy("to avoid that, mount the volume read-only, or remove the other app");
    Some(harm.requested_if(harms.names(&only.id)))
}
