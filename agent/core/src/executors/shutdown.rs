//! Ending executors and their tasks: KILL, SHUTDOWN and timeouts.

use std::time::Duration;

use mezzo_proto::v1::executor::event;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{Now, TaskId, format_duration};

use super::{Executor, ExecutorKey, ExecutorPhase};
use crate::core::Core;
use crate::tasks::{Failure, KillCause, Task, TaskKey};

/// Time that an executor has to subscribe after an overload of the agent's port. TCP retransmits a
/// dropped packet at growing intervals of up to 120 s, and the executor may pause for up to 15 s
/// before it connects again.
const OVERLOAD_GRACE: Duration = Duration::from_secs(150);

impl Core {
    /// Asks an executor to kill a task. If the task has not been delivered to the executor yet, the
    /// agent ends the task itself.
    pub(crate) fn kill_in_executor(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        task: &TaskKey,
        grace: Option<Duration>,
        cause: KillCause,
    ) {
        if self.executors.get(key).is_none_or(Executor::is_terminating) {
            // The executor is terminating, and the task will end with it.
            return;
        }
        if self.tasks.get(task).is_some_and(Task::is_undelivered) {
            return self.kill_queued(now, key, &task.1, cause);
        }
        self.update_task(task, |task| task.delegate_kill(now, grace, cause));
        self.persist_task(task, Vec::new());
        self.publish_task(task);
        self.send_pending_kill(key, task);
    }

    /// Kills a queued task together with its task group.
    fn kill_queued(&mut self, now: Now, key: &ExecutorKey, id: &TaskId, cause: KillCause) {
        let Some(executor) = self.executors.get(key) else { return };
        for task in executor.queued_with_groups(key, |queued| queued == id) {
            let mut status = self.killed_during_launch(now, &task);
            if cause == KillCause::Draining {
                status.reason = Some(Reason::AgentDraining as i32);
            }
            status.message = Some(
                "The task was killed before the agent delivered it to its executor".to_owned(),
            );
            self.end_task(now, &task, status);
        }

        if self.executors.get(key).is_some_and(Executor::is_unneeded) {
            self.shut_down_executor(now, key);
        }
    }

    /// Sends KILL if the task is being killed.
    pub(super) fn send_pending_kill(&mut self, key: &ExecutorKey, task: &TaskKey) {
        if let Some(kill) = self.tasks.get(task).and_then(Task::kill_event) {
            self.send_event(key, event::Type::Kill, |event| event.kill = Some(kill));
        }
    }

    /// Shuts executors down because their framework was removed or the agent is leaving. Their
    /// grace period is capped at the agent's default, even if a shutdown is already in progress.
    pub(crate) fn shut_down_executors(&mut self, now: Now, include: impl Fn(&ExecutorKey) -> bool) {
        for key in self.executors.keys().into_iter().filter(include) {
            self.shut_down_executor_within(now, &key, self.config.executor_shutdown_grace);
        }
    }

    pub(crate) fn shut_down_executor_within(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        grace: Duration,
    ) {
        self.shut_down_executor(now, key);
        self.executors.update(key, |executor| executor.limit_deadline(now.plus(grace)));
    }

    /// Shuts an executor down if the agent is draining and the executor has no live tasks. The
    /// grace period is capped at the drain's maximum, even if a shutdown is already in progress.
    pub(crate) fn drain_executor_if_idle(&mut self, now: Now, key: &ExecutorKey) {
        if !self.drain.is_active() || !self.executors.get(key).is_some_and(Executor::is_idle) {
            return;
        }
        self.shut_down_executor(now, key);
        if let Some(max) = self.drain.max_grace() {
            self.executors.update(key, |executor| executor.limit_deadline(now.plus(max)));
        }
    }

    /// Destroys the executors that are still running at the drain's deadline.
    pub(crate) fn destroy_undrained_executors(&mut self) {
        let message = "The executor did not end the task within the drain's maximum grace period";
        for key in self.executors.keys() {
            self.fail_executor(&key, Failure::drained(self.drained_state(&key.0), message));
        }
    }

    /// Asks an executor to exit, and destroys its container after the grace period.
    pub(crate) fn shut_down_executor(&mut self, now: Now, key: &ExecutorKey) {
        if self.executors.get(key).is_none_or(Executor::is_terminating) {
            return;
        }

        let graceful = self.executors.update(key, |executor| executor.shut_down(now, &self.config));
        self.persist_executor(key, Vec::new());
        self.publish_executor(key);

        if self.pod(key).is_some() {
            self.stop_pod(now, key);
        } else if graceful == Some(true) {
            self.send_event(key, event::Type::Shutdown, |_| {});
        } else {
            self.destroy_executor_container(key);
        }
    }

    /// Destroys an executor's container at once. The tasks end with `failure`.
    pub(super) fn fail_executor(&mut self, key: &ExecutorKey, failure: Failure) {
        self.executors.update(key, |executor| executor.fail(failure));
        self.persist_executor(key, Vec::new());
        self.publish_executor(key);
        self.destroy_executor_container(key);
    }

    pub(crate) fn executor_timeout(&mut self, now: Now, key: &ExecutorKey) {
        let Some(executor) = self.executors.get(key) else { return };

        // Extend the deadline after an overload of the agent's port, which may have kept the
        // executor from subscribing. Otherwise any task could get other frameworks' executors
        // killed by flooding the port.
        if executor.must_subscribe()
            && let Some(due_ns) =
                self.overloaded_at.map(|overloaded_at| overloaded_at.plus(OVERLOAD_GRACE))
            && !now.reached(due_ns)
        {
            self.executors.update(key, |executor| executor.set_deadline(due_ns));
            return;
        }

        let failure = match executor.phase() {
            ExecutorPhase::Registering => {
                let timeout = format_duration(self.config.executor_registration_timeout);
                let message = format!("Executor did not register within {timeout}");
                Failure::failed(Reason::ExecutorRegistrationTimeout, message)
            }
            ExecutorPhase::Recovering => {
                let timeout = format_duration(self.config.executor_reregistration_timeout);
                let message = format!("Executor did not reregister within {timeout}");
                Failure::gone(Reason::ExecutorReregistrationTimeout, message)
            }
            ExecutorPhase::Subscribed => return,
            ExecutorPhase::Terminating => {
                self.destroy_executor_container(key);
                return;
            }
        };
        self.fail_executor(key, failure);
    }

    pub(super) fn destroy_executor_container(&mut self, key: &ExecutorKey) {
        if let Some(executor) = self.executors.get(key) {
            self.containers.destroy(executor.container(), &mut self.output);
        }
    }
}
