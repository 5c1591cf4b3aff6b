//! LAUNCH: validates tasks, takes their resources from the offers and records the tasks on their agent.

use bytes::Bytes;
use mezzo_proto::internal::v1::{RunTask, master_to_agent};
use mezzo_proto::storage::v1::Placement;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, FrameworkId, Now, Position, TaskId};
use prost::Message;

use super::transaction::AcceptTransaction;
use crate::effect::ViewChange;
use crate::master::Master;
use crate::tasks::{Task, from_master};
use crate::validation;

impl Master {
    /// Validates and launches one task, taking its resources from the offers.
    pub(super) fn launch(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        task: v1::TaskInfo,
        bytes: Option<Bytes>,
    ) {
        let Some(framework) = self.frameworks.get(&transaction.framework) else { return };
        let Some(agent) = self.agents.get(&transaction.agent) else { return };
        if let Err(denied) = framework.may_run(&self.acls, &task, None, agent.total()) {
            let (reason, message) = (Reason::TaskUnauthorized, denied.to_string());
            let (framework, agent) = (&transaction.framework, &transaction.agent);
            return self.task_error(now, framework, &task.task_id, agent, reason, &message);
        }
        if let (Some(executor), None) = (&task.executor, &task.command) {
            let executor = executor.clone();
            return self.launch_in_executor(now, transaction, task, executor, bytes);
        }
        let id = TaskId::from(&task.task_id);
        let context = validation::Context {
            agent: &transaction.agent,
            role: &transaction.role,
            remaining: &transaction.available(),
            framework_user: &framework.info().user,
            root_submissions: self.config.root_submissions,
            id_taken: framework.tasks().contains(&id),
        };
        let length = bytes.as_ref().map_or_else(|| task.encoded_len(), Bytes::len);
        let checked = transaction.measure([(&task, length)]);
        let checked = checked.and_then(|total| {
            let required = validation::task_info(&task, &context)?;
            self.frameworks.check_task_budget(&transaction.framework, [&task], None)?;
            Ok((total, required))
        });
        let (task_bytes, required) = match checked {
            Ok(checked) => checked,
            Err(message) => {
                let reason = Reason::TaskInvalid;
                let (framework, agent) = (&transaction.framework, &transaction.agent);
                self.task_error(now, framework, &task.task_id, agent, reason, &message);
                return;
            }
        };
        let framework_info = framework.info().clone();
        transaction.task_bytes = task_bytes;
        self.take(transaction, &required);
        let Some(launch) = self.next_launch_position(&transaction.agent) else { return };
        self.agents.insert_task(&transaction.agent, (transaction.framework.clone(), id.clone()));
        transaction.placements.push(Placement {
            framework_id: transaction.framework.to_string(),
            task_id: id.to_string(),
            agent_id: transaction.agent.to_string(),
            role: transaction.role.clone(),
            resources: required.to_proto(),
            launch_term: launch.term,
            launch_sequence: launch.sequence,
        });
        let task_info = bytes.unwrap_or_else(|| task.encode_to_vec().into());
        transaction.messages.push(master_to_agent::Message::RunTask(Box::new(RunTask {
            position: Some(launch.into()),
            framework_info: Some(framework_info),
            task_info,
            launch_executor: false,
            role: transaction.role.clone(),
        })));
        let key = (transaction.framework.clone(), id);
        let mut record =
            Task::new(key, transaction.agent.clone(), transaction.role.clone(), required, launch);
        record.describe(&task);
        record.count(&mut self.statistics);
        self.statistics.count_operation(&transaction.framework, OperationType::Launch);
        self.output.view(ViewChange::Task(record.to_view(Some(&task))));
        self.frameworks.insert_task(record);
    }

    /// Rejects a launch that has an operation id. Launches are reported through task statuses instead.
    pub(super) fn refuse_launch_id(
        &mut self,
        now: Now,
        transaction: &AcceptTransaction,
        operation: &v1::offer::Operation,
    ) {
        let name = operation.r#type().as_str_name();
        let message = format!(
            "the operation has an 'id', which {name} cannot have: launches are reported through task status updates"
        );
        let launch = operation.launch.iter().flat_map(|l| &l.task_infos);
        let group = operation.launch_group.iter().flat_map(|l| &l.task_group.tasks);
        for (task, reason) in launch
            .map(|task| (task, Reason::TaskInvalid))
            .chain(group.map(|task| (task, Reason::TaskGroupInvalid)))
        {
            let (framework, agent) = (&transaction.framework, &transaction.agent);
            self.task_error(now, framework, &task.task_id, agent, reason, &message);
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
        message: &str,
    ) {
        let description = format!("LAUNCH task '{}' on {agent}", task.value);
        self.audit(framework, description, Err(message));
        let state = TaskState::TaskError;
        let status =
            from_master(now, &TaskId::from(task), Some(agent), state, Some(reason), message);
        self.statistics.task_moved(None, Some(state as i32));
        self.statistics.task_moved(Some(state as i32), None);
        self.statistics.task_ended(framework, &status);
        self.send_status(framework, status, Position(0));
    }
}
