//! Decides which persistent volumes a task may mount without holding them.

use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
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

fn creator(volume: &Resource) -> Option<&str> {
    volume.disk.as_ref()?.persistence.as_ref()?.principal.as_deref()
}
