//! Recovery of tasks after an agent restart. For tasks that run in an executor, see
//! `executors::recovery`. The outcome for a command task depends on its checkpointed state and on
//! the state of its container:
//!
//! | checkpoint | container | outcome |
//! |---|---|---|
//! | ended | any | the updates are resent |
//! | launching | not started | `TASK_DROPPED` (`TASK_LOST`), `REASON_AGENT_RESTARTED` |
//! | launching | launching | the launch continues |
//! | launching | failed or unknown | `TASK_FAILED`, `REASON_CONTAINER_LAUNCH_FAILED`: the command may have run |
//! | launching | running | `TASK_RUNNING` |
//! | running | running | the task continues undisturbed |
//! | being killed | running | another SIGTERM, and the rest of the grace period |
//! | being killed | not started | `TASK_KILLED`, `REASON_TASK_KILLED_DURING_LAUNCH` |
//! | not ended | ended | the status that matches the exit |
//!
//! A pause does not survive the restart, so a task that asked for a pause is destroyed and fails.

use std::collections::BTreeMap;

use mezzo_agent_container::{CommandExit, LaunchStage, ObservedState};
use mezzo_proto::storage::v1::TaskRecord;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::{ContainerId, Now};

use super::{Failure, Task, TaskKey};
use crate::containers::{ContainerOwner, Process};
use crate::core::Core;
use crate::effect::Change;
use crate::identity::Startup;
use crate::updates::{UpdateOwner, UpdateRecords};
use crate::views;

impl Core {
    pub(crate) fn recover_task(
        &mut self,
        now: Now,
        record: TaskRecord,
        updates: &mut UpdateRecords,
        startup: Startup,
        observed: &BTreeMap<ContainerId, ObservedState>,
    ) {
        let task = Task::from_record(now, &record, &self.containers);
        let framework = record.framework_info.unwrap_or_default();
        let (Some(framework_id), Some(task)) = (&framework.id, task) else {
            self.statistics.recovery_errors += 1;
            return;
        };

        let key: TaskKey = (framework_id.into(), (&task.info().task_id).into());
        if self.tasks.contains(&key) {
            // This task was already recovered from another checkpoint record. Records are keyed by
            // framework id and task id, so one of the two must be stored under a wrong key.
            self.statistics.recovery_errors += 1;
            return;
        }
        if startup == Startup::NewAgent {
            self.output.persist(vec![Change::DeleteTask(key.0, key.1)]);
            return;
        }

        let role = task.top_level_role().clone();
        self.insert_task(key.clone(), task, self.descriptions.framework_or(&key.0, framework));
        if startup == Startup::Reboot && self.tasks.live(&key).is_some() {
            // The caller moves the task to the history, after the other tasks of its framework are
            // recovered.
            self.publish_task(&key);
            return;
        }

        let owner = UpdateOwner { principal: self.frameworks.principal(&key.0), role: &role };
        let invalid_updates = self.updates.recover(now, &key, owner, record.updates, updates);
        let lost_description = record.summarized;
        self.statistics.recovery_errors += invalid_updates + u64::from(lost_description);

        // The latest status in the task record may be outdated, because the record is not rewritten
        // for every update. Use the newest unacknowledged update instead.
        if let Some(last) = self.updates.pending(&key).last() {
            self.tasks.update(&key, &mut self.frameworks, |task| task.remember_status(last));
        }
        self.publish_task(&key);

        let Some(task) = self.tasks.live(&key) else { return };
        if let Some(executor) = task.executor_key(&key) {
            self.rejoin_executor(now, &executor, &key);
        }

        let command = self.tasks.live(&key).filter(|task| task.is_command());
        if let Some(container) = command.and_then(Task::container).cloned() {
            // The container is normally known from its own checkpoint record. Add it here in case
            // that record was lost.
            self.containers.add(container.clone(), ContainerOwner::Task(key.clone()));
            self.containers.claim_nested(&container, &key);
            let state = observed.get(&container).cloned().unwrap_or(ObservedState::NotStarted);
            self.resume_command(now, &key, &container, state);
        }
    }

    fn resume_command(&mut self, now: Now, key: &TaskKey, id: &ContainerId, state: ObservedState) {
        let Some(task) = self.tasks.get(key) else { return };
        let was_running = task.is_running();
        let killed = task.is_being_killed();
        let has_lost_pause = views::has_pause(task.info());

        match state {
            ObservedState::NotStarted | ObservedState::Failed { .. } if was_running => {
                self.container_exited(now, id, CommandExit::Unknown);
            }
            ObservedState::NotStarted => {
                self.end_interrupted_launch(
                    now,
                    key,
                    Reason::AgentRestarted,
                    "The agent was restarted before it started the command",
                );
                self.containers.destroy(id, &mut self.output);
            }
            ObservedState::Failed { message } => {
                self.container_launch_failed(now, id, LaunchStage::Launch, &message);
            }
            ObservedState::Launching if killed => self.containers.destroy(id, &mut self.output),
            ObservedState::Launching => {}
            ObservedState::Running { pid, start_time_ticks, limitation } => {
                let process = Process { pid, start_time_ticks };
                if was_running {
                    self.resume_running(now, key, id, process);
                } else {
                    self.container_started(now, id, process);
                    if killed {
                        self.containers.destroy(id, &mut self.output);
                    }
                }
                self.recover_limitation(id, limitation);
            }
            ObservedState::Ended { exit, limitation } => {
                self.recover_limitation(id, limitation);
                self.container_exited(now, id, exit);
            }
        }

        if has_lost_pause {
            self.containers.destroy(id, &mut self.output);
        }
    }

    fn resume_running(&mut self, now: Now, key: &TaskKey, id: &ContainerId, process: Process) {
        if self.containers.pid(id).is_none() {
            // The container runs, but the checkpoint has no record of its process. Write the
            // container's record again.
            self.containers.set_started(id, process);
            self.update_task(key, |task| task.place_in(id.clone(), Some(process.pid)));
            self.persist_container(id);
        }

        let Some(task) = self.tasks.get(key) else { return };
        if task.is_being_killed() {
            // Send SIGTERM again, because the previous agent process may have stopped before it
            // sent the signal.
            self.send_sigterm(key);
            return;
        }

        let started_unix_ns = task.start_time_unix_ns();
        if task.latest().is_none() {
            let status = self.status(now, key, TaskState::TaskRunning, Source::Executor);
            self.report(now, key, status, Vec::new());
        }
        self.update_task(key, |task| task.supervise(now, started_unix_ns));
    }

    /// Ends a task that never reached its container or its executor.
    pub(crate) fn end_interrupted_launch(
        &mut self,
        now: Now,
        key: &TaskKey,
        reason: Reason,
        message: &str,
    ) {
        if self.tasks.get(key).is_some_and(Task::is_being_killed) {
            self.end_task(now, key, self.killed_during_launch(now, key));
        } else {
            self.fail_task(now, key, &Failure::dropped(reason, message));
        }
    }
}
