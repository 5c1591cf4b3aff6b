//! LAUNCH of tasks that name an executor, and LAUNCH_GROUP.

use bytes::Bytes;
use mezzo_proto::internal::v1::{RunTask, RunTaskGroup, master_to_agent};
use mezzo_proto::storage::v1::Placement;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::{memory_of, v1};
use mezzo_types::{ExecutorId, Now, TaskId};
use prost::Message;

use super::transaction::AcceptTransaction;
use crate::effect::ViewChange;
use crate::master::Master;
use crate::size;
use crate::tasks::{Executor, ExecutorKey, Task};
use crate::validation::{self, Context, ExecutorContext, RequiredResources};

/// Protobuf tag of the field `TaskInfo.executor`: number 5, length-delimited.
const TASK_INFO_EXECUTOR: u8 = 5 << 3 | 2;

/// A decoded task, and its original encoded bytes if they are available.
pub(super) type ReceivedTask = (v1::TaskInfo, Option<Bytes>);

/// Validated tasks for one executor.
struct ValidatedTasks {
    /// Total size of the ACCEPT's tasks so far, including these tasks.
    task_bytes: usize,
    tasks: Vec<ReceivedTask>,
    executor: v1::ExecutorInfo,
    required: RequiredResources,
}

impl Master {
    /// Validates and launches a task that names an executor, taking the resources of both from the offers.
    pub(super) fn launch_in_executor(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        task: v1::TaskInfo,
        executor: v1::ExecutorInfo,
        bytes: Option<Bytes>,
    ) {
        let length = bytes.as_ref().map_or_else(|| task.encoded_len(), Bytes::len);
        let measured =
            size::executor(&executor).and_then(|()| transaction.measure([(&task, length)]));
        let checked = measured.and_then(|task_bytes| {
            let required = self.check_executor(
                transaction,
                &executor,
                |context, executor_context, is_id_taken| {
                    let context = Context { id_taken: is_id_taken(&task.task_id.value), ..context };
                    validation::executor_task(&task, &executor, &context, &executor_context)
                },
            )?;
            let new_executor = required.executor.as_ref().map(|_| &executor);
            self.frameworks.check_task_budget(&transaction.framework, [&task], new_executor)?;
            Ok((task_bytes, required))
        });
        match checked {
            Ok((task_bytes, required)) => {
                let tasks = vec![(task, bytes)];
                let checked = ValidatedTasks { task_bytes, tasks, executor, required };
                self.launch_checked(transaction, checked, false);
            }
            Err(message) => {
                let (framework, agent) = (&transaction.framework, &transaction.agent);
                let reason = Reason::TaskInvalid;
                self.task_error(now, framework, &task.task_id, agent, reason, &message);
            }
        }
    }

    /// Validates and launches a task group atomically.
    pub(super) fn launch_group(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        group: v1::offer::operation::LaunchGroup,
        bytes: Vec<Bytes>,
    ) {
        let executor = group.executor;
        let tasks = group.task_group.tasks;
        let Some(framework) = self.frameworks.get(&transaction.framework) else { return };
        let Some(agent) = self.agents.get(&transaction.agent) else { return };
        let may_start = framework.may_start(&self.acls, &executor, agent.total());
        let may_run = |task| framework.may_run(&self.acls, task, Some(&executor), agent.total());
        // Check the sizes first, because authorization parses the executor's container once for each task.
        let measured = measure_group(transaction, &tasks, &bytes, &executor);
        let allowed = match &measured {
            Ok(_) => may_start.and_then(|()| tasks.iter().try_for_each(may_run)),
            Err(_) => may_start,
        };
        let checked = match allowed {
            Err(denied) => Err((Reason::TaskGroupUnauthorized, denied.to_string())),
            Ok(()) => measured
                .and_then(|task_bytes| {
                    let required = self.check_executor(
                        transaction,
                        &executor,
                        |context, executor_context, is_id_taken| {
                            validation::task_group(
                                &tasks,
                                &executor,
                                &context,
                                &executor_context,
                                is_id_taken,
                            )
                        },
                    )?;
                    let new_executor = required.executor.as_ref().map(|_| &executor);
                    self.frameworks.check_task_budget(
                        &transaction.framework,
                        &tasks,
                        new_executor,
                    )?;
                    Ok((task_bytes, required))
                })
                .map_err(|message| {
                    (Reason::TaskGroupInvalid, format!("Task group is invalid: {message}"))
                }),
        };
        match checked {
            Ok((task_bytes, required)) => {
                let mut bytes = bytes.into_iter();
                // Every task carries the `ExecutorInfo`, as in Mesos.
                let tasks = tasks.into_iter().map(|mut task| {
                    let mut bytes = bytes.next();
                    if task.executor.is_none() {
                        bytes = bytes.map(|bytes| with_executor(&bytes, &executor));
                        task.executor = Some(executor.clone());
                    }
                    (task, bytes)
                });
                let tasks = tasks.collect();
                let checked = ValidatedTasks { task_bytes, tasks, executor, required };
                self.launch_checked(transaction, checked, true);
            }
            Err((reason, message)) => {
                for task in tasks {
                    let (framework, agent) = (&transaction.framework, &transaction.agent);
                    self.task_error(now, framework, &task.task_id, agent, reason, &message);
                }
            }
        }
    }

    /// Collects the state that is needed to validate an executor and its tasks, and runs the validation function
    /// `check` on it. The last argument of `check` tells whether a task id is already in use.
    fn check_executor(
        &self,
        transaction: &AcceptTransaction,
        executor: &v1::ExecutorInfo,
        check: impl FnOnce(
            Context<'_>,
            ExecutorContext<'_>,
            &dyn Fn(&str) -> bool,
        ) -> Result<RequiredResources, String>,
    ) -> Result<RequiredResources, String> {
        let Some(framework) = self.frameworks.get(&transaction.framework) else {
            return Err("the framework that launches the task has been removed".to_owned());
        };
        let available = transaction.available();
        let context = Context {
            agent: &transaction.agent,
            role: &transaction.role,
            remaining: &available,
            framework_user: &framework.info().user,
            root_submissions: self.config.root_submissions,
            id_taken: false,
        };
        let key: ExecutorKey = (transaction.framework.clone(), (&executor.executor_id).into());
        let existing =
            self.agents.get(&transaction.agent).and_then(|agent| agent.executors().get(&key));
        let executor_context = ExecutorContext {
            framework: &transaction.framework,
            existing: existing.map(|existing| (&existing.info, existing.role.as_str())),
        };
        let is_id_taken = |id: &str| framework.tasks().contains(id);
        check(context, executor_context, &is_id_taken)
    }

    fn launch_checked(
        &mut self,
        transaction: &mut AcceptTransaction,
        checked: ValidatedTasks,
        is_group: bool,
    ) {
        let ValidatedTasks { task_bytes, tasks, executor, required } = checked;
        transaction.task_bytes = task_bytes;
        let Some(framework) = self.frameworks.get(&transaction.framework) else { return };
        let framework_info = Some(framework.info().clone());
        let Some(launch) = self.next_launch_position(&transaction.agent) else { return };
        let launch_executor = required.executor.is_some();
        let executor_id = ExecutorId::from(&executor.executor_id);
        if let Some(resources) = required.executor {
            self.take(transaction, &resources);
            let info = executor.clone();
            let key = (transaction.framework.clone(), executor_id.clone());
            let executor = Executor { info, role: transaction.role.clone(), resources };
            self.add_executor(&transaction.agent, key, executor);
        }
        let kind = if is_group { OperationType::LaunchGroup } else { OperationType::Launch };
        self.statistics.count_operation(&transaction.framework, kind);
        let mut task_infos = Vec::new();
        for ((task, bytes), resources) in tasks.into_iter().zip(required.tasks) {
            self.take(transaction, &resources);
            task_infos.push(bytes.unwrap_or_else(|| task.encode_to_vec().into()));
            let id = TaskId::from(&task.task_id);
            transaction.placements.push(Placement {
                framework_id: transaction.framework.to_string(),
                task_id: id.to_string(),
                agent_id: transaction.agent.to_string(),
                role: transaction.role.clone(),
                resources: resources.to_proto(),
                launch_term: launch.term,
                launch_sequence: launch.sequence,
            });
            let key = (transaction.framework.clone(), id);
            let (agent, role) = (transaction.agent.clone(), transaction.role.clone());
            let mut record = Task::new(key, agent, role, resources, launch);
            record.describe(&task);
            record.executor = Some(executor_id.clone());
            self.place_task(transaction, record, &task);
        }
        let position = Some(launch.into());
        transaction.messages.push(if is_group {
            master_to_agent::Message::RunTaskGroup(Box::new(RunTaskGroup {
                position,
                framework_info,
                executor_info: Some(executor),
                task_infos,
                launch_executor,
                role: transaction.role.clone(),
            }))
        } else {
            let task_info = task_infos.pop().unwrap_or_default();
            master_to_agent::Message::RunTask(Box::new(RunTask {
                position,
                framework_info,
                task_info,
                launch_executor,
                role: transaction.role.clone(),
            }))
        });
    }

    fn place_task(&mut self, transaction: &AcceptTransaction, mut task: Task, info: &v1::TaskInfo) {
        let id = task.id.clone();
        self.agents.insert_task(&transaction.agent, (transaction.framework.clone(), id.clone()));
        task.count(&mut self.statistics);
        self.output.view(ViewChange::Task(task.to_view(Some(info))));
        self.frameworks.insert_task(task);
    }
}

/// Checks the size limits for the tasks of a group and returns the total size of the ACCEPT's tasks. Each task's size
/// includes the executor, because the master adds the executor to tasks that omit it.
fn measure_group(
    transaction: &AcceptTransaction,
    tasks: &[v1::TaskInfo],
    bytes: &[Bytes],
    executor: &v1::ExecutorInfo,
) -> Result<usize, String> {
    size::executor(executor)?;
    let executor_bytes = memory_of(executor);
    transaction.measure(tasks.iter().enumerate().map(|(index, task)| {
        let task_bytes = bytes.get(index).map_or_else(|| task.encoded_len(), Bytes::len);
        let added = if task.executor.is_none() { executor_bytes } else { 0 };
        (task, task_bytes + added)
    }))
}

/// Appends the executor to an encoded TaskInfo, leaving the other bytes unchanged.
fn with_executor(task: &Bytes, executor: &v1::ExecutorInfo) -> Bytes {
    let mut bytes = Vec::with_capacity(task.len() + executor.encoded_len() + 8);
    bytes.extend_from_slice(task);
    bytes.push(TASK_INFO_EXECUTOR);
    bytes.extend(executor.encode_length_delimited_to_vec());
    bytes.into()
}
