//! Keeps tasks away from volumes that may have a successor on a missing agent.
//!
//! A backup of the masters lacks later moves, restores and replacements, and only their agents show
//! the newer volumes. Until all agents have returned, a volume therefore counts as current only if
//! a task has run on it since the restore, or if a user has chosen it.

use mezzo_apps_model::{App, VolumeKey};

use crate::context::Context;
use crate::kept_volumes::KeptReservation;
use crate::project_volumes::VolumeWait;
use crate::{Instance, VolumeId, VolumeStanding};

/// Returns whether a missing agent may have a volume that has taken the place of this volume.
pub(crate) fn may_exist(id: &VolumeId, cx: &Context) -> bool {
    cx.last_restore.lacks_agents() && cx.histories.get(id).current_after != cx.last_restore.time()
}

/// Notes that a volume of `role` is current.
pub(crate) fn rule_out(id: &VolumeId, role: &str, cx: &mut Context) {
    if may_exist(id, cx) {
        let restored_at = cx.last_restore.time();
        cx.histories.edit(id, &mut cx.store, |history| history.current_after = restored_at);
        cx.engine.demands.revive(role);
    }
}

/// Notes that the volumes of a running or newly launched task are current.
pub(crate) fn note_task(instance: &Instance, cx: &mut Context) {
    if !cx.last_restore.lacks_agents() {
        return;
    }

    // The task of a foreign instance may mount other volumes than its assumed definition.
    let mounted = cx.volumes.mounted(&instance.app, instance.index);
    let nearby = mounted.filter(|volume| volume.agent.id == instance.agent.id);
    let mut ids = Vec::from_iter(nearby.map(|volume| volume.id.clone()));
    ids.extend(KeptReservation::of(instance).volume_ids());

    for id in ids {
        rule_out(&id, &instance.app.role, cx);
    }
}

/// Returns the wait of an instance for its persistent volumes.
pub(crate) fn wait_of_instance(instance: &Instance, cx: &Context) -> Option<VolumeWait> {
    if !cx.last_restore.lacks_agents() {
        return None;
    }

    let volumes = KeptReservation::of(instance);
    let id = volumes.volume_ids().find(|id| may_exist(id, cx))?;
    Some(wait(volumes.key(), [&id]))
}

/// Returns the wait of the instance of `app` with this index for the volumes of its project.
pub(crate) fn wait_of_mounts(app: &App, index: u32, cx: &Context) -> Option<VolumeWait> {
    let current =
        cx.volumes.mounted(app, index).filter(|volume| volume.standing == VolumeStanding::Current);
    let doubted = Vec::from_iter(current.filter(|volume| may_exist(&volume.id, cx)));
    Some(wait(doubted.first()?.key.clone(), doubted.iter().map(|volume| &volume.id)))
}

pub(crate) fn wait<'a>(key: VolumeKey, ids: impl IntoIterator<Item = &'a VolumeId>) -> VolumeWait {
    let ids = Vec::from_iter(ids.into_iter().map(VolumeId::short)).join(" ");
    VolumeWait::Successor { key, ids }
}
