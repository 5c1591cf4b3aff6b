//! Decides which persistent volumes a task may mount without holding them, and the outcome of a
//! task that pauses their writers.

use mezzo_proto::v1;
use mezzo_proto::v1::task_status::{Pause, Reason, pause};
use mezzo_proto::v1::volume::source;
use mezzo_types::{Resource, Resources, viewed_volume_ids};

use crate::allocation::role_of;
use crate::tasks::Failure;

/// Returns the volumes of the task's views among the agent's resources `total`.
///
/// A volume without a creator needs only the role. Otherwise a framework would lose its volumes
/// when the masters begin to authenticate it.
pub(crate) fn authorize(
    task: &v1::TaskInfo,
    framework: &v1::FrameworkInfo,
    total: &Resources,
) -> Result<Resources, Failure> {
    let role = role_of(&task.resources);
    let is_own = |volume: &&Resource| {
        creator(volume).is_none_or(|creator| Some(creator) == framework.principal.as_deref())
    };

    let mut volumes = Resources::new();
    for id in viewed_volume_ids(task.container.as_ref()) {
        let found = total.iter().find(|volume| volume.volume_key() == Some((id, role)));
        let Some(volume) = found.filter(is_own) else {
            let message = format!(
                "the agent has no persistent volume '{id}' that the framework's principal has \
                 created in role '{role}'; a view does not create its volume"
            );
            return Err(Failure::failed(Reason::ResourcesUnknown, message));
        };
        if !volumes.contains_resource(volume) {
            volumes.insert(volume.clone());
        }
    }
    Ok(volumes)
}

/// Returns whether a command task has a view of `volume`.
pub(crate) fn has_view(task: &v1::TaskInfo, volume: &Resource) -> bool {
    viewed_volume_ids(task.container.as_ref())
        .any(|id| volume.volume_key() == Some((id, role_of(&task.resources))))
}

/// Returns whether a view of the task asks for a pause.
pub(crate) fn has_pause(task: &v1::TaskInfo) -> bool {
    let volumes = task.container.iter().flat_map(|container| &container.volumes);
    let sources = volumes.filter_map(|volume| volume.source.as_ref());
    let views = sources.filter(|source| source.r#type() == source::Type::View);
    views.filter_map(|source| source.view.as_ref()).any(|view| view.pause.is_some())
}

/// Returns the result of a pause that the containerizer has not reported.
pub(crate) fn failed_pause(failure: pause::Failure) -> Pause {
    Pause { duration: None, failure: Some(failure.into()) }
}

/// Returns the failure of a task whose pause did not hold.
pub(crate) fn pause_failure(result: &Pause) -> Option<Failure> {
    result.failure?;
    let message = if result.failure() == pause::Failure::TimeOver {
        "The task did not finish within its pause, so the volume's writers were thawed; allow a \
         longer pause"
    } else {
        "The pause of the volume's writers ended early, because a writer had to stop or the agent \
         was interrupted; launch the task again"
    };
    Some(Failure::failed(Reason::ContainerLimitation, message))
}

fn creator(volume: &Resource) -> Option<&str> {
    volume.disk.as_ref()?.persistence.as_ref()?.principal.as_deref()
}
