//! Pods: executors of type DEFAULT. The agent does the work of Mesos' default executor, so a pod
//! has no process.
//!
//! ```text
//!  first group ─► Registering (tasks are queued)
//!                      │ Started
//!                      ▼
//!                 Subscribed (groups launch at once)
//!                      │ last task ends, or SHUTDOWN
//!                      ▼
//!                 Terminating (tasks are killed) ─► ended
//! ```
//!
//! The pod's container holds the sandbox, the network and the persistent volumes. Delivering a task
//! means launching it in a nested container, and from then on the task behaves like a command task.
//! A task that ends in any state but `TASK_FINISHED` ends the other tasks of its group, but no
//! other group.

use std::time::Duration;

use mezzo_agent_container::{CommandExit, Limitation, ObservedState, Workload};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, ContainerRequest, Now, Resources};

use super::queue::Batch;
use super::{Executor, ExecutorKey, ExecutorPhase};
use crate::containers::{ContainerOwner, Process};
use crate::core::Core;
use crate::tasks::{KillCause, Task, TaskKey, command_user};

impl Core {
    pub(super) fn pod(&self, key: &ExecutorKey) -> Option<&Executor> {
        self.executors.get(key).filter(|executor| executor.is_pod())
    }

    /// Launches the queued groups of a pod whose container is ready.
    pub(super) fn pod_started(&mut self, key: &ExecutorKey) {
        if self.pod(key).is_none_or(Executor::is_terminating) {
            return;
        }
        self.executors.update(key, Executor::subscribe);
        self.persist_executor(key, Vec::new());
        self.launch_queued_groups(key);
    }

    pub(super) fn launch_queued_groups(&mut self, key: &ExecutorKey) {
        while let Some(group) = self.executors.update(key, Executor::next_group).flatten() {
            self.launch_group(key, group);
        }
        self.publish_executor(key);
    }

    fn launch_group(&mut self, key: &ExecutorKey, group: Batch) {
        let Some(pod) = self.pod(key).map(Executor::container).cloned() else { return };
        let Some(framework) = self.frameworks.info(&key.0).cloned() else { return };

        let mut launches = Vec::new();
        let mut changes = Vec::new();
        for task in group.tasks.into_iter().map(|id| (key.0.clone(), id)) {
            let Some(original) = self.update_task(&task, Task::deliver) else { continue };
            let container = ContainerId::from(format!("{pod}.{}", self.ids.next_uuid()));
            self.containers.add(container.clone(), ContainerOwner::Task(task.clone()));
            self.update_task(&task, |task| task.place_in(container.clone(), None));
            self.record_task(&task, &mut changes);
            changes.extend(self.container_record(&container));
            launches.push((task, container, original.info));
        }

        // One write covers the whole group, so a restarted agent finds either all of its tasks
        // queued or none.
        self.output.persist(changes);

        for (task, container, info) in launches {
            // The user and the resources were validated when the group arrived.
            let user = command_user(info.command.as_ref(), &framework).unwrap_or_default();
            let resources = Resources::from_proto(&info.resources).unwrap_or_default();
            self.publish_task(&task);
            self.launch_container(
                container,
                Workload::Task(info),
                user,
                resources,
                Resources::new(),
            );
        }
    }

    /// Applies the consequences of a task's end if the executor `key` is a pod.
    pub(crate) fn pod_task_ended(&mut self, now: Now, key: &ExecutorKey, task: &TaskKey) {
        // A recovering pod does not know all of its tasks yet.
        if self.pod(key).is_none_or(|pod| pod.phase() == ExecutorPhase::Recovering) {
            return;
        }
        // The tasks of a queued group always end together.
        if self.tasks.get(task).is_some_and(Task::is_command) {
            self.kill_group_if_broken(now, task);
        }
        self.shut_down_pod_if_done(now, key);
    }

    /// Kills the rest of the group of the task `ended`, unless that task finished successfully.
    pub(super) fn kill_group_if_broken(&mut self, now: Now, ended: &TaskKey) {
        let position = |task: &Task| task.assignment().map(|assignment| assignment.position);
        let Some(task) = self.tasks.get(ended) else { return };
        let (Some(key), Some(status)) = (task.executor_key(ended), task.latest()) else { return };
        if self.pod(&key).is_none() || status.state() == TaskState::TaskFinished {
            return;
        }

        let group = position(task);
        let state = status.state().as_str_name();
        let message = format!("Killed because task '{}' of its group ended with {state}", ended.1);
        let must_end = |other: &Task| position(other) == group && !other.is_being_killed();
        for other in self.executors.task_keys(&key) {
            if self.tasks.live(&other).is_some_and(must_end) {
                self.update_task(&other, |task| task.explain_kill(message.clone()));
                self.kill_task(now, &other, None, KillCause::Requested);
            }
        }
    }

    /// Shuts a pod down if it has no tasks. Also shuts it down, without a long grace period, if it
    /// maps a host port that belonged to an ended task, because the master offers that port again.
    fn shut_down_pod_if_done(&mut self, now: Now, key: &ExecutorKey) {
        let Some(pod) = self.pod(key) else { return };
        if pod.is_idle() {
            self.shut_down_executor(now, key);
        } else if let Ok(request) = ContainerRequest::parse(pod.info().container.as_ref())
            && request.network.check_host_ports(&pod.resources().ports()).is_err()
        {
            self.shut_down_executors(now, |other| other == key);
        }
    }

    /// Kills the tasks of a terminating pod. Queued tasks end with the pod.
    pub(super) fn stop_pod(&mut self, now: Now, key: &ExecutorKey) {
        for task in self.executors.task_keys(key) {
            self.kill_task(now, &task, None, KillCause::Requested);
        }
        self.destroy_pod_if_empty(key);
    }

    /// Destroys a terminating pod's container once the containers of its tasks are gone.
    pub(crate) fn destroy_pod_if_empty(&mut self, key: &ExecutorKey) {
        let terminating = self.pod(key).filter(|pod| pod.is_terminating());
        if terminating.is_some_and(|pod| self.containers.nested(pod.container()).next().is_none()) {
            self.destroy_executor_container(key);
        }
    }

    /// Continues a pod after a restart of the agent. The tasks in nested containers have been
    /// resumed already.
    pub(super) fn resume_pod(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        id: &ContainerId,
        state: ObservedState,
    ) {
        let exists = matches!(state, ObservedState::Launching | ObservedState::Running { .. });
        let Some(pod) = self.pod(key) else { return };
        let lost = if exists {
            self.queued_without_secrets(key)
        } else {
            pod.queued_with_groups(key, |_| true)
        };
        for task in lost {
            let message = "The agent was restarted before it started the task";
            self.end_interrupted_launch(now, &task, Reason::AgentRestarted, message);
        }

        match state {
            ObservedState::Launching => self.continue_pod(now, key, id, None),
            ObservedState::Running { pid, start_time_ticks, limitation } => {
                self.continue_pod(now, key, id, limitation);
                self.container_started(now, id, Process { pid, start_time_ticks });
            }
            ObservedState::Ended { exit, limitation } => {
                self.recover_limitation(id, limitation);
                self.container_exited(now, id, exit);
            }
            ObservedState::NotStarted | ObservedState::Failed { .. } => {
                self.container_exited(now, id, CommandExit::Unknown);
            }
        }
    }

    /// Repeats the steps that the restart may have interrupted.
    fn continue_pod(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        id: &ContainerId,
        limitation: Option<Limitation>,
    ) {
        if self.pod(key).is_some_and(Executor::is_terminating) {
            self.executors.update(key, |pod| pod.start_timeout(now, &self.config));
            self.stop_pod(now, key);
        }
        self.recover_limitation(id, limitation);
        self.shut_down_pod_if_done(now, key);
    }

    /// Shuts a pod down so that its tasks have their own grace periods up to `grace_max`, instead
    /// of the executor's.
    pub(crate) fn shut_down_pod_within(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        grace_max: Duration,
    ) {
        if self.pod(key).is_some_and(|pod| !pod.is_terminating()) {
            self.shut_down_executor(now, key);
            self.executors.update(key, |pod| pod.set_deadline(now.plus(grace_max)));
        }
    }

    /// Keeps further groups out of a pod that exceeded a limit, because its container is being
    /// destroyed.
    pub(crate) fn pod_limited(&mut self, key: &ExecutorKey) {
        if self.pod(key).is_some() {
            self.executors.update(key, Executor::terminate);
        }
    }
}
