//! The requests with which users give up data, or choose between volumes.
//!
//! The [grants](mezzo_apps_volumes::Grants) decide whether the data allows a request. This module
//! checks that the apps could start afterwards, and stops their tasks.

mod choice;
mod replacement;

use std::collections::BTreeSet;

use mezzo_apps_model::{PathId, VolumeKey};
use mezzo_apps_volumes::{Deleting, Grant, Volumes};
use mezzo_toolkit::AgentProfile;

pub(crate) use self::choice::choose;
pub(crate) use self::replacement::Replacement;
use crate::cluster::Cluster;
use crate::round::Round;
use crate::sets::Sets;
use crate::store::Store;
use crate::workloads::Workloads;
use crate::{Error, VolumeId, volume_deletions};

/// Returns the volumes that an app's former instances have left, except for contested volumes.
pub(crate) fn kept_of(app: &PathId, volumes: &Volumes) -> Result<Vec<VolumeId>, Error> {
    let kept = volumes.left_of(app).map(|left| left.first());
    let settled = kept.filter(|volume| volumes.conflict(volume).is_none());

    let ids = Vec::from_iter(settled.map(|volume| volume.id().clone()));
    if ids.is_empty() { Err(Error::NoKeptVolumes(app.clone())) } else { Ok(ids) }
}

/// Asks for the deletion of all `ids`. The same request removes the apps in `leaving`.
pub(crate) fn ask_to_delete(
    ids: &[VolumeId],
    leaving: &BTreeSet<PathId>,
    sets: &Sets,
    cluster: &Cluster,
    volumes: &Volumes,
) -> Result<Vec<Grant<Deleting>>, Error> {
    let ask = |id| cluster.grants(volumes).for_deletion(id, |volume| sets.users(volume), leaving);
    Ok(ids.iter().map(ask).collect::<Result<_, _>>()?)
}

/// Deletes volumes with their data. A view lasts until its stopping tasks have ended.
pub(crate) fn delete(
    ids: &[VolumeId],
    leaving: &BTreeSet<PathId>,
    sets: &Sets,
    store: &mut Store,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) -> Result<(), Error> {
    for grant in ask_to_delete(ids, leaving, sets, cluster, volumes)? {
        volumes.delete(grant);
    }

    for id in ids {
        let instance = volumes.get(id).and_then(|volume| volume.reservation());
        if let Some(kept) = instance.and_then(|instance| volumes.left_by(&instance)) {
            // A later task would show that the volumes got a new use after the backup.
            cluster.last_restore.abandon(kept.instance(), kept.former().incarnation, store);
            volume_deletions::request_if_deleted(id, store, &mut cluster.engine, volumes);
        }
    }
    Ok(())
}

/// Stops the tasks that mount `keys`, whose views have changed. `agent` has the new views.
fn stop_users(
    keys: &BTreeSet<VolumeKey>,
    agent: Option<&AgentProfile>,
    sets: &Sets,
    workloads: &mut Workloads,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    for app in BTreeSet::from_iter(keys.iter().flat_map(|key| sets.users_of_key(key))) {
        workloads
            .change(&app, |workload| workload.leave_volumes(keys, agent, round, cluster, volumes));
    }
}
