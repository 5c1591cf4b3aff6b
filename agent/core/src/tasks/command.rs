//! The start, the checks and the end of a command task. The agent acts as the task's executor.

use mezzo_agent_container::{CheckKind, CheckOutcome, CommandExit, LaunchStage};
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::pause;
use mezzo_types::Now;

use super::{Failure, KillCause, Task, TaskKey};
use crate::checks::CheckAction;
use crate::core::Core;
use crate::effect::Change;
use crate::views;

impl Core {
    /// Handles the start of a command task's container. `changes` are written to the checkpoint in
    /// the same write as the task's new state.
    pub(crate) fn command_started(
        &mut self,
        now: Now,
        key: &TaskKey,
        pid: i32,
        changes: Vec<Change>,
    ) {
        let Some(task) = self.tasks.get(key).filter(|task| !task.is_running()) else {
            self.output.persist(changes);
            return;
        };

        let killed = task.is_being_killed();
        self.update_task(key, |task| task.start_command(now, pid));
        if killed {
            // The task was killed during its launch, and its container is already being destroyed.
            // Do not report TASK_RUNNING.
            self.persist_task(key, changes);
            self.publish_task(key);
            return;
        }

        self.report_running(now, key, changes);
        self.update_task(key, |task| task.supervise(now, Some(now.unix_ns)));
    }

    pub(crate) fn command_launch_failed(
        &mut self,
        now: Now,
        key: &TaskKey,
        stage: LaunchStage,
        failure: &Failure,
    ) {
        let mut status = match self.tasks.get(key).and_then(Task::kill_cause) {
            Some(KillCause::Requested | KillCause::Draining) => self.killed_during_launch(now, key),
            Some(KillCause::CompletionTime | KillCause::Unhealthy) | None => v1::TaskStatus {
                program_not_found: (stage == LaunchStage::Program).then_some(true),
                ..self.failure_status(now, key, failure)
            },
        };

        let pause = if stage == LaunchStage::Pause {
            Some(views::failed_pause(pause::Failure::NotFrozen))
        } else {
            self.tasks.get(key).and_then(Task::container).and_then(|id| self.containers.pause(id))
        };
        status.pause = pause.map(Box::new);
        self.end_task(now, key, status);
    }

    pub(crate) fn command_exited(&mut self, now: Now, key: &TaskKey, exit: CommandExit) {
        self.end_task(now, key, self.command_terminal_status(now, key, exit));
    }

    pub(super) fn run_check(&mut self, key: &TaskKey, kind: CheckKind) {
        if let Some(effect) = self.update_task(key, |task| task.begin_check(&key.0, kind)).flatten()
        {
            self.output.push(effect);
        }
    }

    pub(crate) fn check_finished(
        &mut self,
        now: Now,
        key: &TaskKey,
        kind: CheckKind,
        outcome: &CheckOutcome,
    ) {
        if kind == CheckKind::PreStop {
            // The task is stopped whether or not the command succeeded.
            self.send_sigterm(key);
            return;
        }

        let action = self.update_task(key, |task| task.finish_check(now, kind, outcome));
        let Some(action) = action.flatten() else { return };
        self.statistics.count_check(kind, outcome);

        let CheckAction::Report { message, kill } = action else { return };
        self.report_check(now, key, kind, message);
        if kill {
            self.kill_task(now, key, None, KillCause::Unhealthy);
        }
    }

    /// Sends the postponed report of a health check or `TaskInfo.check`, if any. A report is
    /// postponed when the task has too many unacknowledged status updates.
    pub(crate) fn report_postponed_check(&mut self, now: Now, key: &TaskKey) {
        if let Some(kind) = self.update_task(key, Task::take_postponed_check).flatten() {
            self.report_check(now, key, kind, None);
        }
    }

    fn report_check(&mut self, now: Now, key: &TaskKey, kind: CheckKind, message: Option<String>) {
        let pending = self.updates.pending(key).count();
        let status = self.update_task(key, |task| task.check_status_update(now, kind, pending));
        if let Some(status) = status.flatten() {
            self.report(now, key, v1::TaskStatus { message, ..status }, Vec::new());
        }
    }
}
