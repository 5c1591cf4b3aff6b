//! Containers: launching them, and routing their events to the task or executor that owns them.

mod launch_waits;
mod orphans;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_agent_container::{
    CommandExit, ContainerEvent, ContainerSpec, LaunchStage, Limitation, ObservedState, Workload,
    short_principal,
};
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, MesosPhrase, Now, Resource, Resources};

pub(crate) use self::orphans::Orphans;
pub(crate) use self::table::{ContainerOwner, Containers, Process};
use crate::core::Core;
use crate::effect::{Change, Effect};
use crate::identity::Startup;
use crate::operations::OperationError;
use crate::tasks::{Failure, KillCause};

/// Maximum grace period of a container that exceeds a limit. A task chooses its own grace period,
/// and could otherwise keep its excess forever.
const LIMITED_GRACE_MAX: Duration = Duration::from_secs(600);

impl Core {
    pub(crate) fn add_container(&mut self, owner: ContainerOwner) -> ContainerId {
        let id = ContainerId::from(self.ids.next_uuid().to_string());
        self.containers.add(id.clone(), owner);
        id
    }

    /// Asks the I/O shell to launch a container, once all earlier checkpoint writes are durable.
    pub(crate) fn launch_container(
        &mut self,
        id: ContainerId,
        workload: Workload,
        user: String,
        resources: Resources,
        viewed_volumes: Resources,
    ) {
        let Some((framework_id, executor_id)) = self.containers.executor_key(&id) else { return };
        let Some(framework) = self.frameworks.info(&framework_id).cloned() else { return };

        let agent_id = self.identity.id().cloned().unwrap_or_default().into();
        let spec = ContainerSpec {
            container_id: id.clone(),
            agent_id,
            framework_id,
            framework,
            executor_id,
            workload,
            user,
            resources: resources.clone(),
            viewed_volumes,
        };

        let launch = Effect::Launch { spec: Box::new(spec), after: self.output.position() };
        self.lending.submit(&id, &resources, launch, &mut self.output);
    }

    pub(crate) fn container_record(&self, id: &ContainerId) -> Option<Change> {
        let resources = match self.containers.owner(id)? {
            ContainerOwner::Task(key) => self
                .tasks
                .get(key)
                .map(|task| task.spec().resources_for_record())
                .unwrap_or_default(),
            // Use the executor's summed resources, so that a volume that several tasks share is
            // recorded only once.
            ContainerOwner::Executor(key) => {
                self.executor_resources(key).iter().map(Resource::to_proto).collect()
            }
        };

        let mut record = self.containers.record(id, &self.config.boot_id, resources)?;
        if let Some(framework) = self.frameworks.info(&record.framework_id.as_str().into()) {
            record.principal = short_principal(framework);
        }
        Some(Change::PutContainer(Box::new(record)))
    }

    pub(crate) fn persist_container(&mut self, id: &ContainerId) {
        self.output.persist(Vec::from_iter(self.container_record(id)));
    }

    pub(crate) fn container_event(&mut self, now: Now, event: ContainerEvent) {
        match event {
            ContainerEvent::Pulling { container, progress } => {
                self.container_pulling(now, &container, &progress);
            }
            ContainerEvent::Pulled { container, image } => {
                self.container_pulled(now, &container, image);
            }
            ContainerEvent::Attached { container, networks } => {
                self.containers.set_networks(&container, networks);
            }
            ContainerEvent::AwaitsPeers { container, name } => {
                self.container_awaits_peers(now, &container, &name);
            }
            ContainerEvent::Labelled { container, labels } => {
                self.containers.set_plugin_labels(&container, labels);
            }
            ContainerEvent::Started { container, pid, start_time_ticks } => {
                self.container_started(now, &container, Process { pid, start_time_ticks });
            }
            ContainerEvent::LaunchFailed { container, stage, message } => {
                self.container_launch_failed(now, &container, stage, &message);
            }
            ContainerEvent::Updated { container, resize_seq } => {
                match self.live_owner(&container) {
                    Some(ContainerOwner::Executor(key)) => self.executor_resized(&key, resize_seq),
                    Some(ContainerOwner::Task(key)) => self.task_resized(now, &key, Ok(())),
                    None => {}
                }
            }
            ContainerEvent::UpdateFailed { container, message } => {
                match self.live_owner(&container) {
                    Some(ContainerOwner::Executor(key)) => {
                        self.executor_resize_failed(&key, &message);
                    }
                    Some(ContainerOwner::Task(key)) => {
                        self.task_resized(now, &key, Err(OperationError::Host { message }));
                    }
                    None => {}
                }
            }
            ContainerEvent::UpdateRefused { container, resize_seq, message } => {
                if let Some(ContainerOwner::Executor(key)) = self.live_owner(&container) {
                    self.executor_resize_refused(now, &key, resize_seq, &message);
                }
            }
            ContainerEvent::StopRequested { container, limitation } => {
                self.container_must_stop(now, &container, limitation);
            }
            ContainerEvent::Limited { container, limitation } => {
                self.container_limited(&container, limitation);
            }
            ContainerEvent::Checked { container, kind, outcome } => {
                if let Some(ContainerOwner::Task(key)) = self.live_owner(&container) {
                    self.check_finished(now, &key, kind, &outcome);
                }
            }
            ContainerEvent::PauseEnded { container, result } => {
                self.containers.end_pause(&container, result, &mut self.output);
            }
            ContainerEvent::Reported { container, data } => {
                self.containers.set_report(&container, data);
            }
            ContainerEvent::ExitDelayed { container, exit, message } => {
                self.container_exit_delayed(now, &container, exit, &message);
            }
            ContainerEvent::Exited { container, exit } => {
                self.container_exited(now, &container, exit);
            }
            ContainerEvent::Destroyed { container } => self.container_destroyed(now, &container),
        }
    }

    /// Returns the task or executor that runs in the container, or `None` if that task or executor
    /// has ended.
    pub(crate) fn live_owner(&self, id: &ContainerId) -> Option<ContainerOwner> {
        let owner = self.containers.owner(id)?;
        (owner.current_container(&self.tasks, &self.executors) == Some(id)).then(|| owner.clone())
    }

    pub(crate) fn container_started(&mut self, now: Now, id: &ContainerId, process: Process) {
        self.containers.set_started(id, process);
        let Some(record) = self.container_record(id) else { return };
        match self.live_owner(id) {
            Some(ContainerOwner::Task(key)) => {
                self.command_started(now, &key, process.pid, vec![record]);
            }
            Some(ContainerOwner::Executor(key)) => {
                self.output.persist(vec![record]);
                self.executor_started(&key, process.pid);
            }
            None => self.output.persist(vec![record]),
        }
    }

    pub(crate) fn container_launch_failed(
        &mut self,
        now: Now,
        id: &ContainerId,
        stage: LaunchStage,
        cause: &str,
    ) {
        if self.containers.contains(id) {
            self.statistics.container_launch_errors += 1;
            self.end_unstarted_owner(now, id, stage, cause);
            self.containers.destroy(id, &mut self.output);
        }
    }

    /// Stops the task or executor of a container with its grace period, but within `grace_max`.
    pub(crate) fn stop_owner(&mut self, now: Now, id: &ContainerId, grace_max: Duration) {
        match self.live_owner(id) {
            Some(ContainerOwner::Task(_)) if grace_max.is_zero() => {
                self.containers.destroy(id, &mut self.output);
            }
            Some(ContainerOwner::Task(key)) => {
                let grace = self.kill_grace(&key).min(grace_max);
                self.kill_task(now, &key, Some(grace), KillCause::Requested);
            }
            Some(ContainerOwner::Executor(key)) => {
                self.shut_down_executor_within(now, &key, grace_max);
            }
            None => {}
        }
    }

    fn record_limitation(&mut self, id: &ContainerId, limitation: Limitation) {
        // Checkpoint the limitation first. Destroying the container removes the kernel's evidence,
        // such as the cgroup's count of OOM kills, and the agent may crash before it has
        // checkpointed the terminal update.
        if self.live_owner(id).is_some() && self.containers.limitation(id).is_none() {
            self.containers.set_limitation(id, limitation);
            self.persist_container(id);
        }
    }

    fn container_must_stop(&mut self, now: Now, id: &ContainerId, limitation: Limitation) {
        self.record_limitation(id, limitation);
        if let Some(ContainerOwner::Executor(key)) = self.live_owner(id) {
            self.shut_down_pod_within(now, &key, LIMITED_GRACE_MAX);
        }
        self.stop_owner(now, id, LIMITED_GRACE_MAX);
    }

    fn container_limited(&mut self, id: &ContainerId, limitation: Limitation) {
        self.record_limitation(id, limitation);
        if let Some(ContainerOwner::Executor(key)) = self.live_owner(id) {
            self.pod_limited(&key);
        }
        self.containers.destroy(id, &mut self.output);
    }

    /// Destroys a recovered container if it has exceeded a limit, according to its checkpoint
    /// record or to what the restarted agent `observed`.
    pub(crate) fn recover_limitation(&mut self, id: &ContainerId, observed: Option<Limitation>) {
        if let Some(limitation) = observed.or_else(|| self.containers.limitation(id).cloned()) {
            self.container_limited(id, limitation);
        }
    }

    fn container_exit_delayed(
        &mut self,
        now: Now,
        id: &ContainerId,
        exit: CommandExit,
        message: &str,
    ) {
        match self.live_owner(id) {
            Some(ContainerOwner::Task(key)) => self.task_end_delayed(now, &key, exit, message),
            Some(ContainerOwner::Executor(key)) => {
                // The exit status of an executor says nothing about its tasks.
                for task in self.executors.task_keys(&key) {
                    self.task_end_delayed(now, &task, CommandExit::Unknown, message);
                }
            }
            None => {}
        }
    }

    pub(crate) fn container_exited(&mut self, now: Now, id: &ContainerId, exit: CommandExit) {
        self.end_owner(now, id, exit);
        // The command has exited. Destroy the container to kill leftover processes and remove its
        // cgroups.
        self.containers.destroy(id, &mut self.output);
    }

    fn container_destroyed(&mut self, now: Now, id: &ContainerId) {
        if !self.containers.contains(id) {
            self.orphans.remove(id, &mut self.output);
            self.register_if_ready();
            return;
        }

        // The container sends no events after `Destroyed`. If its task or executor is still live,
        // end it now.
        if self.containers.pid(id).is_some() {
            self.end_owner(now, id, CommandExit::Unknown);
        } else {
            let cause = "the container was destroyed before its command started";
            self.end_unstarted_owner(now, id, LaunchStage::Launch, cause);
        }

        self.containers.remove(id, &mut self.output);
        if let Some(ContainerOwner::Executor(key)) =
            id.parent().and_then(|pod| self.live_owner(&pod))
        {
            self.destroy_pod_if_empty(&key);
        }
        self.finish_departure_if_idle();
    }

    fn end_owner(&mut self, now: Now, id: &ContainerId, exit: CommandExit) {
        self.lending.remove(id);
        match self.live_owner(id) {
            Some(ContainerOwner::Task(key)) => self.command_exited(now, &key, exit),
            Some(ContainerOwner::Executor(key)) => self.executor_exited(now, &key, exit),
            None => {}
        }
    }

    fn end_unstarted_owner(&mut self, now: Now, id: &ContainerId, stage: LaunchStage, cause: &str) {
        self.lending.remove(id);
        let failure = match self.containers.limitation(id) {
            Some(limitation) => Failure::limited(limitation),
            None => Failure::failed(
                Reason::ContainerLaunchFailed,
                format!("{}: {cause}", MesosPhrase::LaunchFailed),
            ),
        };

        match self.live_owner(id) {
            Some(ContainerOwner::Task(key)) => {
                self.command_launch_failed(now, &key, stage, &failure);
            }
            Some(ContainerOwner::Executor(key)) => {
                self.executors.update(&key, |executor| executor.fail(failure));
                self.executor_exited(now, &key, CommandExit::Unknown);
            }
            None => {}
        }
    }

    /// Restores a container from its checkpoint record, if it was created during this boot and
    /// under the current agent id. Any other container that still exists on the host is later
    /// destroyed as an orphan.
    pub(crate) fn recover_container(
        &mut self,
        record: ContainerRecord,
        startup: Startup,
        observed: &BTreeMap<ContainerId, ObservedState>,
    ) {
        if startup == Startup::Restart && record.boot_id == self.config.boot_id {
            return self.containers.recover(record);
        }
        let id = ContainerId::from(record.container_id);
        if !observed.contains_key(&id) {
            self.output.persist(vec![Change::DeleteContainer(id)]);
        }
    }

    /// Destroys the containers that no live task or executor uses. This covers the containers in
    /// the checkpoint, and the containers that were only found on the host (`observed`).
    pub(crate) fn destroy_orphans(&mut self, observed: &BTreeMap<ContainerId, ObservedState>) {
        self.containers.destroy_unused(&self.tasks, &self.executors, &mut self.output);
        for id in observed.keys().filter(|id| !self.containers.contains(id)) {
            self.orphans.destroy(id, &mut self.output);
        }
    }
}
