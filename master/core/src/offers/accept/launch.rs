//! LAUNCH and LAUNCH_GROUP: records valid tasks on their agent, and reports invalid tasks.

use mezzo_proto::internal::v1::{RunTask, RunTaskGroup, master_to_agent};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Now, Position, TaskId};

use super::transaction::AcceptTransaction;
use crate::effect::ViewChange;
use crate::frameworks::Framework;
use crate::master::Master;
use crate::offers::launch::{Launch, LaunchChecker, ValidLaunch};
use crate::refusal::{Refusal, RefusalKind, invalid};
use crate::tasks::{Executor, Task, from_master};

impl Master {
    pub(super) fn launch_checker<'a>(
        &'a self,
        framework: &'a Framework,
        role: &'a str,
    ) -> LaunchChecker<'a> {
        let Self { acls, agents, frameworks, config, .. } = self;
        LaunchChecker {
            acls,
            agents,
            frameworks,
            framework,
            role,
            root_submissions: config.root_submissions,
        }
    }

    /// Checks and records one launch of an ACCEPT.
    pub(super) fn launch(&mut self, now: Now, transaction: &mut AcceptTransaction, launch: Launch) {
        let Some(framework) = self.frameworks.get(&transaction.framework) else { return };
        let available = transaction.available();
        let checker = self.launch_checker(framework, &transaction.role);
        let refusal =
            match checker.check(&launch, &transaction.agent, &available, &mut transaction.launches)
            {
                Ok(required) => {
                    self.record_launch(transaction, ValidLaunch { launch, required });
                    return;
                }
                Err(refusal) => refusal,
            };

        let (reason, refusal) = match (refusal.kind, launch.group_executor.is_some()) {
            (RefusalKind::Denied, false) => (Reason::TaskUnauthorized, refusal),
            (RefusalKind::Denied, true) => (Reason::TaskGroupUnauthorized, refusal),
            (_, false) => (Reason::TaskInvalid, refusal),
            (_, true) => (Reason::TaskGroupInvalid, refusal.context("Task group is invalid")),
        };
        for task in &launch.tasks {
            let framework = &transaction.framework;
            let agent = &transaction.agent;
            self.task_error(now, framework, &task.task_id, agent, reason, &refusal);
        }
    }

    /// Records the tasks and their executor, and adds their placements and the agent's message to
    /// the transaction.
    pub(super) fn record_launch(
        &mut self,
        transaction: &mut AcceptTransaction,
        valid: ValidLaunch,
    ) {
        let Some(position) = self.next_launch_position(&transaction.agent) else { return };
        let framework = transaction.framework.clone();
        let agent = transaction.agent.clone();
        let role = transaction.role.clone();

        if let Some((info, resources)) = valid.new_executor() {
            self.take(transaction, resources);
            let executor =
                Executor { info: info.clone(), role: role.clone(), resources: resources.clone() };
            self.add_executor(&agent, (framework.clone(), (&info.executor_id).into()), executor);
        }

        let ValidLaunch { mut launch, required } = valid;
        let mut task_infos = launch.encode();
        for (info, resources) in launch.tasks.iter().zip(required.tasks) {
            self.take(transaction, &resources);
            let key = (framework.clone(), TaskId::from(&info.task_id));
            self.agents.insert_task(&agent, key.clone());

            let mut task = Task::new(key, agent.clone(), role.clone(), resources, position);
            task.describe(info);
            task.executor =
                launch.executor().map(|executor| ExecutorId::from(&executor.executor_id));

            task.count(&mut self.statistics);
            transaction.placements.push(task.placement());
            self.output.view(ViewChange::Task(task.to_view(Some(info))));
            self.frameworks.insert_task(task);
        }

        let framework_info =
            self.frameworks.get(&framework).map(|framework| framework.info().clone());
        let position = Some(position.into());
        let launch_executor = required.executor.is_some();
        let (kind, message) = if let Some(executor) = launch.group_executor {
            let run = RunTaskGroup {
                position,
                framework_info,
                executor_info: Some(*executor),
                task_infos,
                launch_executor,
                role,
                secrets_error: None,
            };
            (OperationType::LaunchGroup, master_to_agent::Message::RunTaskGroup(Box::new(run)))
        } else {
            let task_info = task_infos.pop().unwrap_or_default();
            let run = RunTask {
                position,
                framework_info,
                task_info,
                launch_executor,
                role,
                secrets_error: None,
            };
            (OperationType::Launch, master_to_agent::Message::RunTask(Box::new(run)))
        };

        self.statistics.count_operation(&framework, kind);
        transaction.messages.push(message);
    }

    /// Rejects a launch that has an operation id. Launches are reported through task statuses
    /// instead.
    pub(super) fn refuse_launch_id(
        &mut self,
        now: Now,
        transaction: &AcceptTransaction,
        operation: &v1::offer::Operation,
    ) {
        let name = operation.r#type().as_str_name();
        let refusal = invalid!(
            "the operation has an 'id', which {name} cannot have: launches are reported through task status updates"
        );

        let launch = operation.launch.iter().flat_map(|l| &l.task_infos);
        let group = operation.launch_group.iter().flat_map(|l| &l.task_group.tasks);
        for (task, reason) in launch
            .map(|task| (task, Reason::TaskInvalid))
            .chain(group.map(|task| (task, Reason::TaskGroupInvalid)))
        {
            let framework = &transaction.framework;
            let agent = &transaction.agent;
            self.task_error(now, framework, &task.task_id, agent, reason, &refusal);
        }
    }

    /// Sends TASK_ERROR for a task that was not launched.
    pub(super) fn task_error(
        &mut self,
        now: Now,
        framework: &FrameworkId,
        task: &v1::TaskId,
        agent: &AgentId,
        reason: Reason,
        refusal: &Refusal,
    ) {
        let description = format!("LAUNCH task '{}' on {agent}", task.value);
        self.audit(framework, description, Err(refusal));
        let state = TaskState::TaskError;
        let task = TaskId::from(task);
        let status = from_master(now, &task, Some(agent), state, Some(reason), &refusal.message);
        self.statistics.task_moved(None, Some(state as i32));
        self.statistics.task_moved(Some(state as i32), None);
        self.statistics.task_ended(framework, &status);
        self.send_status(framework, status, Position(0));
    }
}
