//! Asks the plugins for a container's environment variables and labels.

use std::collections::BTreeMap;

use mezzo_agent_container::{ContainerEvent, ContainerSpec, Workload, short_principal};
use mezzo_plugins::{AgentPlugins, Hooks, amounts};
use mezzo_proto::plugin::v1::Container;
use mezzo_proto::plugin::v1::container::Kind;
use mezzo_types::ContainerRequest;

use super::LaunchError;
use super::prepare::invalid_task;

/// Calls `Prepare`. Returns the variables, and the event that reports the labels, if there are any.
pub(super) async fn run(
    plugins: &AgentPlugins,
    spec: &ContainerSpec,
    request: &ContainerRequest,
) -> Result<(BTreeMap<String, String>, Option<ContainerEvent>), LaunchError> {
    if plugins.is_empty() {
        return Ok(Default::default());
    }
    let prepared = Box::pin(plugins.prepare(describe(spec, request))).await;
    let Hooks { environment, labels } = prepared.map_err(invalid_task)?;
    let container = spec.container_id.clone();
    Ok((
        environment,
        (!labels.is_empty()).then_some(ContainerEvent::Labelled { container, labels }),
    ))
}

fn describe(spec: &ContainerSpec, request: &ContainerRequest) -> Container {
    let parent = spec.container_id.parent();
    // The agent's API makes up a framework description, which has no id.
    let is_from_api = spec.framework.id.is_none();
    let task = if is_from_api { None } else { spec.task() };
    let (kind, labels) = match &spec.workload {
        Workload::Task(_) if is_from_api && parent.is_some() => (Kind::Nested, &None),
        Workload::Task(_) if is_from_api => (Kind::Standalone, &None),
        Workload::Task(task) => (Kind::Task, &task.labels),
        Workload::Executor(pod) if spec.is_pod() => (Kind::Pod, &pod.labels),
        Workload::Executor(executor) => (Kind::Executor, &executor.labels),
    };
    let labels = labels.iter().flat_map(|labels| &labels.labels);

    Container {
        id: spec.container_id.to_string(),
        parent_id: parent.map(|id| id.to_string()).unwrap_or_default(),
        kind: kind.into(),
        agent_id: spec.agent_id.to_string(),
        framework_id: spec.framework_id.to_string(),
        executor_id: spec.executor_id.to_string(),
        task_id: task.map(|task| task.task_id.value.clone()).unwrap_or_default(),
        principal: short_principal(&spec.framework),
        role: spec.role(),
        user: spec.user.clone(),
        image: request.image.as_ref().map(|image| image.name.clone()).unwrap_or_default(),
        labels: labels.map(|label| (label.key.clone(), label.value().to_owned())).collect(),
        resources: amounts(&spec.resources),
        ..Container::default()
    }
}
