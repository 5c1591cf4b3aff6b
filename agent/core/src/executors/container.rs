//! The start, resizing and exit of an executor's container.

use mezzo_agent_container::CommandExit;
use mezzo_proto::internal::v1::{ExecutorExited, agent_to_master};
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{Now, TaskId};

use super::executor::ExitCause;
use super::{Executor, ExecutorKey};
use crate::core::Core;
use crate::effect::{Change, Effect, ViewChange};
use crate::tasks::Failure;

impl Core {
    /// Suspends a new executor's registration timeout until its images are pulled.
    pub(crate) fn suspend_registration_timeout(&mut self, key: &ExecutorKey) {
        self.executors.update(key, Executor::start_pulling);
    }

    pub(crate) fn restart_registration_timeout(&mut self, now: Now, key: &ExecutorKey) {
        self.executors.update(key, |executor| executor.finish_pulling(now, &self.config));
    }

    pub(crate) fn executor_started(&mut self, key: &ExecutorKey, pid: i32) {
        if self.pod(key).is_some() {
            return self.pod_started(key);
        }
        let Some(container) = self.executors.get(key).map(Executor::container).cloned() else {
            return;
        };
        for task in self.executors.task_keys(key) {
            self.update_task(&task, |task| task.place_in(container.clone(), Some(pid)));
        }
        self.publish_executor(key);
    }

    /// Resizes the container to the current resources of the executor and its tasks, now or after
    /// the resize in progress.
    pub(super) fn resize_executor(&mut self, key: &ExecutorKey) {
        if self.executors.get(key).is_none_or(Executor::is_terminating) {
            return;
        }
        // The tasks of a pod have their own containers.
        if self.pod(key).is_none() {
            self.executors.update(key, Executor::request_resize);
            self.run_pending_resize(key);
        }
        self.publish_executor(key);
    }

    /// Starts the pending resize of an executor's container, if any: checkpoints the new resources,
    /// then requests the resize. The container's record can be large, so it is written once per
    /// resize instead of once per added or removed task.
    fn run_pending_resize(&mut self, key: &ExecutorKey) {
        let Some(resize_seq) = self.executors.update(key, Executor::begin_resize).flatten() else {
            return;
        };
        let Some(executor) = self.executors.get(key) else { return };
        let container = executor.container().clone();
        let resources = executor.resources().clone();

        self.persist_container(&container);
        let update = Effect::Update {
            container: container.clone(),
            executor: key.clone(),
            resources: resources.clone(),
            resize_seq,
            after: self.output.position(),
        };
        self.lending.submit(&container, &resources, update, &mut self.output);
    }

    pub(crate) fn executor_resize_failed(&mut self, key: &ExecutorKey, cause: &str) {
        let message = format!("Failed to update resources for container: {cause}");
        self.fail_executor(key, Failure::gone(Reason::ContainerUpdateFailed, message));
    }

    pub(crate) fn executor_resized(&mut self, key: &ExecutorKey, resize_seq: u64) {
        self.executors.update(key, |executor| executor.confirm_resize(resize_seq));
        self.deliver_tasks(key);
        self.run_pending_resize(key);
    }

    /// Fails the new tasks that depend on a resize which a plugin has refused. The executor's other
    /// tasks go on.
    pub(crate) fn executor_resize_refused(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        resize_seq: u64,
        cause: &str,
    ) {
        let Some(executor) = self.executors.get(key) else { return };
        let message = format!("Failed to update resources for container: {cause}");
        let failure = Failure::failed(Reason::ContainerUpdateFailed, message);
        for task in executor.added_by(key, resize_seq) {
            let status = self.failure_status(now, &task, &failure);
            self.end_task(now, &task, status);
        }
        if self.executors.get(key).is_some_and(Executor::is_unneeded) {
            self.shut_down_executor(now, key);
        }
        self.executor_resized(key, resize_seq);
    }

    /// Removes an ended task from its executor, and shrinks the container.
    pub(crate) fn release_from_executor(&mut self, key: &ExecutorKey, task: &TaskId) {
        if self.executors.update(key, |executor| executor.release(task)) == Some(true) {
            self.resize_executor(key);
        }
    }

    /// Removes an executor, ends its tasks, and notifies the master.
    pub(crate) fn executor_exited(&mut self, now: Now, key: &ExecutorKey, exit: CommandExit) {
        let Some(mut executor) = self.executors.remove(key, &mut self.frameworks) else { return };
        self.output.view(ViewChange::ExecutorGone(key.0.clone(), key.1.clone()));
        self.statistics.executors_ended += 1;
        executor.close_stream("the executor ended", &mut self.output);

        let cause = executor.exit_cause(&self.containers, exit);
        for task in executor.task_keys(key) {
            let status = match &cause {
                ExitCause::Limitation(limitation) => self.limitation_status(now, &task, limitation),
                ExitCause::Failure(failure) => self.failure_status(now, &task, failure),
            };
            self.end_task(now, &task, status);
        }

        let mut deletions = vec![Change::DeleteExecutor(key.0.clone(), key.1.clone())];
        deletions.extend(self.descriptions.remove_executor(key));
        self.output.persist(deletions);

        // Mesos' default executor exits with 0 after its last task.
        let is_done = executor.is_pod() && executor.is_idle();
        self.send_executor_exited(key, if is_done { CommandExit::Status(0) } else { exit });
        if let Some(deletion) = self.remove_framework_if_idle(&key.0) {
            self.output.persist(vec![deletion]);
        }
    }

    /// Tells the master that an executor exited. As in Mesos, the message is not retried; if it is
    /// lost, the master sees in the next registration that the executor is gone.
    pub(super) fn send_executor_exited(&mut self, key: &ExecutorKey, exit: CommandExit) {
        let wait_status = match exit {
            CommandExit::Status(status) => status,
            CommandExit::Unknown => -1,
        };
        let exited = ExecutorExited {
            framework_id: key.0.to_string(),
            executor_id: key.1.to_string(),
            wait_status,
        };
        match self.link.registered_id() {
            Some(link) => self.output.send(link, agent_to_master::Message::ExecutorExited(exited)),
            // The agent may already have sent a `Register` that lists the executor as running.
            // Report the exit once the master has confirmed the registration.
            None => self.link.hold_exit(exited),
        }
    }
}
