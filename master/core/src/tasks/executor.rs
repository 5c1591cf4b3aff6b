//! The master's records of executors and their resources.
//!
//! An executor is tracked from its launch until its agent reports its exit or registers without it.
//! Executors are not in the registry; a new leader learns them from the agents. Command tasks have
//! no executor.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::internal::v1::{
    AgentExecutor, ExecutorExited, ExecutorMessage, ShutdownExecutor, master_to_agent,
};
use mezzo_proto::v1::scheduler::{Event, call, event};
use mezzo_proto::{memory_of, v1};
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Now, Position, Resources, restore_references};

use crate::agents::Agent;
use crate::effect::ViewChange;
use crate::frameworks::Framework;
use crate::invariants::Violation;
use crate::master::Master;
use crate::size;
use crate::tasks::{reported_resources, reported_role, without_secrets};

pub(crate) type ExecutorKey = (FrameworkId, ExecutorId);

/// An executor on an agent.
#[derive(Debug)]
pub(crate) struct Executor {
    /// The `ExecutorInfo`, in the form that `Executor::normalized` returns.
    pub(crate) info: v1::ExecutorInfo,
    /// Allocation role of the resources.
    pub(crate) role: String,
    pub(crate) resources: Resources,
}

impl Executor {
    /// Returns the number of bytes that the executor counts against its principal's memory budget.
    pub(crate) fn bytes(&self) -> usize {
        memory_of(&self.info) + size::of_held_role(&self.role)
    }

    /// Returns the form in which ExecutorInfos are stored and compared: with `framework_id` set,
    /// resources merged and secrets removed. Secrets cannot be compared, because a new leader
    /// learns executors from the agents without their secrets.
    pub(crate) fn normalized(
        info: &v1::ExecutorInfo,
        framework: &FrameworkId,
        resources: &Resources,
    ) -> v1::ExecutorInfo {
        let mut normalized = v1::ExecutorInfo {
            framework_id: Some(framework.into()),
            resources: resources.to_proto(),
            ..without_secrets(info)
        };
        restore_references(&mut normalized);
        normalized
    }
}

impl Agent {
    /// Returns the executors of a framework, in sorted order.
    pub(crate) fn executors_of(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&ExecutorId, &Executor)> {
        let first = (framework.clone(), ExecutorId::from(""));
        self.executors()
            .range(first..)
            .take_while(|(key, _)| key.0 == *framework)
            .map(|(key, executor)| (&key.1, executor))
    }
}

impl Master {
    pub(crate) fn add_executor(&mut self, id: &AgentId, key: ExecutorKey, mut executor: Executor) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        executor.info = Executor::normalized(&executor.info, &key.0, &executor.resources);
        if !self.frameworks.insert_executor(&key, id, &executor.role, executor.bytes()) {
            return;
        }
        let info = executor.info.clone();
        let change = ViewChange::Executor { framework: key.0.clone(), agent: id.clone(), info };
        agent.insert_executor(key, executor);
        self.output.view(change);
    }

    /// Removes an executor. The caller must recover its resources.
    fn take_executor(&mut self, id: &AgentId, key: &ExecutorKey) -> Option<Executor> {
        let executor = self.agents.get_mut(id)?.remove_executor(key)?;
        self.frameworks.remove_executor(key, id, &executor.role, executor.bytes());
        self.view_executor_gone(id, key);
        Some(executor)
    }

    fn view_executor_gone(&mut self, id: &AgentId, key: &ExecutorKey) {
        let (framework, executor) = key.clone();
        self.output.view(ViewChange::ExecutorRemoved { framework, agent: id.clone(), executor });
    }

    /// Handles an agent's report that an executor exited.
    pub(crate) fn executor_exited(&mut self, now: Now, id: &AgentId, exited: &ExecutorExited) {
        let key: ExecutorKey =
            (exited.framework_id.as_str().into(), exited.executor_id.as_str().into());
        let Some(executor) = self.take_executor(id, &key) else { return };
        self.allocator.recover(now, &key.0, id, &executor.resources, None);
        self.send_executor_lost(id, &key, Some(exited.wait_status));
    }

    /// Sends FAILURE for an executor if its framework is connected. As in Mesos, the event is not
    /// retried.
    fn send_executor_lost(&mut self, id: &AgentId, key: &ExecutorKey, status: Option<i32>) {
        let Some(stream) = self.frameworks.stream_of(&key.0) else { return };
        let failure = event::Failure {
            agent_id: Some(id.into()),
            executor_id: Some((&key.1).into()),
            status,
        };
        let event = Event {
            r#type: Some(event::Type::Failure as i32),
            failure: Some(failure),
            ..Event::default()
        };
        self.send_event(stream, event, Position(0));
    }

    /// Updates the master's executor records to match the executors that a registering agent
    /// reports. Does not update the allocator, because the caller adds the agent to the allocator
    /// afterwards.
    pub(crate) fn settle_executors(
        &mut self,
        id: &AgentId,
        reported: &[AgentExecutor],
        reportable: &Resources,
    ) {
        let key = |executor: &AgentExecutor| {
            let executor_id = &executor.executor_info.as_ref()?.executor_id;
            Some((FrameworkId::from(executor.framework_id.as_str()), ExecutorId::from(executor_id)))
        };

        // A recorded executor that the agent does not report is lost.
        let reported_keys: BTreeSet<ExecutorKey> = reported.iter().filter_map(key).collect();
        let recorded = self.agents.get(id).map(|agent| agent.executors());
        let missing: Vec<ExecutorKey> = recorded
            .into_iter()
            .flat_map(|executors| executors.keys())
            .filter(|key| !reported_keys.contains(*key))
            .cloned()
            .collect();
        for key in missing {
            self.take_executor(id, &key);
            self.send_executor_lost(id, &key, None);
        }

        // Adopt the reported executors that have no record.
        let mut roles_of_tasks = None;
        for executor in reported {
            let (Some(key), Some(info)) = (key(executor), executor.executor_info.clone()) else {
                continue;
            };
            let is_known =
                self.agents.get(id).is_some_and(|agent| agent.executors().contains_key(&key));
            if is_known || !self.frameworks.has_room_for_report(&key.0, memory_of(&info)) {
                continue;
            }

            let roles_of_tasks = roles_of_tasks.get_or_insert_with(|| self.roles_of_tasks(id));
            let role = self.role_of_executor(&key, &info, roles_of_tasks);
            let resources = reported_resources(&info.resources, reportable, &role);
            self.add_executor(id, key, Executor { info, role, resources });
        }
    }

    /// Returns the allocation role of the first task of each executor on the agent.
    fn roles_of_tasks(&self, id: &AgentId) -> BTreeMap<ExecutorKey, String> {
        let mut roles = BTreeMap::new();
        for (framework, task) in self.agents.get(id).into_iter().flat_map(|agent| agent.tasks()) {
            let Some(task) = self.frameworks.task(framework, task) else { continue };
            let Some(executor) = task.executor.clone() else { continue };
            roles.entry((framework.clone(), executor)).or_insert_with(|| task.role.clone());
        }
        roles
    }

    /// Returns an executor's allocation role. Uses the first of these that exists: the role in its
    /// resources, the role of its tasks, its framework's first role, and `*`.
    fn role_of_executor(
        &self,
        key: &ExecutorKey,
        info: &v1::ExecutorInfo,
        roles_of_tasks: &BTreeMap<ExecutorKey, String>,
    ) -> String {
        let roles = self.frameworks.get(&key.0).map(|framework| framework.roles());
        roles
            .and_then(|roles| reported_role(&info.resources, roles))
            .or_else(|| roles_of_tasks.get(key).cloned())
            .or_else(|| roles?.first().cloned())
            .unwrap_or_else(|| "*".to_owned())
    }

    /// Removes an agent's executors. Their resources are not returned to the allocator, because the
    /// whole agent is removed from the allocator.
    pub(crate) fn drop_executors_of_agent(&mut self, id: &AgentId) {
        let keys = self.agents.get(id).map(|agent| agent.executors().keys().cloned().collect());
        let keys: Vec<ExecutorKey> = keys.unwrap_or_default();
        for key in keys {
            self.take_executor(id, &key);
        }
    }

    /// Removes the executors of a removed framework. Returns the agents that they run on.
    pub(crate) fn drop_executors_of_framework(
        &mut self,
        now: Now,
        framework: &Framework,
    ) -> BTreeSet<AgentId> {
        let mut agents = BTreeSet::new();
        for (agent_id, executor_id) in framework.executors() {
            let key = (framework.id().clone(), executor_id.clone());
            let Some(executor) = self.take_executor(agent_id, &key) else { continue };
            self.release_when_ended(now, &key.0, agent_id, &executor.resources);
            agents.insert(agent_id.clone());
        }
        agents
    }

    /// Forwards a framework's MESSAGE to an executor. Delivery is best effort, as in Mesos.
    pub(crate) fn message_to_executor(&mut self, framework: &FrameworkId, message: call::Message) {
        let agent = self.agents.get(AgentId::from(&message.agent_id));
        let executor = (framework.clone(), ExecutorId::from(&message.executor_id));
        let agent = agent.filter(|agent| agent.executors().contains_key(&executor));
        let Some(link) = agent.and_then(|agent| agent.link()) else {
            self.statistics.messages_to_executors_invalid += 1;
            return;
        };
        self.statistics.messages_to_executors_valid += 1;

        let message = ExecutorMessage {
            framework_id: framework.to_string(),
            executor_id: message.executor_id.value,
            data: message.data,
        };
        // Messages to one agent stay in order, so this message cannot overtake a launch that waits
        // for its commit.
        self.output.send_agent(
            link,
            master_to_agent::Message::ExecutorMessage(message),
            Position(0),
        );
    }

    /// Forwards an executor's message to its framework.
    pub(crate) fn message_from_executor(&mut self, agent: &AgentId, message: ExecutorMessage) {
        let framework = FrameworkId::from(message.framework_id.as_str());
        let stream = self.frameworks.stream_of(&framework);
        let executor = (framework, ExecutorId::from(message.executor_id.as_str()));
        let runs_executor =
            self.agents.get(agent).is_some_and(|agent| agent.executors().contains_key(&executor));

        // Drop the message unless the framework is connected and this agent runs the executor.
        let stream = match stream {
            Some(stream) if runs_executor => stream,
            _ => {
                self.statistics.messages_of_executors_invalid += 1;
                return;
            }
        };
        self.statistics.messages_of_executors_valid += 1;

        let forwarded = event::Message {
            agent_id: agent.into(),
            executor_id: v1::ExecutorId { value: message.executor_id },
            data: message.data,
        };
        let event = Event {
            r#type: Some(event::Type::Message as i32),
            message: Some(forwarded),
            ..Event::default()
        };
        self.send_event(stream, event, Position(0));
    }

    /// Forwards SHUTDOWN to the executor's agent. As in Mesos, it is not retried.
    pub(crate) fn shut_executor_down(&mut self, framework: &FrameworkId, call: &call::Shutdown) {
        let agent = self.agents.get(AgentId::from(&call.agent_id));
        // Forward the call only for a known executor. Otherwise a framework could send a huge
        // made-up executor id to any agent, and overflow the master's send queue to that agent.
        let executor = (framework.clone(), ExecutorId::from(&call.executor_id));
        let agent = agent.filter(|agent| agent.executors().contains_key(&executor));
        let Some(link) = agent.and_then(|agent| agent.link()) else { return };

        let shutdown = ShutdownExecutor {
            framework_id: framework.to_string(),
            executor_id: call.executor_id.value.clone(),
        };
        self.output.send_agent(
            link,
            master_to_agent::Message::ShutdownExecutor(shutdown),
            Position(0),
        );
    }

    /// Checks that agents and frameworks list the same executors.
    pub(crate) fn check_executor_records(&self) -> Result<(), Violation> {
        let violation = |detail: String| Err(Violation { name: "no-task-lost", detail });
        for framework in self.frameworks.iter() {
            for (agent, executor) in framework.executors() {
                let key = (framework.id().clone(), executor.clone());
                if !self.agents.get(agent).is_some_and(|a| a.executors().contains_key(&key)) {
                    return violation(format!(
                        "the record of agent '{agent}' does not list its executor '{executor}'"
                    ));
                }
            }
        }

        for agent in self.agents.iter() {
            for (framework, executor) in agent.executors().keys() {
                let key = (agent.id().clone(), executor.clone());
                if !self.frameworks.get(framework).is_some_and(|f| f.executors().contains(&key)) {
                    return violation(format!(
                        "agent '{}' lists unknown executor '{executor}'",
                        agent.id()
                    ));
                }
            }
        }
        Ok(())
    }
}
