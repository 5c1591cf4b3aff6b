//! The journal's entries about tasks that have crashed, or have lost their chance to save data.

use mezzo_apps_model::subject_of;
use mezzo_journal::{Kind, Note};
use mezzo_proto::v1::{TaskState, TaskStatus};

use super::Workload;
use crate::Instance;
use crate::round::Round;

const SIGKILL: i32 = 9;

/// Records the end of a task that has outlasted its grace period.
pub(crate) fn report_forced_stop(instance: &Instance, status: &TaskStatus, round: &mut Round) {
    let Some(end) = status.termination else { return };
    let was_forced =
        status.state() == TaskState::TaskKilled && end.signal() == SIGKILL && !end.oom();
    let app = &instance.app;
    if !was_forced || app.task_kill_grace_period_seconds == Some(0) || app.one_off().is_some() {
        return;
    }

    // Without the instance's index, the stops of one update share an entry.
    let summary = "an instance got SIGKILL, because it did not end within its grace period";
    let command = if app.mezzo.job.is_some() { "job" } else { "app" };
    let hint = format!("mezzo {command} update {} --grace TIME", app.id);
    round
        .journal
        .record(round.now, Note::new(subject_of(app), Kind::ForcedStop, summary).hint(hint));
}

/// Counts the app's last failure as a crash of the instance `index`.
pub(crate) fn report_crash(workload: &Workload, index: u32, round: &mut Round) {
    let id = workload.id();
    let members = workload.desired() as usize;
    let summary = format!("crashed{}", last_failure(workload));
    let note = Note::new(subject_of(workload.app()), Kind::Crash, summary)
        .hint(format!("mezzo app logs {id} --failed"));
    round.outages.crashed(round.now, note, index.to_string(), members, &mut round.journal);
}

/// Continues a sentence with the place and the cause of the last failure.
pub(crate) fn last_failure(workload: &Workload) -> String {
    let Some(failure) = workload.last_failure() else { return String::new() };
    // An agent refuses launches on an overfilled volume, but the journal hides their causes.
    let cause = workload.disk_excess().unwrap_or(&failure.message);
    format!(" on {}: {cause}", failure.machine())
}
