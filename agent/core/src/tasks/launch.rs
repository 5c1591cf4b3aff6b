//! Accepting and rejecting launches.

use std::sync::Arc;

use mezzo_agent_container::Workload;
use mezzo_proto::internal::v1::RunTask;
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{FrameworkId, Now, Resources, TaskId};

use super::{Failure, ReceivedTask, Task, TaskKey};
use crate::admission::InvalidLaunch;
use crate::allocation::allocate;
use crate::containers::ContainerOwner;
use crate::core::Core;
use crate::effect::Change;
use crate::executors::ExecutorLaunch;
use crate::input::LinkId;
use crate::problems::has_volume;
use crate::role_shares::TopLevelRole;
use crate::updates::UpdateOwner;
use crate::views;

/// The settings of a valid command task.
struct ValidCommand {
    user: String,
    resources: Resources,
    viewed_volumes: Resources,
}

impl Core {
    /// Launches a task, unless the launch is a duplicate.
    pub(crate) fn run_task(&mut self, now: Now, link: LinkId, run: RunTask) {
        let position = run.position.unwrap_or_default();
        self.identity.advance(position);

        let framework = Arc::new(run.framework_info.unwrap_or_default());
        let framework_id = framework.id.as_ref().map(FrameworkId::from);
        let (Some(mut task), Some(framework_id)) =
            (ReceivedTask::decode(&run.task_info), framework_id)
        else {
            self.skip_malformed(link, "received a malformed launch");
            return;
        };

        if let (Some(executor), None) = (&task.info.executor, &task.info.command) {
            let launch = ExecutorLaunch {
                framework,
                framework_id,
                executor: executor.clone(),
                position,
                group: false,
                launch_executor: run.launch_executor,
                role: run.role,
                secrets_error: run.secrets_error,
            };
            self.run_in_executor(now, launch, vec![task]);
            return;
        }

        allocate(&mut task.info.resources, &run.role);
        let key = (framework_id, TaskId::from(&task.info.task_id));
        self.run_command(now, key, task, framework, run.secrets_error.as_deref());
    }

    fn run_command(
        &mut self,
        now: Now,
        key: TaskKey,
        mut received: ReceivedTask,
        framework: Arc<v1::FrameworkInfo>,
        secrets_error: Option<&str>,
    ) {
        let mut changes = vec![self.identity.last_launch_record()];
        if self.tasks.contains(&key) {
            self.statistics.launches_repeated += 1;
            self.output.persist(changes);
            return;
        }
        self.statistics.launches += 1;

        let validated = self
            .validate_command(&key.1, &received.info, &framework, secrets_error)
            .and_then(|valid| self.lending.admit(now, &valid.resources).map(|()| valid));
        // Only an executor can read `TaskInfo.data`, so a command task does not need it.
        received.drop_data();
        let mut task = Task::new(received, None);
        let workload = Workload::Task(task.deliver().info);

        let admitted =
            self.check_admission(&key.0, &framework, task.top_level_role(), 1, task.bytes());
        let ValidCommand { user, resources, viewed_volumes } = match (validated, admitted) {
            (Ok(valid), Ok(())) => valid,
            (Err(failure), _) | (_, Err(failure)) => {
                self.reject_task(now, &key, task, framework, &failure, changes);
                return;
            }
        };

        let container = self.add_container(ContainerOwner::Task(key.clone()));
        task.place_in(container.clone(), None);
        self.insert_task(key.clone(), task, framework);
        if !is_on(Bug::AgentLaunchesBeforeCheckpoint) {
            changes.extend(self.container_record(&container));
        }

        // As in Mesos, the task stays in TASK_STAGING until its process starts, also while its URIs
        // are being fetched. So no status update is sent yet.
        self.persist_task(&key, changes);
        self.publish_task(&key);
        self.launch_container(container, workload, user, resources, viewed_volumes);
    }

    fn validate_command(
        &self,
        id: &TaskId,
        info: &v1::TaskInfo,
        framework: &v1::FrameworkInfo,
        secrets_error: Option<&str>,
    ) -> Result<ValidCommand, Failure> {
        self.check_accepting_tasks(framework)?;
        if let Some(error) = secrets_error {
            return Err(Failure::failed(Reason::ContainerLaunchFailed, error));
        }

        let viewed_volumes = views::authorize(info, framework, self.operations.total())?;
        self.problems.check_launch(!viewed_volumes.is_empty() || has_volume(&info.resources))?;

        let invalid = |rule: InvalidLaunch| {
            Failure::error(Reason::TaskInvalid, format!("task '{id}': {rule}"))
        };
        if info.executor.is_some() {
            return Err(invalid(InvalidLaunch::CommandAndExecutor));
        }
        let command = info.command.as_ref().ok_or_else(|| invalid(InvalidLaunch::NoCommand))?;

        let resources = Resources::from_proto(&info.resources).map_err(|error| {
            invalid(InvalidLaunch::Resources { field: "resources".to_owned(), error })
        })?;
        if let Some(unknown) = self.operations.unknown_resources(&resources) {
            let message = format!(
                "task '{id}' requires {unknown}, which the agent does not have: the RESERVE or \
                 CREATE operation for these resources failed or never arrived"
            );
            return Err(Failure::dropped(Reason::ResourcesUnknown, message));
        }

        let user = command_user(Some(command), framework).map_err(invalid)?;
        Ok(ValidCommand { user, resources, viewed_volumes })
    }

    pub(crate) fn check_accepting_tasks(
        &self,
        framework: &v1::FrameworkInfo,
    ) -> Result<(), Failure> {
        if self.departure.has_begun() {
            let message = "the agent is leaving the cluster";
            return Err(Failure::dropped(Reason::AgentRemoved, message));
        }
        if self.drain.is_active() {
            let message = "the task arrived while the agent was draining";
            return Err(Failure::dropped(Reason::AgentDraining, message));
        }
        self.check_shutdown(framework)
    }

    /// Checks that a launch keeps the framework's user, and stays within its limits on
    /// unacknowledged status updates, memory and tasks. The launch adds `count` tasks and
    /// executors, which take `bytes` of memory in total.
    pub(crate) fn check_admission(
        &self,
        framework: &FrameworkId,
        info: &v1::FrameworkInfo,
        role: &TopLevelRole,
        count: usize,
        bytes: usize,
    ) -> Result<(), Failure> {
        let owner = UpdateOwner { principal: info.principal.as_deref(), role };
        self.frameworks.check_user(framework, info)?;
        self.updates.check_capacity(framework, owner)?;
        self.frameworks.check_memory(framework, info, role, bytes)?;
        Ok(self.frameworks.check_count(framework, info, role, count)?)
    }

    /// Ends a task that cannot run, and checkpoints `changes` with it.
    pub(crate) fn reject_task(
        &mut self,
        now: Now,
        key: &TaskKey,
        mut task: Task,
        framework: Arc<v1::FrameworkInfo>,
        failure: &Failure,
        mut changes: Vec<Change>,
    ) {
        let role = task.top_level_role().clone();
        task.shrink(|bytes| self.frameworks.check_memory(&key.0, &framework, &role, bytes).is_ok());
        let within_task_limit = self.frameworks.check_count(&key.0, &framework, &role, 1).is_ok();
        self.insert_task(key.clone(), task, framework);

        let status = self.failure_status(now, key, failure);
        let owner = UpdateOwner { principal: self.frameworks.principal(&key.0), role: &role };
        if within_task_limit && self.updates.check_capacity(&key.0, owner).is_ok() {
            self.report(now, key, status, changes);
            return;
        }

        // The framework has reached its limit of tasks or unacknowledged updates, so send this
        // rejection once without storing it. Otherwise a framework that never acknowledges could
        // pile up rejections without limit. If the update is lost, the master ends the task when
        // the agent next registers without it.
        changes.extend(self.remove_task(key));
        self.output.persist(changes);
        self.send_status_once(key, status, self.output.position());
    }
}

/// Returns the user that a command runs as. The default is the framework's user.
pub(crate) fn command_user(
    command: Option<&v1::CommandInfo>,
    framework: &v1::FrameworkInfo,
) -> Result<String, InvalidLaunch> {
    match command.and_then(|command| command.user.as_deref()).unwrap_or(&framework.user) {
        "" => Err(InvalidLaunch::NoUser),
        user => Ok(user.to_owned()),
    }
}
