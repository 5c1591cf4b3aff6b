//! The strays of a held app, grouped by instance.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_instances::{Holds, Location};
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::TaskId;

use crate::InstanceId;

/// An instance that runs, but is not part of a workload.
#[derive(Default)]
pub(crate) struct StrayInstance<'a> {
    /// The latest status of each live task. Only a pod has several tasks.
    pub statuses: BTreeMap<&'a TaskId, &'a TaskStatus>,
    /// The location is unknown until the master has listed the tasks.
    pub location: Option<&'a Location>,
}

impl<'a> StrayInstance<'a> {
    /// Omits the tasks that are unreachable or being killed. They hold their app, but can neither
    /// serve requests nor be adopted.
    pub fn all(app: &PathId, holds: &'a Holds<PathId>) -> BTreeMap<InstanceId, Self> {
        let mut instances: BTreeMap<InstanceId, Self> = BTreeMap::new();
        for (task, stray) in holds.strays(app) {
            if matches!(stray.status.state(), TaskState::TaskKilling | TaskState::TaskUnreachable) {
                continue;
            }
            let Some(id) = InstanceId::parse(task.as_str()) else { continue };
            let instance = instances.entry(id).or_default();
            instance.statuses.insert(task, &stray.status);
            instance.location = stray.location.as_deref().or(instance.location);
        }
        instances
    }
}
