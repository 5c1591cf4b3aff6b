//! [`Dependencies`]: the parts of the agent's state that a message from the master reads or
//! changes.

use std::collections::BTreeSet;

use bytes::Bytes;
use mezzo_proto::internal::v1::MasterToAgent;
use mezzo_proto::internal::v1::master_to_agent::Message;
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, Resource, ResourceOperation, Resources, viewed_volume_ids};
use prost::Message as _;

use crate::allocation::role_of;

#[derive(Debug)]
pub(super) struct Dependencies {
    /// The framework that the message concerns, or `None` if the message concerns the whole agent.
    /// The id is empty for an operator's operation.
    pub(super) framework: Option<FrameworkId>,
    /// Roles of the dynamic reservations and volumes that a launch uses or an operation changes.
    pub(super) roles: BTreeSet<String>,
    pub(super) usage: ResourceUse,
}

/// The use that a message makes of *plain* resources, which are not dynamically reserved, volumes
/// or revocable.
#[derive(Debug)]
pub(super) enum ResourceUse {
    None,
    Launch(Resources),
    Operation { consumed: Resources, converted: Resources },
}

impl Dependencies {
    /// Returns the dependencies of a message. Ignores invalid tasks and operations, which never use
    /// any resources.
    pub(super) fn of(message: &MasterToAgent) -> Self {
        let id = |id: &str| Some(FrameworkId::from(id));
        let id_in = |info: Option<&v1::FrameworkInfo>| info?.id.as_ref().map(FrameworkId::from);
        match &message.message {
            Some(Message::RunTask(run)) => {
                let task = decode_task(&run.task_info);
                let framework = id_in(run.framework_info.as_ref());
                let mut dependencies = Self::of_launch(framework, &task_resources(&task));
                dependencies.roles.extend(viewed_role(&task));
                dependencies
            }
            Some(Message::RunTaskGroup(run)) => {
                let executor =
                    run.executor_info.iter().map(|info| parse_unallocated(&info.resources));
                let tasks = run.task_infos.iter().map(|task| task_resources(&decode_task(task)));
                let resources: Resources = tasks.chain(executor).sum();
                Self::of_launch(id_in(run.framework_info.as_ref()), &resources)
            }
            Some(Message::ApplyOperation(apply)) => {
                Self::of_operation(id(&apply.framework_id), apply.info.as_ref())
            }
            Some(Message::Preempt(preempt)) => Self::new(id(&preempt.framework_id)),
            Some(Message::KillTask(kill)) => Self::new(id(&kill.framework_id)),
            Some(Message::ExecutorMessage(message)) => Self::new(id(&message.framework_id)),
            Some(Message::ShutdownExecutor(shutdown)) => Self::new(id(&shutdown.framework_id)),
            Some(Message::ShutdownFramework(shutdown)) => Self::new(id(&shutdown.framework_id)),
            Some(Message::UpdateFramework(update)) => {
                Self::new(id_in(update.framework_info.as_ref()))
            }
            _ => Self::new(None),
        }
    }

    fn new(framework: Option<FrameworkId>) -> Self {
        Dependencies { framework, roles: BTreeSet::new(), usage: ResourceUse::None }
    }

    fn of_launch(framework: Option<FrameworkId>, resources: &Resources) -> Self {
        let roles = roles_of(resources).collect();
        Dependencies { framework, roles, usage: ResourceUse::Launch(filter_plain(resources)) }
    }

    fn of_operation(framework: Option<FrameworkId>, info: Option<&v1::offer::Operation>) -> Self {
        let operation = info.and_then(|info| ResourceOperation::from_proto(info).ok());
        let conversions =
            operation.map(|operation| operation.unallocated().conversions()).unwrap_or_default();
        let sides = conversions.iter().flat_map(|step| [&step.consumed, &step.converted]);
        let usage = ResourceUse::Operation {
            consumed: conversions.iter().map(|step| filter_plain(&step.consumed)).sum(),
            converted: conversions.iter().map(|step| filter_plain(&step.converted)).sum(),
        };
        Dependencies { framework, roles: sides.flat_map(roles_of).collect(), usage }
    }
}

/// Returns the plain resources in a list from a task or an executor.
pub(super) fn plain_resources(resources: &[v1::Resource]) -> Resources {
    filter_plain(&parse_unallocated(resources))
}

fn decode_task(encoded: &Bytes) -> v1::TaskInfo {
    v1::TaskInfo::decode(encoded.clone()).unwrap_or_default()
}

/// Returns the role of the volumes that a task mounts as views. They are not among its resources.
fn viewed_role(task: &v1::TaskInfo) -> Option<String> {
    let has_views = viewed_volume_ids(task.container.as_ref()).next().is_some();
    has_views.then(|| role_of(&task.resources).to_owned())
}

/// Returns the resources of a task and of its executor.
fn task_resources(info: &v1::TaskInfo) -> Resources {
    let executor = info.executor.as_ref().map(|executor| parse_unallocated(&executor.resources));
    parse_unallocated(&info.resources) + executor.unwrap_or_default()
}

fn parse_unallocated(resources: &[v1::Resource]) -> Resources {
    Resources::from_proto(resources).unwrap_or_default().unallocated()
}

fn filter_plain(resources: &Resources) -> Resources {
    resources.filter(|resource| !resource.is_made_by_operation() && !resource.revocable)
}

fn roles_of(resources: &Resources) -> impl Iterator<Item = String> {
    let created_by_operations = resources.iter().filter(|resource| resource.is_made_by_operation());
    created_by_operations.filter_map(Resource::reservation_role).map(str::to_owned)
}
