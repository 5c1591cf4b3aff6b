//! The operations that an offer allows on the existing volumes of its agent.

use std::time::Duration;

use mezzo_apps_volumes::Volumes;
use mezzo_toolkit::Mismatch;
use mezzo_types::Now;

use crate::VolumeRecord;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::workloads::Workloads;

/// Time for which an unused volume must be missing before it is created again. A single offer
/// proves nothing, because another offer may have the volume.
const ABSENCE: Duration = Duration::from_secs(1);

/// Grows an offered volume, and frees the rest of its reservation.
pub(super) fn tend_offered(
    volume: &VolumeRecord,
    offer: &mut Offer,
    workloads: &Workloads,
    cluster: &Cluster,
) {
    // The reservation of a volume that was carried over also has the resources of its last task.
    // They pass to the room, which asks for them once that task is known to have ended.
    let holder = volume.id().instance().and_then(|id| workloads.instance(&id));
    if holder.is_some_and(|holder| holder.holds_project_volumes()) {
        return;
    }

    if volume.must_grow() {
        grow(volume, offer, cluster);
    }
    let reservation = cluster.volume_reservation(volume.id());
    offer.change_reservation(|pool| reservation.free(pool));
}

/// Repeats the creation of an unused volume that the offer lacks. The master refuses a second
/// volume with the same id, so this cannot replace data.
pub(super) fn tend_absent(
    volume: &VolumeRecord,
    offer: &mut Offer,
    now: Now,
    cluster: &Cluster,
    volumes: &mut Volumes,
) {
    if volume.may_have_data() || !volume.is_current() {
        return;
    }

    offer.await_next();
    match volume.missing_since_ns() {
        Some(since_ns) if now.since(since_ns) < ABSENCE => return,
        // If the disk has filled meanwhile, the next offer brings another attempt.
        Some(_) => _ = offer.create_volume(volume, cluster),
        None => {}
    }
    volumes.note_absence(volume.id(), now.mono_ns);
}

/// Grows a volume as far as the offer allows.
fn grow(volume: &VolumeRecord, offer: &mut Offer, cluster: &Cluster) {
    let reservation = cluster.volume_reservation(volume.id());
    let mut grow_to = |size_mb| {
        let demand = volume.demand(size_mb);
        offer.change_reservation(|pool| reservation.take_grown(pool, &demand)).err()?.pop()
    };

    if let Some(Mismatch::Volume { offered_mb, .. }) = grow_to(volume.wanted_mb())
        && let free_mb @ 1.. = offered_mb.to_f64() as u64
    {
        grow_to(volume.size_mb() + free_mb);
    }
}
