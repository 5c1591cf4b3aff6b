//! Outages, failed releases, and failed or missed runs.

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::RunState;
use mezzo_journal::{Health, Journal, Kind, Note, Outages};

use super::subject_of;
use crate::projects::ReleaseRecord;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::workload::{RunNews, Workload, last_failure};

/// A problem that an app can have beside its outage.
#[derive(Clone, Copy)]
enum Problem {
    Release,
    FailedRun,
    MissedRun,
}

impl Problem {
    fn key(self, id: &PathId) -> String {
        let prefix = match self {
            Problem::Release => "release:",
            Problem::FailedRun => "failed-run:",
            Problem::MissedRun => "missed-run:",
        };
        [prefix, id.as_str()].concat()
    }

    fn is_open(self, id: &PathId, journal: &Journal) -> bool {
        journal.open_problem(&self.key(id)).is_some()
    }

    fn occur(self, id: &PathId, note: Note, round: &mut Round) {
        let key = self.key(id);
        round.journal.repeat(round.now, &key);
        round.journal.begin(round.now, &key, note);
    }

    fn end(self, id: &PathId, resolution: &str, round: &mut Round) {
        round.journal.end(round.now, &self.key(id), resolution);
    }
}

/// Judges an app. `is_down` is the verdict of its status, and `is_deploying` is true if a
/// deployment waits for the app.
pub(crate) fn health_of(
    workload: &Workload,
    is_down: bool,
    is_deploying: bool,
    journal: &Journal,
    engine: &InstanceEngine,
) -> Health {
    let app = workload.app();
    // A user waits for a one-off command, and a release for its migration.
    let conditions = &workload.releases().conditions;
    let is_attended =
        app.one_off().is_some() || conditions.needs_run || !conditions.after.is_empty();

    match &app.mezzo.job {
        None if app.instances == 0 => Health::Excused("scaled to 0"),
        None if workload.is_sleeping() => Health::Excused("asleep"),
        None if workload.has_completed() => Health::Excused("completed"),
        _ if !engine.is_subscribed() => Health::Unknown,
        Some(_) if workload.lacks_all_tasks() && !is_attended => {
            // A frequent job misses a run before the grace of its start is over.
            if Problem::MissedRun.is_open(&app.id, journal) {
                Health::Unknown
            } else {
                Health::Starting
            }
        }
        Some(_) => Health::Excused("no run waits any longer"),
        None if is_down => health_while_down(workload, is_deploying, journal, engine),
        None if !workload.has_ready_instance() => Health::Starting,
        None if !workload.is_confirmed() => Health::Unknown,
        None if workload.has_full_strength() => Health::Up,
        None => Health::Degraded,
    }
}

fn health_while_down(
    workload: &Workload,
    is_deploying: bool,
    journal: &Journal,
    engine: &InstanceEngine,
) -> Health {
    let app = workload.app();
    let releases = workload.releases();

    // The failure of a first release is one problem: that of the release.
    if releases.stable().is_none()
        && (!releases.conditions.after.is_empty()
            || (is_deploying && app.mezzo.progress_deadline.is_some_and(|time| !time.0.is_zero()))
            || (!is_deploying && Problem::Release.is_open(&app.id, journal)))
    {
        return Health::Unknown;
    }

    let is_rolling = is_deploying && !releases.conditions.are_limiting();
    if is_rolling || engine.holds.contains(&app.id) { Health::Starting } else { Health::Down }
}

/// Begins or updates an outage. `state` is the app's explanation.
pub(crate) fn report_outage(workload: &Workload, kind: Kind, state: &str, round: &mut Round) {
    let id = workload.id();
    let subject = subject_of(workload.app());
    let note = if workload.app().mezzo.job.is_some() {
        Note::new(subject, Kind::JobMissed, format!("a run cannot start: {state}"))
            .hint(format!("mezzo job explain {id}"))
    } else if kind == Kind::CrashLoop {
        Note::new(subject, kind, format!("keeps crashing{}", last_failure(workload)))
            .hint(format!("mezzo app logs {id} --failed"))
    } else {
        Note::new(subject, kind, format!("down: {state}")).hint(format!("mezzo app explain {id}"))
    };
    round.outages.report(round.now, note, &mut round.journal);
}

/// Records that an app has failed its deployment, which may belong to a numbered release.
pub(crate) fn report_release(
    workload: &Workload,
    release: Option<&ReleaseRecord>,
    cause: &str,
    has_failed_task: bool,
    round: &mut Round,
) {
    let id = workload.id();
    let name = release.map_or("deployment".to_owned(), |record| record.id().to_string());
    let hint = if has_failed_task {
        format!("mezzo app logs {id} --failed")
    } else {
        format!("mezzo app explain {id}")
    };
    let summary = format!("{name} failed: {cause}");
    let author = release.and_then(|record| record.release.author.as_deref());
    let note = Note::new(subject_of(workload.app()), Kind::ReleaseFailed, summary);
    let note = note.hint(hint).author(author);

    // A release that is known to work fails because of the outage, which has been reported.
    let follows_outage =
        workload.releases().is_proven() && Outages::is_open(id.as_str(), &round.journal);
    if follows_outage || Problem::Release.is_open(id, &round.journal) {
        round.journal.record(round.now, note);
    } else {
        Problem::Release.occur(id, note, round);
    }
}

/// Ends the failed release of an app that has reached its definition.
pub(crate) fn end_release(workload: &Workload, round: &mut Round) {
    let app = workload.app();
    let resolution = if workload.releases().is_rollback() {
        "the earlier release is back"
    } else if app.instances == 0 && app.mezzo.job.is_none() {
        "scaled to 0"
    } else {
        "deployed"
    };
    Problem::Release.end(&app.id, resolution, round);
}

/// Records the runs of a job that have ended or were missed since the last call.
pub(crate) fn report_runs(job: &mut Workload, is_deploying: bool, round: &mut Round) {
    let all_news = job.take_run_news();
    let app = job.app();
    let id = &app.id;
    // The user of `mezzo app run` sees the result.
    if app.one_off().is_some() {
        return;
    }

    for news in all_news {
        match news {
            RunNews::Ended(number, RunState::Succeeded) => {
                end_for_job(id, &format!("run {number} succeeded"), round);
            }
            RunNews::Ended(number, RunState::Failed) => {
                let summary = format!("run {number} failed{}", last_failure(job));
                let note = Note::new(subject_of(app), Kind::JobFailed, summary)
                    .hint(format!("mezzo job logs {id} --run {number}"));

                // The failure of a migration is the problem of its release.
                let has_release = is_deploying || Problem::Release.is_open(id, &round.journal);
                if has_release && job.releases().conditions.needs_run {
                    round.journal.record(round.now, note);
                } else {
                    Problem::FailedRun.occur(id, note, round);
                }
            }
            RunNews::Missed(time, cause) if !Outages::is_open(id.as_str(), &round.journal) => {
                let summary = format!("the run at {time} was skipped, because {cause}");
                let note = Note::new(subject_of(app), Kind::JobMissed, summary);
                Problem::MissedRun.occur(id, note.hint(format!("mezzo job show {id}")), round);
            }
            RunNews::Ended(..) | RunNews::Missed(..) => {}
        }
    }
}

pub(super) fn end_for_job(id: &PathId, resolution: &str, round: &mut Round) {
    Problem::FailedRun.end(id, resolution, round);
    Problem::MissedRun.end(id, resolution, round);
}

/// Ends all problems of an app that no longer exists.
pub(crate) fn end_all(id: &PathId, round: &mut Round) {
    let resolution = "removed";
    end_for_job(id, resolution, round);
    Problem::Release.end(id, resolution, round);
    round.outages.forget(round.now, id.as_str(), resolution, &mut round.journal);
}
