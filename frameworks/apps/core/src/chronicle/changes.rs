//! Changes of definitions, and the outcomes of releases.

use std::collections::BTreeMap;

use mezzo_apps_model::project::{Outcome, Release};
use mezzo_apps_model::{App, PathId};
use mezzo_journal::{Kind, Note, Subject, SubjectKind};

use super::{failures, subject_of};
use crate::plan::ReleasePlan;
use crate::projects::{Projects, ReleaseRecord};
use crate::round::Round;
use crate::{Catalog, Plan, Transition};

/// Number of apps that the entry of a numbered release names.
const NAMED_APPS_MAX: usize = 8;

/// Records a plan that has been committed: one entry for each numbered release, and one for each
/// other app.
pub(crate) fn record_plan(plan: &Plan, projects: &Projects, catalog: &Catalog, round: &mut Round) {
    let by_scheduler = ReleasePlan::default();
    let request = plan.release.as_deref().unwrap_or(&by_scheduler);
    let message = request.message.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
    let release_of = |id| {
        let newest = match &request.project {
            Some(project) => projects.history(project).newest()?,
            None => projects.history_of(id)?.newest()?,
        };
        (newest.release.time == plan.version).then_some(newest)
    };

    let mut changes = BTreeMap::new();
    for (id, transition) in &plan.apps {
        changes.extend(describe(transition, plan).map(|change| (id, change)));
        if transition.new.as_ref().is_some_and(|new| new.mezzo.job.is_none()) {
            failures::end_for_job(id, "no longer a job", round);
        }
    }
    changes.extend(plan.pruned().map(|id| (id, (Kind::Change, "to be removed".to_owned()))));

    let mut notes = Vec::new();
    let mut releases = BTreeMap::new();
    for (id, (kind, phrase)) in changes {
        if let Some(record) = release_of(id) {
            let (_, phrases) = releases.entry(&record.project).or_insert((record, Vec::new()));
            phrases.push(format!("{} {phrase}", name_within(id, &record.project)));
        } else if let Some(Transition { old, new, .. }) = plan.apps.get(id)
            && let Some(app) = new.as_ref().or(old.as_ref())
        {
            notes.push(Note::new(subject_of(app), kind, phrase + &message));
        }
    }
    for (record, phrases) in releases.into_values() {
        notes.push(release_note(record, &message, phrases, catalog));
    }

    for note in notes {
        round.journal.record(round.now, note.author(request.author.as_deref()));
    }
}

/// Records the success of the releases of a deployment that have no number.
pub(crate) fn record_deployment(plan: &Plan, projects: &Projects, round: &mut Round) {
    for (id, transition) in plan.apps.iter().filter(|(_, transition)| transition.is_numbered()) {
        if let Some(app) = transition.new.as_ref().filter(|app| app.mezzo.job.is_none())
            && transition.restores.is_none()
            && projects.project_of(id).is_none()
        {
            round.journal.record(round.now, Note::new(subject_of(app), Kind::Release, "deployed"));
        }
    }
}

/// Records the end of a numbered release. A failure and a return have their own entries.
pub(crate) fn record_outcome(record: &ReleaseRecord, catalog: &Catalog, round: &mut Round) {
    let outcome = match record.release.outcome {
        Outcome::Succeeded if record.is_partial() => "succeeded, but not all apps have returned",
        Outcome::Succeeded => "succeeded",
        Outcome::Replaced => "was replaced before it had succeeded",
        _ => return,
    };
    let summary = format!("release {} {outcome}", record.release.number);
    round.journal.record(round.now, Note::new(project_of(record, catalog), Kind::Release, summary));
}

fn release_note(
    record: &ReleaseRecord,
    message: &str,
    mut apps: Vec<String>,
    catalog: &Catalog,
) -> Note {
    let Release { number, returns_to, .. } = record.release;
    let (kind, verb) = match returns_to {
        Some(0) => (Kind::Rollback, "returns to the state before release 1".to_owned()),
        Some(target) => (Kind::Rollback, format!("returns to release {target}")),
        None if record.restores.is_some() => (Kind::Rollback, "started".to_owned()),
        None => (Kind::Release, "started".to_owned()),
    };

    if apps.len() > NAMED_APPS_MAX {
        let rest = apps.split_off(NAMED_APPS_MAX);
        apps.push(format!("and {} more", rest.len()));
    }
    let summary = format!("release {number} {verb}{message}: {}", apps.join(", "));
    Note::new(project_of(record, catalog), kind, summary)
}

/// A project has the role of its apps.
fn project_of(record: &ReleaseRecord, catalog: &Catalog) -> Subject {
    let ReleaseRecord { project, release, .. } = record;
    let changed =
        release.apps.keys().find_map(|id| Some(catalog.last_definition(id)?.role.clone()));
    let role = changed.or_else(|| Some(catalog.apps(project).next()?.role.clone()));
    Subject { kind: SubjectKind::Project, name: project.to_string(), role }
}

fn name_within<'a>(app: &'a PathId, project: &PathId) -> &'a str {
    app.as_str().strip_prefix(project.as_str()).unwrap_or(app.as_str()).trim_start_matches('/')
}

fn describe(transition: &Transition, plan: &Plan) -> Option<(Kind, String)> {
    let is_restart = plan.release.as_ref().is_some_and(|request| request.is_restart);
    let (kind, phrase) = match (transition.old.as_deref(), transition.new.as_deref()) {
        (None, None) => return None,
        (Some(old), None) if old.one_off().is_some() => return None,
        (None, Some(new)) if new.one_off().is_some() => (Kind::Change, "one-off command started"),
        (Some(old), None) if old.is_resident() && plan.destroys_volumes => {
            (Kind::Change, "removed with its volumes")
        }
        (Some(_), None) => (Kind::Change, "removed"),
        (Some(old), Some(new)) if transition.keeps_release() => {
            return Some((Kind::Change, describe_settings(old, new)));
        }
        _ if transition.restores.is_some() => (Kind::Rollback, "rolled back"),
        (None, Some(_)) => (Kind::Release, "created"),
        _ if is_restart => (Kind::Release, "restarted"),
        _ => (Kind::Release, "updated"),
    };
    Some((kind, phrase.to_owned()))
}

fn describe_settings(old: &App, new: &App) -> String {
    let mut phrases = Vec::new();
    if old.instances != new.instances {
        phrases.push(format!("scaled from {} to {}", old.instances, new.instances));
    }
    if old.mezzo.backup != new.mezzo.backup {
        phrases.push(match &new.mezzo.backup {
            Some(policy) => format!("backups scheduled at {policy}"),
            None => "backups no longer scheduled".to_owned(),
        });
    }

    if phrases.is_empty() { "settings changed".to_owned() } else { phrases.join(" and ") }
}

/// Records the begin or the expiry of a gang's reservation, which keeps resources idle.
pub(crate) fn record_reservation(gang: &App, summary: &str, round: &mut Round) {
    let note = Note::new(subject_of(gang), Kind::Change, summary);
    round.journal.record(round.now, note.hint(format!("mezzo job explain {}", gang.id)));
}
