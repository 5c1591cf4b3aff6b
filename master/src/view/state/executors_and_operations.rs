//! Adds, updates and removes executors and operations in the view.

use std::sync::Arc;

use bytes::Bytes;
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_executors;
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Resources};

use super::State;
use crate::view::role::Direction;

impl State {
    pub(super) fn put_executor(
        &mut self,
        framework: &FrameworkId,
        agent: AgentId,
        info: v1::ExecutorInfo,
    ) {
        let Some(index) = self.framework_index.get_mut(framework) else { return };
        let Some(entry) = self.frameworks.get_mut(index.position).map(Arc::make_mut) else {
            return;
        };

        let key = (agent.clone(), ExecutorId::from(&info.executor_id));
        let executor =
            Arc::new(get_executors::Executor { agent_id: (&key.0).into(), executor_info: info });
        let resources = executor_resources(&executor);
        let replaced =
            match index.executors.get(&key).and_then(|position| entry.executors.get_mut(*position))
            {
                Some(existing) => {
                    let before = std::mem::replace(existing, executor);
                    Some(executor_resources(&before))
                }
                None => {
                    index.executors.insert(key, entry.executors.push(executor));
                    None
                }
            };

        if let Some(replaced) = &replaced {
            self.count_executor_resources(framework, &agent, replaced, Direction::Subtract);
        }
        self.count_executor_resources(framework, &agent, &resources, Direction::Add);
    }

    pub(super) fn remove_executor(
        &mut self,
        framework: &FrameworkId,
        agent: AgentId,
        executor: ExecutorId,
    ) {
        let Some(index) = self.framework_index.get_mut(framework) else { return };
        let Some(position) = index.executors.remove(&(agent.clone(), executor)) else { return };
        let Some(entry) = self.frameworks.get_mut(index.position).map(Arc::make_mut) else {
            return;
        };

        let resources = entry.executors.swap_remove(position).as_deref().map(executor_resources);
        if let Some(moved) = entry.executors.get(position) {
            let key = (
                AgentId::from(&moved.agent_id),
                ExecutorId::from(&moved.executor_info.executor_id),
            );
            index.executors.insert(key, position);
        }

        if let Some(held) = &resources {
            self.count_executor_resources(framework, &agent, held, Direction::Subtract);
        }
    }

    /// Adds an executor's own resources to the totals of its framework, role and agent, or
    /// subtracts them. The resources count from the moment the executor is launched.
    fn count_executor_resources(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        direction: Direction,
    ) {
        if let Some(entry) = self.framework_mut(framework) {
            entry.allocated.change(resources, direction);
        }
        self.roles.update_allocated(resources, direction);
        self.update_load(agent, |load| load.allocated.change(resources, direction));
    }

    pub(super) fn put_operation(&mut self, operation: v1::Operation) {
        let uuid = operation.uuid.value.clone();
        let operation = Arc::new(operation);
        match self
            .operation_index
            .get(&uuid)
            .and_then(|position| self.operations.get_mut(*position))
        {
            Some(existing) => *existing = operation,
            None => {
                self.operation_index.insert(uuid, self.operations.push(operation));
            }
        }
    }

    pub(super) fn remove_operation(&mut self, uuid: &Bytes) {
        let Some(position) = self.operation_index.remove(uuid) else { return };
        self.operations.swap_remove(position);
        if let Some(moved) = self.operations.get(position) {
            self.operation_index.insert(moved.uuid.value.clone(), position);
        }
    }
}

fn executor_resources(executor: &get_executors::Executor) -> Resources {
    Resources::from_proto(&executor.executor_info.resources).unwrap_or_default()
}
