//! Authorizes and validates a launch without changing the master's state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mezzo_authorization::{AccessDenied, Acls};
use mezzo_proto::{memory_of, v1};
use mezzo_types::{AgentId, ExecutorId, Resources, TaskId};
use prost::Message;

use super::{Launch, ValidLaunch};
use crate::agents::Agents;
use crate::frameworks::{Framework, Frameworks};
use crate::refusal::{Refusal, invalid, too_large};
use crate::size::{self, ACCEPT_BYTES_MAX};
use crate::tasks::Executor;
use crate::validation::{self, Context, ExecutorContext, RequiredResources};

/// The valid launches that precede a launch in its call.
#[derive(Default)]
pub(in crate::offers) struct EarlierLaunches {
    count: usize,
    /// Total size of the tasks, as they are sent to agents.
    task_bytes: usize,
    /// The tasks and executors that the master's tables do not list yet.
    tasks: BTreeSet<TaskId>,
    executors: BTreeMap<(AgentId, ExecutorId), v1::ExecutorInfo>,
}

/// Checks the launches of one framework in one role.
pub(in crate::offers) struct LaunchChecker<'a> {
    pub(in crate::offers) acls: &'a Acls,
    pub(in crate::offers) agents: &'a Agents,
    pub(in crate::offers) frameworks: &'a Frameworks,
    pub(in crate::offers) framework: &'a Framework,
    pub(in crate::offers) role: &'a str,
    pub(in crate::offers) root_submissions: bool,
}

impl LaunchChecker<'_> {
    /// Returns the part of `available` that the launch needs, and adds the size of the launch to
    /// `earlier`.
    pub(in crate::offers) fn check(
        &self,
        launch: &Launch,
        agent: &AgentId,
        available: &Resources,
        earlier: &mut EarlierLaunches,
    ) -> Result<RequiredResources, Refusal> {
        // Check the sizes first, because authorization parses the executor's container once for
        // each task.
        let task_bytes = self.measure(launch, earlier)?;
        self.authorize(launch, agent)?;
        let required = self.validate(launch, agent, available, earlier)?;

        let new_executor = if required.executor.is_some() { launch.executor() } else { None };
        self.frameworks.check_task_budget(
            self.framework.id(),
            self.role,
            &launch.tasks,
            new_executor,
        )?;

        earlier.count += 1;
        earlier.task_bytes = task_bytes;
        Ok(required)
    }

    /// Makes later checks treat the tasks and the executor of a launch as existing, although they
    /// are not recorded yet.
    pub(in crate::offers) fn assume_recorded(
        &self,
        valid: &ValidLaunch,
        agent: &AgentId,
        earlier: &mut EarlierLaunches,
    ) {
        earlier.tasks.extend(valid.launch.tasks.iter().map(|task| TaskId::from(&task.task_id)));
        if let Some((info, resources)) = valid.new_executor() {
            let normalized = Executor::normalized(info, self.framework.id(), resources);
            earlier.executors.insert((agent.clone(), (&info.executor_id).into()), normalized);
        }
    }

    /// Checks the size limits for each task and for the whole call. Returns the size of the call's
    /// tasks so far.
    fn measure(&self, launch: &Launch, earlier: &EarlierLaunches) -> Result<usize, Refusal> {
        if let Some(executor) = launch.executor() {
            size::executor(executor)?;
        }

        let info_bytes = self.framework.info_bytes();
        if earlier.count * info_bytes > ACCEPT_BYTES_MAX {
            return Err(too_large!(
                "this call has too many launches: each launch carries a copy of the \
                 framework_info ({info_bytes} bytes), and the copies may total at most \
                 {ACCEPT_BYTES_MAX} bytes; launch the remaining tasks with another call"
            ));
        }

        // The master adds a group's executor to the tasks that omit it.
        let executor_bytes = launch.group_executor.as_deref().map_or(0, memory_of);
        let mut total = earlier.task_bytes;
        for (index, task) in launch.tasks.iter().enumerate() {
            let bytes = launch.encoded.get(index).map_or_else(|| task.encoded_len(), Bytes::len);
            let bytes = bytes + if task.executor.is_none() { executor_bytes } else { 0 };
            size::task(task, bytes)?;
            total += bytes;
        }

        if total > ACCEPT_BYTES_MAX {
            return Err(too_large!(
                "the tasks of this call have {total} bytes: they may have at most \
                 {ACCEPT_BYTES_MAX} together; launch the remaining tasks with another call"
            ));
        }
        Ok(total)
    }

    fn authorize(&self, launch: &Launch, agent: &AgentId) -> Result<(), AccessDenied> {
        let nothing = Resources::new();
        let total = self.agents.get(agent).map_or(&nothing, |agent| agent.total());

        let executor = launch.group_executor.as_deref();
        if let Some(executor) = executor {
            self.framework.may_start(self.acls, self.role, executor, total)?;
        }
        for task in &launch.tasks {
            self.framework.may_run(self.acls, self.role, task, executor, total)?;
        }
        Ok(())
    }

    fn validate(
        &self,
        launch: &Launch,
        agent: &AgentId,
        available: &Resources,
        earlier: &EarlierLaunches,
    ) -> Result<RequiredResources, Refusal> {
        let is_taken = |id: &str| self.framework.tasks().contains(id) || earlier.tasks.contains(id);
        let context = Context {
            agent,
            role: self.role,
            remaining: available,
            framework_user: &self.framework.info().user,
            root_submissions: self.root_submissions,
            id_taken: false,
        };
        let executor_context = ExecutorContext {
            framework: self.framework.id(),
            existing: launch.executor().and_then(|executor| {
                self.find_executor(agent, (&executor.executor_id).into(), earlier)
            }),
        };

        if let Some(executor) = &launch.group_executor {
            return validation::task_group(
                &launch.tasks,
                executor,
                &context,
                &executor_context,
                is_taken,
            );
        }

        let task = launch.tasks.first().ok_or_else(|| invalid!("the launch has no task"))?;
        let context = Context { id_taken: is_taken(&task.task_id.value), ..context };
        match launch.executor() {
            Some(executor) => {
                validation::executor_task(task, executor, &context, &executor_context)
            }
            None => Ok(RequiredResources {
                tasks: vec![validation::task_info(task, &context)?],
                executor: None,
            }),
        }
    }

    /// Returns the description and the role of an existing executor.
    fn find_executor<'a>(
        &'a self,
        agent: &AgentId,
        id: ExecutorId,
        earlier: &'a EarlierLaunches,
    ) -> Option<(&'a v1::ExecutorInfo, &'a str)> {
        if let Some(info) = earlier.executors.get(&(agent.clone(), id.clone())) {
            return Some((info, self.role));
        }
        let executor =
            self.agents.get(agent)?.executors().get(&(self.framework.id().clone(), id))?;
        Some((&executor.info, &executor.role))
    }
}
