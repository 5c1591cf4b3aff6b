//! Specifications of containers.

use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_types::{AgentId, ContainerId, ExecutorId, FrameworkId, Resources, UNRESERVED_ROLE};

use crate::Tenant;

/// Maximum length of the framework principal that is stored with each container. The limit is
/// needed because, without authentication, a framework can claim a principal of any length.
const PRINCIPAL_BYTES_MAX: usize = 256;

/// Returns the framework's principal in the form that is stored with each container: truncated to
/// 256 bytes, or empty if the framework has no principal.
pub fn short_principal(framework: &v1::FrameworkInfo) -> String {
    let principal = framework.principal();
    principal[..principal.floor_char_boundary(PRINCIPAL_BYTES_MAX)].to_owned()
}

/// Returns whether a task asks for a termination message. The tasks of a pod need not ask.
pub fn wants_termination_message(task: &v1::TaskInfo) -> bool {
    task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.termination_message())
}

/// A container to run.
#[derive(Clone, Debug)]
pub struct ContainerSpec {
    /// A new id that was never used before.
    pub container_id: ContainerId,
    pub agent_id: AgentId,
    pub framework_id: FrameworkId,
    pub framework: Arc<v1::FrameworkInfo>,
    /// Id of the executor. A command task has no separate executor, so its task id is used.
    pub executor_id: ExecutorId,
    pub workload: Workload,
    /// Name of the user to run as.
    pub user: String,
    pub resources: Resources,
    /// The persistent volumes that the container may mount as views. It does not hold them.
    pub viewed_volumes: Resources,
}

/// Purpose of a container.
#[derive(Clone, Debug)]
pub enum Workload {
    /// A command task.
    Task(Arc<v1::TaskInfo>),
    /// An executor, which runs tasks in its container. An executor of type DEFAULT is a pod: a
    /// network and a sandbox without a process. Each task of a pod has its own container, whose id
    /// is nested in the pod's id.
    Executor(Arc<v1::ExecutorInfo>),
}

impl ContainerSpec {
    /// Returns the role that the resources are allocated to. Falls back on the framework's first
    /// role if the resources name none.
    pub fn role(&self) -> String {
        let allocated = self.resources.allocation_roles();
        #[expect(
            deprecated,
            reason = "frameworks without MULTI_ROLE still use the deprecated `role` field"
        )]
        let framework_role = self.framework.roles.first().or(self.framework.role.as_ref());
        let role = allocated.first().map(|role| &**role).or(framework_role.map(String::as_str));
        role.unwrap_or(UNRESERVED_ROLE).to_owned()
    }

    /// Returns the tenant whose caches and limits apply to the container.
    pub fn tenant(&self) -> Tenant {
        Tenant { principal: short_principal(&self.framework), role: self.role() }
    }

    pub fn task(&self) -> Option<&v1::TaskInfo> {
        match &self.workload {
            Workload::Task(task) => Some(task),
            Workload::Executor(_) => None,
        }
    }

    pub fn executor(&self) -> Option<&v1::ExecutorInfo> {
        match &self.workload {
            Workload::Task(_) => None,
            Workload::Executor(executor) => Some(executor),
        }
    }

    /// Returns whether the container is a pod, which has no process.
    pub fn is_pod(&self) -> bool {
        self.executor().is_some_and(|info| info.r#type() == v1::executor_info::Type::Default)
    }

    /// Returns whether the container is a task that asks for a termination message.
    pub fn wants_termination_message(&self) -> bool {
        self.task().is_some_and(wants_termination_message)
    }

    /// Returns whether the container borrows any resource.
    pub fn is_revocable(&self) -> bool {
        self.resources.iter().any(|resource| resource.revocable)
    }

    pub fn command(&self) -> Option<&v1::CommandInfo> {
        match &self.workload {
            Workload::Task(task) => task.command.as_ref(),
            Workload::Executor(executor) => executor.command.as_ref(),
        }
    }

    pub fn container(&self) -> Option<&v1::ContainerInfo> {
        match &self.workload {
            Workload::Task(task) => task.container.as_ref(),
            Workload::Executor(executor) => executor.container.as_ref(),
        }
    }

    /// Returns whether the container may need a secret: an environment variable has a secret, or
    /// there is any volume.
    pub fn has_secrets(&self) -> bool {
        let variables = self.command().and_then(|command| command.environment.as_ref());
        let variables =
            variables.map(|environment| environment.variables.as_slice()).unwrap_or_default();
        variables.iter().any(|variable| variable.secret.is_some())
            || self.container().is_some_and(|container| !container.volumes.is_empty())
    }

    /// Returns the files to fetch.
    pub fn uris(&self) -> &[v1::command_info::Uri] {
        match self.command() {
            Some(command) if self.has_shared_uris() => &command.shared_uris,
            Some(command) => &command.uris,
            None => &[],
        }
    }

    /// Returns whether [`uris`](Self::uris) are mounted read-only, and not copied into the sandbox.
    pub fn has_shared_uris(&self) -> bool {
        self.command().is_some_and(|command| !command.shared_uris.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executors_have_the_role_of_their_framework_if_none_is_allocated() {
        let spec = |roles: &[&str]| ContainerSpec {
            container_id: "c".into(),
            agent_id: "a".into(),
            framework_id: "f".into(),
            framework: Arc::new(v1::FrameworkInfo {
                roles: roles.iter().map(|role| (*role).to_owned()).collect(),
                ..v1::FrameworkInfo::default()
            }),
            executor_id: "e".into(),
            workload: Workload::Executor(Arc::default()),
            user: "nobody".to_owned(),
            resources: Resources::default(),
            viewed_volumes: Resources::new(),
        };
        assert_eq!(spec(&["ann"]).role(), "ann");
        assert_eq!(spec(&[]).role(), UNRESERVED_ROLE);
    }
}
