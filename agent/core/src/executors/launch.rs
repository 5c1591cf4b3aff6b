//! Launching tasks in an executor. The first launch also starts the executor.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_agent_container::{CommandExit, Workload};
use mezzo_proto::internal::v1::{LaunchPosition, RunTaskGroup};
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, FrameworkId, HasSecrets, Now, Resources, TaskId, is_pod};

use super::queue::Batch;
use super::{Executor, ExecutorKey};
use crate::admission::InvalidLaunch;
use crate::allocation::{allocate, with_framework};
use crate::containers::ContainerOwner;
use crate::core::Core;
use crate::effect::Change;
use crate::input::LinkId;
use crate::problems::has_volume;
use crate::role_shares::TopLevelRole;
use crate::tasks::{Assignment, Failure, ReceivedTask, Task, TaskKey, command_user};

/// The fields that the launch of a single task and the launch of a task group share.
pub(crate) struct ExecutorLaunch {
    pub(crate) framework: Arc<v1::FrameworkInfo>,
    pub(crate) framework_id: FrameworkId,
    pub(crate) executor: v1::ExecutorInfo,
    pub(crate) position: LaunchPosition,
    pub(crate) group: bool,
    /// True if the master expects this launch to start a new executor. The master then already
    /// counts that executor's resources as used.
    pub(crate) launch_executor: bool,
    /// The role to which the resources of this launch are allocated.
    pub(crate) role: String,
    /// The reason why the master could not insert the values of stored secrets.
    pub(crate) secrets_error: Option<String>,
}

/// The executor that receives the tasks.
enum Target {
    Running { container: ContainerId },
    New { user: String },
}

impl ExecutorLaunch {
    fn new_task(&self, ReceivedTask { mut info, raw }: ReceivedTask) -> (TaskKey, Task) {
        let raw = with_framework(&info, raw, &self.framework_id);
        if let Some(executor) = &mut info.executor {
            executor.framework_id.get_or_insert_with(|| (&self.framework_id).into());
        }
        allocate(&mut info.resources, &self.role);

        let key = (self.framework_id.clone(), TaskId::from(&info.task_id));
        let assignment = Assignment {
            executor: (&self.executor.executor_id).into(),
            position: self.position,
            group: self.group,
            delivered: false,
        };
        (key, Task::new(ReceivedTask { info, raw }, Some(assignment)))
    }

    fn validate_pod(&self, tasks: &[ReceivedTask]) -> Result<(), InvalidLaunch> {
        if !self.group || tasks.is_empty() {
            return Err(InvalidLaunch::PodWithoutGroup);
        }
        for ReceivedTask { info, .. } in tasks {
            let command = info.command.as_ref().ok_or(InvalidLaunch::NoCommandInPod)?;
            command_user(Some(command), &self.framework)?;
        }
        Ok(())
    }

    fn invalid(&self, rule: InvalidLaunch) -> Failure {
        let reason = if self.group { Reason::TaskGroupInvalid } else { Reason::TaskInvalid };
        Failure::error(reason, format!("executor '{}': {rule}", self.executor.executor_id.value))
    }
}

impl Core {
    pub(crate) fn run_task_group(&mut self, now: Now, link: LinkId, run: RunTaskGroup) {
        let position = run.position.unwrap_or_default();
        self.identity.advance(position);

        let tasks: Option<Vec<_>> =
            run.task_infos.iter().map(|raw| ReceivedTask::decode(raw)).collect();
        let framework = Arc::new(run.framework_info.unwrap_or_default());
        let framework_id = framework.id.as_ref().map(FrameworkId::from);
        let (Some(tasks), Some(framework_id), Some(executor)) =
            (tasks, framework_id, run.executor_info)
        else {
            self.skip_malformed(link, "received a malformed task group launch");
            return;
        };

        let ids: BTreeSet<_> = tasks.iter().map(|task| &task.info.task_id.value).collect();
        if ids.len() < tasks.len() {
            self.skip_malformed(link, "received a task group with duplicate task ids");
            return;
        }

        let launch = ExecutorLaunch {
            framework,
            framework_id,
            executor,
            position,
            group: true,
            launch_executor: run.launch_executor,
            role: run.role,
            secrets_error: run.secrets_error,
        };
        self.run_in_executor(now, launch, tasks);
    }

    pub(crate) fn run_in_executor(
        &mut self,
        now: Now,
        launch: ExecutorLaunch,
        tasks: Vec<ReceivedTask>,
    ) {
        let key: ExecutorKey = (launch.framework_id.clone(), (&launch.executor.executor_id).into());
        let ids: Vec<TaskId> = tasks.iter().map(|task| (&task.info.task_id).into()).collect();

        // A repeated launch only advances the stored launch position.
        if ids.iter().any(|id| self.tasks.contains(&(key.0.clone(), id.clone()))) {
            self.statistics.launches_repeated += ids.len() as u64;
            self.output.persist(vec![self.identity.last_launch_record()]);
            return;
        }
        self.statistics.launches += ids.len() as u64;

        let target = self
            .validate_launch(&launch, &tasks)
            .and_then(|()| self.choose_target(&key, &launch))
            .and_then(|target| {
                self.admit_to_executor(now, &key, &launch.executor, &tasks).map(|()| target)
            });

        let tasks: Vec<_> = tasks.into_iter().map(|task| launch.new_task(task)).collect();
        let bytes = tasks.iter().map(|(_, task)| task.bytes()).sum();
        let batch = Batch { tasks: ids.clone(), group: launch.group };
        let count = ids.len() + usize::from(launch.launch_executor);
        let role = TopLevelRole::of(&launch.role);
        let admitted = self.check_admission(&key.0, &launch.framework, &role, count, bytes);

        match target.and_then(|target| admitted.map(|()| target)) {
            Ok(Target::New { user }) => self.start_executor(now, &key, launch, user, batch, tasks),
            Ok(Target::Running { container }) => {
                self.executors.update(&key, |executor| executor.enqueue(batch));
                let changes = self.insert_executor_tasks(tasks, &container, &launch.framework);
                self.output.persist(changes);
                match self.pod(&key) {
                    Some(_) => self.launch_queued_groups(&key),
                    None => self.resize_executor(&key),
                }
            }
            Err(failure) => {
                self.reject_launch(now, &key, &launch, tasks, &failure);
                return;
            }
        }

        for id in ids {
            self.publish_task(&(key.0.clone(), id));
        }
    }

    /// Inserts the tasks of a launch. Returns the changes that checkpoint the launch.
    fn insert_executor_tasks(
        &mut self,
        tasks: Vec<(TaskKey, Task)>,
        container: &ContainerId,
        framework: &Arc<v1::FrameworkInfo>,
    ) -> Vec<Change> {
        let mut changes = vec![self.identity.last_launch_record()];
        for (key, mut task) in tasks {
            task.place_in(container.clone(), self.containers.pid(container));
            if let Some(executor) = task.executor_key(&key) {
                let resources = &task.info().resources;
                self.executors.update(&executor, |entry| entry.adopt(key.1.clone(), resources));
            }
            self.insert_task(key.clone(), task, framework.clone());
            self.record_task(&key, &mut changes);
        }
        changes
    }

    fn start_executor(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        launch: ExecutorLaunch,
        user: String,
        batch: Batch,
        tasks: Vec<(TaskKey, Task)>,
    ) {
        let mut info = launch.executor;
        // Fill in the framework id, because a framework may omit it from the `ExecutorInfo`, as in
        // Mesos.
        info.framework_id = Some((&key.0).into());
        // Copy `data`. It shares the buffer of the received message, and would keep that whole
        // buffer in memory.
        info.data = info.data.map(|data| Bytes::copy_from_slice(&data));
        let redacted = info.without_secrets();
        let original = Arc::new(info);
        let redacted = redacted.map_or_else(|| original.clone(), Arc::new);

        let container = self.add_container(ContainerOwner::Executor(key.clone()));
        let mut executor = Executor::with_tasks(redacted, launch.role, container.clone(), batch);
        executor.start_timeout(now, &self.config);
        self.insert_executor(key.clone(), executor, launch.framework.clone());
        let mut changes = self.insert_executor_tasks(tasks, &container, &launch.framework);
        changes.extend(self.container_record(&container));
        self.persist_executor(key, changes);

        self.statistics.executors_launched += 1;
        let resources = self.executor_resources(key);
        self.launch_container(
            container,
            Workload::Executor(original),
            user,
            resources,
            Resources::new(),
        );
        self.publish_executor(key);
    }

    fn validate_launch(
        &self,
        launch: &ExecutorLaunch,
        tasks: &[ReceivedTask],
    ) -> Result<(), Failure> {
        self.check_accepting_tasks(&launch.framework)?;
        if let Some(error) = &launch.secrets_error {
            return Err(Failure::failed(Reason::ContainerLaunchFailed, error));
        }
        let of_tasks = tasks.iter().flat_map(|task| &task.info.resources);
        self.problems.check_launch(has_volume(of_tasks.chain(&launch.executor.resources)))?;
        if is_pod(&launch.executor) {
            launch.validate_pod(tasks).map_err(|rule| launch.invalid(rule))?;
        }

        let check = |field: &str, resources: &[v1::Resource]| {
            let resources = Resources::from_proto(resources).map_err(|error| {
                launch.invalid(InvalidLaunch::Resources { field: field.to_owned(), error })
            })?;
            let Some(unknown) = self.operations.unknown_resources(&resources) else {
                return Ok(());
            };
            let message = format!(
                "executor '{}': {field} include {unknown}, which the agent does not have: the \
                 RESERVE or CREATE operation for these resources failed or never arrived",
                launch.executor.executor_id.value
            );
            Err(Failure::dropped(Reason::ResourcesUnknown, message))
        };

        check("resources", &launch.executor.resources)?;
        for ReceivedTask { info, .. } in tasks {
            check(&format!("resources of task '{}'", info.task_id.value), &info.resources)?;
        }
        Ok(())
    }

    fn choose_target(&self, key: &ExecutorKey, launch: &ExecutorLaunch) -> Result<Target, Failure> {
        let dropped = |message| Err(Failure::dropped(Reason::ExecutorTerminated, message));
        match self.executors.get(key) {
            Some(_) if launch.launch_executor => dropped(
                "The master requested a new executor, but an executor with the same id is still \
                 running; the agent shuts that executor down, so launch the task again",
            ),
            Some(executor) if executor.is_terminating() => dropped("The executor is terminating"),
            Some(executor) => Ok(Target::Running { container: executor.container().clone() }),
            None if !launch.launch_executor => {
                dropped("The executor ended before the task reached it: launch the task again")
            }
            None if launch.executor.command.is_none() && !is_pod(&launch.executor) => {
                Err(launch.invalid(InvalidLaunch::NoCommand))
            }
            None => {
                let user = command_user(launch.executor.command.as_ref(), &launch.framework);
                Ok(Target::New { user: user.map_err(|rule| launch.invalid(rule))? })
            }
        }
    }

    fn reject_launch(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        launch: &ExecutorLaunch,
        tasks: Vec<(TaskKey, Task)>,
        failure: &Failure,
    ) {
        let mut changes = vec![self.identity.last_launch_record()];
        for (task_key, task) in tasks {
            let changes = std::mem::take(&mut changes);
            self.reject_task(now, &task_key, task, launch.framework.clone(), failure, changes);
        }

        if !launch.launch_executor {
            return;
        }
        // The master expected this launch to start an executor, and counts that executor's
        // resources as used until the agent reports its exit. So report an exit now. If an executor
        // with the same id is already running, the master would take the report to mean that
        // executor. In that case shut it down instead, as Mesos does; its exit is then reported.
        if self.executors.contains(key) {
            self.shut_down_executor(now, key);
        } else {
            self.send_executor_exited(key, CommandExit::Unknown);
        }
    }
}
