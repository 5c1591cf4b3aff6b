//! The reservations of the instances whose data a restore or a move has superseded.
//!
//! Such a reservation keeps its volumes until a user deletes them, but gives up its CPUs, memory
//! and ports. After a restore on the same agent, the new instance needs exactly these resources.

use std::collections::BTreeMap;

use mezzo_apps_volumes::Volumes;

use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::store::{Snapshot, Store, Table};
use crate::workloads::Workloads;
use crate::{Goal, InstanceId};

/// The role of each reservation that may still have more than its volumes.
#[derive(Default)]
pub(crate) struct RetiredReservations {
    roles: BTreeMap<InstanceId, String>,
}

pub(crate) fn restore(snapshot: &mut Snapshot, cluster: &mut Cluster) {
    for (id, role) in snapshot.read(Table::RetiredReservations) {
        track(id, role, cluster);
    }
}

/// Frees the resources beside the kept volumes of a former instance, once they are offered.
pub(crate) fn add(id: InstanceId, role: String, store: &mut Store, cluster: &mut Cluster) {
    store.put(Table::RetiredReservations, &id, &(&id, &role));
    track(id, role, cluster);
}

/// Needs no demand, because the master offers each agent that has unused reservations of the role.
fn track(id: InstanceId, role: String, cluster: &mut Cluster) {
    cluster.engine.demands.add_waiter(&role);
    cluster.retired.roles.insert(id, role);
}

/// Shrinks the offered reservations. A later offer shows that nothing is left to free.
pub(crate) fn use_offers(
    role: &str,
    offers: &mut [Offer],
    workloads: &Workloads,
    store: &mut Store,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let of_role = cluster.retired.roles.iter().filter(|(_, own)| *own == role);
    for id in Vec::from_iter(of_role.map(|(id, _)| id.clone())) {
        // The volumes are kept only when their task has ended.
        if workloads.instance(&id).is_some_and(|old| old.goal == Goal::Replaced) {
            continue;
        }

        // A user may have deleted the volumes, or adopted a task that has them.
        let mut is_done = volumes.left_by(&id).is_none();

        if !is_done && let Some(offer) = offers.iter_mut().find(|own| own.owners().contains(&id)) {
            let reservation = cluster.reservation(&id);
            let unused = reservation.unused(offer.pool());
            is_done = unused == unused.persistent_volumes();
            offer.change_reservation(|pool| reservation.free(pool));
        }

        if is_done {
            cluster.retired.roles.remove(&id);
            store.delete(Table::RetiredReservations, &id);
            cluster.engine.demands.remove_waiter(role);
        }
    }
}
