//! Finds tasks and executors by their containers.

use std::collections::BTreeSet;

use mezzo_agent_container::short_principal;
use mezzo_agent_core::TaskStage;
use mezzo_proto::v1;
use mezzo_types::{
    ContainerId, ContainerRequest, ExecutorId, FrameworkId, HasSecrets, SecretName,
    UNRESERVED_ROLE, is_in_pod,
};
use tokio::sync::watch;

use super::{Entry, State, View};
use crate::nested::Owner;

impl View {
    /// Describes the task or the running executor that has `container`. Only a task has a stage.
    pub(crate) fn owner_of(
        &self,
        container: &ContainerId,
    ) -> Option<(Owner, Option<watch::Receiver<TaskStage>>)> {
        let state = self.state.read();
        if let Some(entry) = state.task_in(container) {
            let info = &entry.task.info;
            let role = info
                .resources
                .iter()
                .find_map(|resource| resource.allocation_info.as_ref()?.role.as_deref());
            let owner = state.owner(
                &entry.task.framework_id,
                &entry.executor_id(),
                role,
                info.command.as_ref(),
                info.container.as_ref(),
            );
            return Some((owner?, Some(entry.stage.subscribe())));
        }

        let executor =
            state.executors.values().find(|executor| executor.container == *container)?;
        let info = &executor.info;
        let role = Some(executor.role.as_str()).filter(|role| !role.is_empty());
        let owner = state.owner(
            &executor.framework_id,
            &executor.executor_id,
            role,
            info.command.as_ref(),
            info.container.as_ref(),
        );
        Some((owner?, None))
    }

    /// Returns the latest status of the task that has `container` for itself.
    pub(crate) fn status_in(&self, container: &ContainerId) -> Option<Box<v1::TaskStatus>> {
        self.state.read().task_in(container)?.task.status.clone()
    }

    /// Returns the newest container of a task of a pod. `run` restricts the search to one run of
    /// the pod.
    pub(crate) fn container_in_pod(
        &self,
        framework: &FrameworkId,
        pod: &ExecutorId,
        run: Option<&ContainerId>,
        task_id: &str,
    ) -> Option<ContainerId> {
        let state = self.state.read();
        let tasks = state.newest_tasks().map(|entry| &entry.task).filter(|task| {
            task.task_id == task_id
                && task.framework_id == *framework
                && task.executor_id.as_ref() == Some(pod)
                && is_in_pod(&task.info)
        });
        let is_in_run = |id: &ContainerId| {
            id.parent().is_some_and(|parent| run.is_none_or(|run| *run == parent))
        };
        tasks.filter_map(|task| task.container.clone()).find(is_in_run)
    }
}

impl State {
    fn newest_tasks(&self) -> impl Iterator<Item = &Entry> {
        self.tasks.values().chain(self.completed.iter().rev())
    }

    fn task_in(&self, container: &ContainerId) -> Option<&Entry> {
        self.newest_tasks().find(|entry| {
            entry.task.container.as_ref() == Some(container) && entry.task.has_own_container()
        })
    }

    fn owner(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        role: Option<&str>,
        command: Option<&v1::CommandInfo>,
        container: Option<&v1::ContainerInfo>,
    ) -> Option<Owner> {
        // The master has authorized the launch by the same rule.
        let request = ContainerRequest::parse(container).unwrap_or_default();
        let is_root = request.is_root_equivalent();

        Some(Owner {
            framework: framework.to_string(),
            executor: executor.to_string(),
            principal: self
                .frameworks
                .get(framework)
                .map(|info| short_principal(info))
                .unwrap_or_default(),
            role: role.unwrap_or(UNRESERVED_ROLE).to_owned(),
            user: if is_root {
                "root".to_owned()
            } else {
                self.user_of_command(framework, command)?
            },
            is_standalone: false,
            is_unprivileged: request.has_user_namespace() && !is_root,
            services: self.services_of(framework, executor),
        })
    }

    /// Returns the services that an executor or its tasks refer to. The tasks of a pod can see each
    /// other's data.
    fn services_of(&self, framework: &FrameworkId, executor: &ExecutorId) -> Vec<String> {
        let mut services = BTreeSet::new();
        let mut collect = |secret: &mut v1::Secret| {
            // The master inserts only stored values, which bounds the list.
            if secret.r#type() == v1::secret::Type::Value
                && let Some(Ok(name)) = secret.reference.as_ref().map(SecretName::from_reference)
            {
                services.extend(name.service().map(str::to_owned));
            }
        };

        for entry in self.newest_tasks() {
            if entry.task.framework_id == *framework && entry.executor_id() == *executor {
                v1::TaskInfo::clone(&entry.task.info).each_secret(&mut collect);
            }
        }
        for view in self.executors.values() {
            if view.framework_id == *framework && view.executor_id == *executor {
                v1::ExecutorInfo::clone(&view.info).each_secret(&mut collect);
            }
        }
        services.into_iter().collect()
    }
}
