//! The work of other authors that a plan overwrites.
//!
//! A Compose file may belong to another project of the same name if it has none of the group's
//! services. The same holds for a file without `name` that comes from another repository or,
//! without Git, from another path.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, COMPOSE_SERVICE_LABEL, PathId, Timestamp};
use mezzo_harms::{Harm, HarmKind, name_list};

use super::Harms;
use crate::projects::ReleaseRecord;

/// Returns whether `later` differs from `earlier` only in the parts that no file has.
pub(crate) fn only_restarts(later: &App, earlier: &App) -> bool {
    let restarted = App {
        secret_versions: later.secret_versions.clone(),
        image_digests: later.image_digests.clone(),
        ..earlier.clone()
    };
    restarted.same_release(later)
}

/// Returns the releases that began after the request's command, for example during its build.
pub(super) fn later_releases(harms: &Harms) -> Vec<Harm> {
    let Some(began_at) = harms.request.began_at else { return Vec::new() };

    let mut overwritten: BTreeMap<_, Vec<&PathId>> = BTreeMap::new();
    for (id, transition) in harms.plan.apps.iter().filter(|(_, app)| !app.keeps_release()) {
        if let Some(current) = &transition.old
            && let Some(release) = later_release(harms, current, began_at)
        {
            overwritten.entry(release).or_default().push(id);
        }
    }

    let harms = overwritten.into_iter().filter_map(|((name, release), apps)| {
        let apps = name_list(apps)?;
        let message = format!("{release} is newer than this command, and is overwritten in {apps}");
        Some(Harm::new(HarmKind::Overwrite, name, message))
    });
    harms.collect()
}

/// Returns the owner and the description of the release of `current`, if that began after
/// `began_at`.
fn later_release(harms: &Harms, current: &App, began_at: Timestamp) -> Option<(PathId, String)> {
    let id = &current.id;
    let time = current.config_version();
    if time < began_at {
        return None;
    }

    let version = harms.catalog.versions(id).find(|version| *version < began_at);
    let earlier = version.and_then(|version| harms.catalog.app_version(id, version));
    if earlier.is_some_and(|earlier| only_restarts(current, &earlier)) {
        return None;
    }

    let records = Vec::from_iter(harms.projects.history_of(id).iter().flat_map(|all| all.iter()));
    let Some(record) = records.iter().find(|record| record.release.time == time) else {
        return Some((id.clone(), format!("the version {time}")));
    };
    let undoes_failure = |failed: &&ReleaseRecord| {
        failed.release.returned_by == Some(record.release.number) && failed.release.reason.is_some()
    };
    if record.began_at.is_some_and(|other| other <= began_at) || records.iter().any(undoes_failure)
    {
        return None;
    }

    let author = record.release.author.as_ref().map(|author| format!(" by {author}"));
    Some((record.project.clone(), format!("{}{}", record.id(), author.unwrap_or_default())))
}

/// Returns the harm of a Compose file that may belong to another project of the same name.
pub(super) fn other_project(harms: &Harms) -> Option<Harm> {
    let file = harms.request.compose_file.as_ref()?;
    let project = harms.plan.release.as_ref()?.project.as_ref()?;
    if harms.plan.is_empty() {
        return None;
    }

    let stored = harms.projects.history(project).newest().and_then(|last| last.origin.as_ref());
    if let Some((stored, own)) = stored.zip(file.origin.as_ref())
        && file.is_unnamed
        && own.differs_from(stored)
    {
        let message = format!(
            "{project} was applied from {stored}, and is overwritten by a file from {own} that \
             only its directory names"
        );
        let remedy = "to avoid that, set `name` in the file, or pass --group NAME";
        return Some(Harm::new(HarmKind::Overwrite, project, message).remedy(remedy));
    }

    let members = || harms.catalog.apps(project).filter(|app| app.volume_project() == *project);
    let has_services = members().any(|app| app.labels.contains_key(COMPOSE_SERVICE_LABEL));
    if !has_services || members().any(|app| file.services.contains(&app.id)) {
        return None;
    }

    let message =
        format!("the file has none of the services of {project}, so it may be another project");
    let harm = Harm::new(HarmKind::Overwrite, project, message);
    Some(harm.remedy("choose another name with --group").implied_by_force())
}
