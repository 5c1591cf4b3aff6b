//! The volumes of both kinds, as users see them.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{Volume, VolumeState};
use mezzo_apps_volumes::Volumes;

use crate::sets::Sets;
use crate::volume_growth::VolumeGrowth;
use crate::workloads::Workloads;
use crate::{VolumePhase, VolumeRecord};

/// Lists the volumes of the app or group `id`, and the views of `group` that the app mounts.
pub(crate) fn within(
    id: &PathId,
    group: &PathId,
    sets: &Sets,
    workloads: &Workloads,
    growth: &VolumeGrowth,
    volumes: &Volumes,
) -> Vec<Volume> {
    let tasks = workloads.mounting(group);
    let in_use = BTreeSet::from_iter(tasks.flat_map(|task| task.app.volume_keys(task.index)));

    let mut views = Vec::new();
    for view in volumes.views_within(group) {
        views.extend(describe(
            view,
            sets.users(view),
            in_use.contains(view.key()),
            growth,
            volumes,
        ));
    }
    views.retain(|volume| volume.app.is_within(id) || volume.users.contains(id));
    views.sort_by_cached_key(|volume| (volume.name.clone(), !volume.state.is_current()));

    let mut resources = Vec::from_iter(volumes.within(id).filter(|volume| !volume.is_view()));
    resources.sort_by_key(|volume| !volume.has_instance());
    let mut listed = Vec::new();
    for resource in resources {
        let instance = resource.reservation().and_then(|id| workloads.instance(&id));
        // Among the candidates, only the instance's own volumes have a user.
        let user = volumes.conflict(resource).and(instance);
        let users = Vec::from_iter(user.map(|own| own.id.app.clone()));
        listed.extend(describe(
            resource,
            users,
            instance.is_some_and(|own| !own.is_idle()),
            growth,
            volumes,
        ));
    }

    listed.extend(views);
    listed.sort_by(|left, right| (&left.app, left.index).cmp(&(&right.app, right.index)));
    listed
}

/// Returns `None` for a volume that users do not see.
fn state_of(record: &VolumeRecord, has_users: bool, is_in_use: bool) -> Option<VolumeState> {
    let activity = if is_in_use { VolumeState::Used } else { VolumeState::Idle };
    match (record.phase(), record.is_view()) {
        _ if record.has_instance() => Some(activity),
        (VolumePhase::Current, _) if has_users => Some(activity),
        (VolumePhase::Incoming, true) => Some(VolumeState::Incoming),
        (VolumePhase::Replaced, true) => Some(VolumeState::Replaced),
        (VolumePhase::Incoming | VolumePhase::Deleted, _) => None,
        (VolumePhase::Current | VolumePhase::Kept | VolumePhase::Replaced, _) => {
            Some(VolumeState::Kept)
        }
    }
}

fn describe(
    record: &VolumeRecord,
    users: Vec<PathId>,
    is_in_use: bool,
    growth: &VolumeGrowth,
    volumes: &Volumes,
) -> Option<Volume> {
    let state = match volumes.conflict(record) {
        Some(_) => VolumeState::Contested,
        None => state_of(record, !users.is_empty(), is_in_use)?,
    };

    let key = record.key();
    let usage = growth.use_of(record.id());
    Some(Volume {
        app: key.project.clone(),
        of_project: record.is_view(),
        index: key.index.unwrap_or(0),
        per_replica: key.index.is_some(),
        name: key.name.clone(),
        id: record.id().to_string(),
        short_id: record.id().short(),
        size_mb: record.size_mb() as f64,
        grows: record.fixed_mb().is_none(),
        max_size_mb: usage.map(|usage| usage.max_size_mb as f64),
        used_mb: usage.map(|usage| usage.used_bytes as f64 / f64::from(1 << 20)),
        growth_refusal: usage.and_then(|usage| usage.refusal.as_ref()).map(ToString::to_string),
        receives_files: record.receives_files(),
        delivered_files_changed: usage.is_some_and(|usage| usage.has_changed_files),
        role: record.role().to_owned(),
        host: record.agent().hostname.clone(),
        users,
        state,
    })
}
