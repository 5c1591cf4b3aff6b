//! The requests with which users give up data, or choose between volumes.
//!
//! The [grants](mezzo_apps_volumes::Grants) decide whether the data allows a request. This module
//! checks that the apps could start afterwards, and stops their tasks.

mod choice;
mod replacement;

use std::collections::BTreeSet;

use mezzo_apps_model::{PathId, VolumeKey};
use mezzo_apps_volumes::{Deleting, Grant, Replacing, ViewUsers, Volumes};
use mezzo_toolkit::AgentProfile;

pub(crate) use self::choice::choose;
pub(crate) use self::replacement::Replacement;
use crate::agents::Agents;
use crate::cluster::Cluster;
use crate::round::Round;
use crate::sets::Sets;
use crate::store::Store;
use crate::workloads::Workloads;
use crate::{Error, Instance, InstanceId, VolumeId, VolumeRecord, volume_deletions};

/// Returns the volumes that an app's former instances have left, except for contested volumes.
pub(crate) fn kept_of(app: &PathId, volumes: &Volumes) -> Result<Vec<VolumeId>, Error> {
    let kept = volumes.left_of(app).map(|left| left.first());
    let settled = kept.filter(|volume| volumes.conflict(volume).is_none());

    let ids = Vec::from_iter(settled.map(|volume| volume.id().clone()));
    if ids.is_empty() { Err(Error::NoKeptVolumes(app.clone())) } else { Ok(ids) }
}

/// Returns the apps that need a view. Nobody needs a view that has lost its name.
pub(crate) fn users(
    view: &VolumeRecord,
    sets: &Sets,
    workloads: &Workloads,
    agents: &Agents,
) -> ViewUsers {
    let foreign =
        if view.claims_name() { workloads.foreign_beside(view, agents) } else { Vec::new() };
    ViewUsers {
        defined: sets.users(view),
        adopted: foreign.iter().map(|task| task.id.app.clone()).collect(),
    }
}

/// Asks for the deletion of all `ids`. The same request removes the apps in `leaving`.
pub(crate) fn ask_to_delete(
    ids: &[VolumeId],
    leaving: &BTreeSet<PathId>,
    sets: &Sets,
    workloads: &Workloads,
    cluster: &Cluster,
    volumes: &Volumes,
) -> Result<Vec<Grant<Deleting>>, Error> {
    let users = |view: &VolumeRecord| users(view, sets, workloads, &cluster.agents);
    let ask = |id| cluster.grants(volumes).for_deletion(id, users, leaving);
    Ok(ids.iter().map(ask).collect::<Result<_, _>>()?)
}

/// Deletes volumes with their data. A view lasts until its stopping tasks have ended.
pub(crate) fn delete(
    ids: &[VolumeId],
    leaving: &BTreeSet<PathId>,
    sets: &Sets,
    workloads: &Workloads,
    store: &mut Store,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) -> Result<(), Error> {
    for grant in ask_to_delete(ids, leaving, sets, workloads, cluster, volumes)? {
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

/// The tasks that must leave the views which lose their names.
struct Eviction {
    keys: BTreeSet<VolumeKey>,
    /// The tasks that may mount those views, whatever their definitions say.
    foreign: BTreeSet<InstanceId>,
}

impl Eviction {
    fn of(
        grant: &Grant<Replacing>,
        workloads: &Workloads,
        agents: &Agents,
        volumes: &Volumes,
    ) -> Eviction {
        let losers = grant.losers().iter().filter_map(|id| volumes.get(id));
        let foreign = losers.flat_map(|view| workloads.foreign_beside(view, agents));
        Eviction {
            keys: grant.selector().keys.clone(),
            foreign: foreign.map(|task| task.id.clone()).collect(),
        }
    }

    /// Stops the tasks. `agent` has the new views.
    fn carry_out(
        &self,
        agent: Option<&AgentProfile>,
        sets: &Sets,
        workloads: &mut Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let is_evicted = |task: &Instance| {
            self.foreign.contains(&task.id)
                || !task.app.volume_keys(task.index).is_disjoint(&self.keys)
        };

        let defined = self.keys.iter().flat_map(|key| sets.users_of_key(key));
        for app in BTreeSet::from_iter(defined.chain(self.foreign.iter().map(|id| id.app.clone())))
        {
            workloads.change(&app, |workload| {
                workload.leave_volumes(is_evicted, agent, round, cluster, volumes)
            });
        }
    }
}
