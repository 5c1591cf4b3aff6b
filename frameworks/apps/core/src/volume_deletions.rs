//! The stored form of the engine's requests to delete volumes.

use mezzo_apps_volumes::{Destruction, Volumes};
use mezzo_instances::Deletion;
use serde::{Deserialize, Serialize};

use crate::reservation_id::{InstanceEngine, ReservationId};
use crate::store::{Snapshot, Store, Table};
use crate::{InstanceId, VolumeId, tenant};

#[derive(Serialize, Deserialize)]
struct DeletionRecord {
    #[serde(rename = "instance")]
    id: ReservationId,
    role: String,
    agent: String,
}

pub(crate) fn restore(snapshot: &mut Snapshot, store: &mut Store, engine: &mut InstanceEngine) {
    for DeletionRecord { id, role, agent } in snapshot.read(Table::VolumeDeletions) {
        charge(&id, store);
        let owner = id.owner();
        engine.delete(id, Deletion { owner, role, agent: agent.into() });
    }
}

/// Asks the engine to destroy a view, or the volumes of an instance.
pub(crate) fn request(destruction: &Destruction, store: &mut Store, engine: &mut InstanceEngine) {
    let volume = destruction.volume();
    let id = ReservationId::of_volume(volume);
    let role = volume.role().to_owned();

    let deletion = Deletion { owner: id.owner(), role, agent: volume.agent().id.clone() };
    if let Some(evicted) = engine.delete(id.clone(), deletion) {
        save(&evicted, store, engine);
    }
    save(&id, store, engine);
    charge(&id, store);
}

/// Destroys the data of a volume if the volume is deleted.
pub(crate) fn request_if_deleted(
    id: &VolumeId,
    store: &mut Store,
    engine: &mut InstanceEngine,
    volumes: &mut Volumes,
) {
    if let Some(destruction) = volumes.destroy(id) {
        request(&destruction, store, engine);
    }
}

/// Withdraws the request for an instance whose volumes have turned out to be in use.
pub(crate) fn withdraw(id: &InstanceId, store: &mut Store, engine: &mut InstanceEngine) {
    let id = id.into();
    if engine.deletion(&id).is_some() {
        engine.end_deletion(&id);
        save(&id, store, engine);
    }
}

/// Stores the engine's request for a reservation, or the end of that request.
pub(crate) fn save(id: &ReservationId, store: &mut Store, engine: &InstanceEngine) {
    match engine.deletion(id) {
        Some(Deletion { role, agent, .. }) => {
            let record =
                DeletionRecord { id: id.clone(), role: role.clone(), agent: agent.to_string() };
            store.put(Table::VolumeDeletions, record_name(id), &record);
        }
        None => store.delete(Table::VolumeDeletions, record_name(id)),
    }
}

/// Counts the request for a project's volume against the project's tenant.
fn charge(id: &ReservationId, store: &mut Store) {
    if let ReservationId::Volume(volume) = id {
        let tenant = tenant::of_group(volume.project());
        store.assign(Table::VolumeDeletions, record_name(id), tenant);
    }
}

/// The store reserves '#' for the parts of large values.
fn record_name(id: &ReservationId) -> String {
    id.to_string().replace('#', "/")
}
