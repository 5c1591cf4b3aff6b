//! Translates the exit of a command into Mesos' states, reasons and messages.

use mezzo_agent_container::{CommandExit, signal_name, wants_termination_message};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::{Pause, Reason, Source, Termination, pause};
use mezzo_types::Now;

use super::{Failure, KillCause, Task, TaskKey};
use crate::core::Core;
use crate::views;

/// A decoded wait status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Code(i32),
    Signal { signal: i32, core_dumped: bool },
}

impl Exit {
    /// Decodes a status of `wait(2)` on Linux: bits 0 to 6 are the signal, bit 7 marks a core dump,
    /// and bits 8 to 15 are the exit code.
    fn from_wait_status(status: i32) -> Exit {
        let signal = status & 0x7f;
        if signal == 0 {
            Exit::Code((status >> 8) & 0xff)
        } else {
            Exit::Signal { signal, core_dumped: status & 0x80 != 0 }
        }
    }

    fn message(self) -> String {
        match self {
            Exit::Code(code) => format!("Command exited with status {code}"),
            Exit::Signal { signal, core_dumped } => {
                let dumped = if core_dumped { " (core dumped)" } else { "" };
                format!("Command terminated with signal {}{dumped}", signal_name(signal))
            }
        }
    }
}

pub(crate) fn exit_message(status: i32) -> String {
    Exit::from_wait_status(status).message()
}

impl Core {
    /// Tells the framework that a task no longer works, although it still holds its resources.
    pub(crate) fn task_end_delayed(
        &mut self,
        now: Now,
        key: &TaskKey,
        exit: CommandExit,
        message: &str,
    ) {
        self.update_task(key, Task::end_supervision);
        if let Some(status) = self.delayed_end_status(now, key, exit, message) {
            self.report(now, key, status, Vec::new());
        }
    }

    /// Returns `None` if the framework knows of the delay, or would understand no status for it.
    fn delayed_end_status(
        &self,
        now: Now,
        key: &TaskKey,
        exit: CommandExit,
        message: &str,
    ) -> Option<v1::TaskStatus> {
        let task = self.tasks.get(key).filter(|task| task.is_running() && !task.is_abandoned())?;
        // The containerizer repeats its report after each restart of the agent.
        let latest = task.latest().filter(|latest| latest.message() != message)?;

        if self.frameworks.has_capability(&key.0, capability::Type::TaskKillingState) {
            let end = self.command_terminal_status(now, key, exit);
            let has_succeeded = end.state() == TaskState::TaskFinished;
            return Some(v1::TaskStatus {
                reason: Some(Reason::ExecutorTerminated as i32),
                message: Some(message.to_owned()),
                termination: if has_succeeded { end.termination } else { None },
                ..self.status(now, key, TaskState::TaskKilling, Source::Agent)
            });
        }

        // Other frameworks expect a repeated TASK_RUNNING only as the result of a check.
        if !latest.healthy() || task.is_being_killed() {
            return None;
        }
        Some(v1::TaskStatus {
            reason: Some(Reason::TaskHealthCheckStatusUpdated as i32),
            message: Some(message.to_owned()),
            healthy: Some(false),
            ..self.status(now, key, TaskState::TaskRunning, Source::Executor)
        })
    }

    /// Returns the terminal status of a task whose command ran.
    pub(super) fn command_terminal_status(
        &self,
        now: Now,
        key: &TaskKey,
        command_exit: CommandExit,
    ) -> v1::TaskStatus {
        let exit = match command_exit {
            CommandExit::Status(status) => Some(Exit::from_wait_status(status)),
            CommandExit::Unknown => None,
        };

        let container = self.tasks.get(key).and_then(Task::container);
        let limitation = container.and_then(|id| self.containers.limitation(id));
        let pause = self.pause_result(key);
        let is_killed = self.tasks.get(key).is_some_and(Task::is_being_killed);

        let mut status = match (limitation, pause.as_ref().and_then(views::pause_failure)) {
            // If the container exceeded a resource limit, report that as the cause of the exit,
            // even if the task was also being killed.
            (Some(limitation), _) => self.limitation_status(now, key, limitation),
            (None, Some(failure)) if !is_killed => self.failure_status(now, key, &failure),
            (None, _) => self.exit_status(now, key, exit),
        };
        status.pause = pause.map(Box::new);
        status.data = self.termination_message(key).map(Into::into);

        let oom = limitation.is_some_and(|limit| limit.reason == Reason::ContainerLimitationMemory);
        let (exit_code, signal) = match exit {
            Some(Exit::Code(code)) => (Some(code), None),
            Some(Exit::Signal { signal, .. }) => (None, Some(signal)),
            None => (None, None),
        };
        if exit.is_some() || oom {
            status.termination = Some(Termination { exit_code, signal, oom: oom.then_some(true) });
        }
        status
    }

    /// Returns the result of the pause of a task whose command ran. A pause has held only if the
    /// containerizer says so.
    fn pause_result(&self, key: &TaskKey) -> Option<Pause> {
        let task = self.tasks.get(key).filter(|task| views::has_pause(task.info()))?;
        let reported = task.container().and_then(|id| self.containers.pause(id));
        Some(reported.unwrap_or_else(|| views::failed_pause(pause::Failure::Interrupted)))
    }

    /// Returns the task's termination message. A restarted containerizer also reports the messages
    /// of tasks that have not asked for that.
    fn termination_message(&self, key: &TaskKey) -> Option<Vec<u8>> {
        let task = self.tasks.get(key)?;
        let container = task.container()?;
        let is_wanted = wants_termination_message(task.info()) || container.parent().is_some();
        if is_wanted { self.containers.report(container) } else { None }
    }

    fn exit_status(&self, now: Now, key: &TaskKey, exit: Option<Exit>) -> v1::TaskStatus {
        let cause = self.tasks.get(key).and_then(Task::kill_cause);
        let unknown_exit_message =
            "The command ended but its exit status is unknown: its init process was killed";
        let message = match cause {
            Some(KillCause::CompletionTime) => {
                "Killed because it ran longer than max_completion_time".to_owned()
            }
            _ => exit.map_or_else(|| unknown_exit_message.to_owned(), Exit::message),
        };

        let (state, reason) = match (cause, exit) {
            (Some(KillCause::CompletionTime), _) => {
                (TaskState::TaskFailed, Some(Reason::MaxCompletionTimeReached))
            }
            (Some(KillCause::Draining), _) => {
                (self.drained_state(&key.0), Some(Reason::AgentDraining))
            }
            (Some(KillCause::Requested | KillCause::Unhealthy), _) => (TaskState::TaskKilled, None),
            (None, Some(Exit::Code(0))) => (TaskState::TaskFinished, None),
            (None, Some(_)) => (TaskState::TaskFailed, None),
            (None, None) => {
                let failure = Failure::failed(Reason::ExecutorTerminated, message);
                return self.failure_status(now, key, &failure);
            }
        };

        v1::TaskStatus {
            reason: reason.map(i32::from),
            message: Some(message),
            healthy: (cause == Some(KillCause::Unhealthy)).then_some(false),
            ..self.status(now, key, state, Source::Executor)
        }
    }
}
