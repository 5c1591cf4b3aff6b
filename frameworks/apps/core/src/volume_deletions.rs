//! The stored form of the engine's requests to delete volumes.

use mezzo_apps_volumes::Destruction;
use mezzo_instances::Deletion;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::reservation_id::ReservationId;
use crate::store::{Snapshot, Table};
use crate::{InstanceId, VolumeId, tenant};

#[derive(Serialize, Deserialize)]
struct DeletionRecord {
    #[serde(rename = "instance")]
    id: ReservationId,
    role: String,
    agent: String,
}

pub(crate) fn restore(snapshot: &mut Snapshot, cx: &mut Context) {
    for DeletionRecord { id, role, agent } in snapshot.read(Table::VolumeDeletions) {
        charge(&id, cx);
        let owner = id.owner();
        cx.engine.delete(id, Deletion { owner, role, agent: agent.into() });
    }
}

/// Has the engine destroy a view, or the volumes of an instance.
pub(crate) fn request(destruction: &Destruction, cx: &mut Context) {
    let volume = destruction.volume();
    let id = ReservationId::of_volume(volume);
    let role = volume.role().to_owned();

    let deletion = Deletion { owner: id.owner(), role, agent: volume.agent().id.clone() };
    if let Some(evicted) = cx.engine.delete(id.clone(), deletion) {
        save(&evicted, cx);
    }
    save(&id, cx);
    charge(&id, cx);
}

/// Destroys the data of a volume if the volume is deleted.
pub(crate) fn request_if_deleted(id: &VolumeId, cx: &mut Context) {
    if let Some(destruction) = cx.volumes.destroy(id) {
        request(&destruction, cx);
    }
}

/// Withdraws the request for an instance whose volumes have turned out to be in use.
pub(crate) fn withdraw(id: &InstanceId, cx: &mut Context) {
    let id = id.into();
    if cx.engine.deletion(&id).is_some() {
        cx.engine.end_deletion(&id);
        save(&id, cx);
    }
}

/// Stores the engine's request for a reservation, or the end of that request.
pub(crate) fn save(id: &ReservationId, cx: &mut Context) {
    match cx.engine.deletion(id) {
        Some(Deletion { role, agent, .. }) => {
            let record =
                DeletionRecord { id: id.clone(), role: role.clone(), agent: agent.to_string() };
            cx.store.put(Table::VolumeDeletions, record_name(id), &record);
        }
        None => cx.store.delete(Table::VolumeDeletions, record_name(id)),
    }
}

/// Counts the request for a project's volume against the project's tenant.
fn charge(id: &ReservationId, cx: &mut Context) {
    if let ReservationId::Volume(volume) = id {
        let tenant = tenant::of_group(volume.project());
        cx.store.assign(Table::VolumeDeletions, record_name(id), tenant);
    }
}

/// The store reserves '#' for the parts of large values.
fn record_name(id: &ReservationId) -> String {
    id.to_string().replace('#', "/")
}
