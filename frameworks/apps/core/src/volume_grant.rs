//! Decides whether a task may start on its volumes, for both kinds of volume.
//!
//! A launch needs a [`Grant`]. An update asks for one before it stops a task, so that the
//! replacement need not wait for its volumes.

use std::collections::BTreeMap;

use mezzo_apps_model::App;
use mezzo_types::AgentId;

use crate::context::Context;
use crate::project_volumes::VolumeWait;
use crate::{Instance, InstanceId, ProjectVolume, successors};

/// Proof that a task may start on its volumes in the current round.
pub(crate) struct Grant {
    mounts: BTreeMap<String, String>,
}

impl Grant {
    /// Asks for the task of `app` with this index. `bound` is the instance that is to get the task,
    /// if that instance is bound to its agent.
    pub fn for_task(
        app: &App,
        index: u32,
        bound: Option<&Instance>,
        cx: &Context,
    ) -> Result<Grant, VolumeWait> {
        if let Some(home) = cx.volumes.home(app, index)? {
            check_project_volumes(app, index, &home.id, cx)?;
        } else if let Some(instance) = bound.filter(|instance| instance.is_resident()) {
            check_own_volumes(instance, cx)?;
        }

        let volumes = cx.volumes.mounted(app, index);
        let mounts = volumes.map(|volume| (volume.key.name.clone(), volume.id.to_string()));
        Ok(Grant { mounts: mounts.collect() })
    }

    /// Returns the persistence id of each mounted volume of the project, by name.
    pub fn mounts(&self) -> &BTreeMap<String, String> {
        &self.mounts
    }
}

/// No task holds a project's volume, so only the master's list of tasks shows its unknown users.
fn check_project_volumes(
    app: &App,
    index: u32,
    agent: &AgentId,
    cx: &Context,
) -> Result<(), VolumeWait> {
    if may_have_stray(app, agent, cx) {
        return Err(VolumeWait::Stray);
    }
    if cx.volumes.mounted(app, index).any(ProjectVolume::awaits_inventory) {
        return Err(VolumeWait::Inventory);
    }
    successors::wait_of_mounts(app, index, cx).map_or(Ok(()), Err)
}

/// Returns whether an agent may run a task that is newer than the masters' backup, and beside which
/// `app` must not start. Any app of the project may be the same writer under a new name.
fn may_have_stray(app: &App, agent: &AgentId, cx: &Context) -> bool {
    let Some(strays) = cx.census.strays_on(agent) else { return cx.last_restore.lacks_agents() };
    let mut ids = strays.iter().filter_map(|task| InstanceId::parse(task.as_str()));
    ids.any(|id| id.app == app.id || (app.writes_mounts() && id.app.parent() == app.id.parent()))
}

/// A task holds the volumes of its instance, so an offer of them shows that they have no user.
fn check_own_volumes(instance: &Instance, cx: &Context) -> Result<(), VolumeWait> {
    if cx.kept.has_rival_of(instance) {
        return Err(VolumeWait::Contested);
    }
    if let Some(wait) = successors::wait_of_instance(instance, cx) {
        return Err(wait);
    }
    if cx.locked_instances.contains(&(instance.id.app.clone(), instance.index)) {
        return Err(VolumeWait::Operation);
    }
    Ok(())
}
