//! Stops that end with SIGKILL. The program may have lost data that it was saving.

use mezzo_journal::{Kind, Note};
use mezzo_proto::v1::{TaskState, TaskStatus};

use super::subject_of;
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
