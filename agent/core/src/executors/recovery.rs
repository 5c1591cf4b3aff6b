//! Executors after a restart of the agent.
//!
//! | checkpoint | container | outcome |
//! |---|---|---|
//! | never started | missing | tasks end with `TASK_DROPPED` (`TASK_LOST`), `REASON_AGENT_RESTARTED` |
//! | registering | launching or running | the registration timeout restarts; tasks stay queued |
//! | subscribed | running | tasks end with `TASK_GONE` (`TASK_LOST`) unless the executor resubscribes in time |
//! | terminating | running | the grace period restarts; SUBSCRIBE is answered with SHUTDOWN |
//! | any | ended | tasks end with `TASK_FAILED`, and `REASON_EXECUTOR_TERMINATED` or the exceeded limit |
//!
//! A framework that is not partition-aware gets the state in parentheses.
//!
//! Queued tasks are delivered after the restart. If a task was sent to the executor, has no status
//! update and is missing from SUBSCRIBE, it never reached the executor. It ends with
//! `TASK_DROPPED`, as in Mesos.

use std::collections::BTreeMap;

use mezzo_agent_container::{CommandExit, LaunchStage, ObservedState};
use mezzo_proto::storage::v1::ExecutorRecord;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, Now};

use super::{Executor, ExecutorKey};
use crate::containers::Process;
use crate::core::Core;
use crate::effect::Change;
use crate::identity::Startup;
use crate::tasks::{Failure, Task, TaskKey};

impl Core {
    /// Restores an executor. This runs before the tasks are recovered.
    pub(crate) fn recover_executor(&mut self, mut record: ExecutorRecord, startup: Startup) {
        let framework = record.framework_info.take().unwrap_or_default();
        let lost_description = record.summarized;
        let (Some(framework_id), Some(executor)) = (&framework.id, Executor::from_record(record))
        else {
            self.statistics.recovery_errors += 1;
            return;
        };

        let key: ExecutorKey = (framework_id.into(), (&executor.info().executor_id).into());
        if startup != Startup::Restart {
            self.output.persist(vec![Change::DeleteExecutor(key.0, key.1)]);
            return;
        }

        let container = executor.container();
        if container.as_str().is_empty()
            || container.parent().is_some()
            || self.executors.contains(&key)
            || !self.containers.claim(container, &key)
        {
            self.statistics.recovery_errors += 1;
            return;
        }

        self.statistics.recovery_errors += u64::from(lost_description);
        let framework = self.descriptions.framework_or(&key.0, framework);
        self.insert_executor(key, executor, framework);
    }

    /// Attaches a recovered live task to its executor.
    pub(crate) fn rejoin_executor(&mut self, now: Now, key: &ExecutorKey, task: &TaskKey) {
        let Some(container) = self.executors.get(key).map(Executor::container).cloned() else {
            self.statistics.recovery_errors += 1;
            let message = "The agent could not recover the task after a restart: the checkpoint record of \
                 its executor is missing";
            self.fail_task(now, task, &Failure::failed(Reason::ExecutorTerminated, message));
            return;
        };

        let resources = self.tasks.get(task).map_or(&[][..], |task| &task.info().resources);
        self.executors.update(key, |executor| executor.adopt(task.1.clone(), resources));
        if !self.tasks.get(task).is_some_and(Task::is_command) {
            let pid = self.containers.pid(&container);
            self.update_task(task, |task| task.place_in(container, pid));
        }
    }

    /// Reconciles the executors with the host. This runs after the tasks are recovered.
    pub(crate) fn resume_executors(
        &mut self,
        now: Now,
        observed: &BTreeMap<ContainerId, ObservedState>,
    ) {
        for key in self.executors.keys() {
            self.executors.update(&key, |executor| executor.rebuild_queue(&key, &self.tasks));
        }

        // The restart may have come between the end of a task and the kill of its group. Such a
        // task is still here, because its acknowledgement is checkpointed after the kill.
        for task in self.tasks.keys_where(|_, task| task.has_ended()) {
            self.kill_group_if_broken(now, &task);
        }

        for key in self.executors.keys() {
            self.publish_executor(&key);
            if let Some(id) = self.executors.get(&key).map(Executor::container).cloned() {
                let state = observed.get(&id).cloned().unwrap_or(ObservedState::NotStarted);
                match self.pod(&key) {
                    Some(_) => self.resume_pod(now, &key, &id, state),
                    None => self.resume_executor(now, &key, &id, state),
                }
            }
        }
    }

    fn resume_executor(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        id: &ContainerId,
        state: ObservedState,
    ) {
        let was_started = self.containers.pid(id).is_some();
        match state {
            ObservedState::NotStarted | ObservedState::Failed { .. } if was_started => {
                self.container_exited(now, id, CommandExit::Unknown);
            }
            ObservedState::NotStarted => {
                let message = "The agent was restarted before it started the executor";
                let failure = Failure::dropped(Reason::AgentRestarted, message);
                for task in self.executors.task_keys(key) {
                    self.fail_task(now, &task, &failure);
                }
                self.container_exited(now, id, CommandExit::Unknown);
            }
            ObservedState::Failed { message } => {
                self.container_launch_failed(now, id, LaunchStage::Launch, &message);
            }
            ObservedState::Launching => self.await_executor(now, key),
            ObservedState::Running { pid, start_time_ticks, limitation } => {
                if !was_started {
                    self.container_started(now, id, Process { pid, start_time_ticks });
                }
                self.await_executor(now, key);
                self.recover_limitation(id, limitation);
            }
            ObservedState::Ended { exit, limitation } => {
                self.recover_limitation(id, limitation);
                self.container_exited(now, id, exit);
            }
        }
    }

    /// Restarts the executor's timeout for subscribing or for exiting.
    fn await_executor(&mut self, now: Now, key: &ExecutorKey) {
        if self.executors.get(key).is_some_and(Executor::is_unneeded) {
            return self.shut_down_executor(now, key);
        }
        self.executors.update(key, |executor| executor.start_timeout(now, &self.config));
        // The restart may have interrupted a resize, so repeat it. Queued tasks wait until the
        // resize is done.
        self.resize_executor(key);
    }
}
