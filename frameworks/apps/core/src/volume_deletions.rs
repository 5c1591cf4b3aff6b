//! The stored form of the engine's requests to delete volumes.

use mezzo_instances::Deletion;
use serde::{Deserialize, Serialize};

use crate::InstanceId;
use crate::context::Context;
use crate::kept_volumes::KeptReservation;
use crate::store::{Snapshot, Table};

#[derive(Serialize, Deserialize)]
struct Record {
    instance: InstanceId,
    role: String,
    agent: String,
}

pub(crate) fn restore(snapshot: &mut Snapshot, cx: &mut Context) {
    for Record { instance, role, agent } in snapshot.read(Table::VolumeDeletions) {
        let owner = instance.app.clone();
        cx.engine.delete(instance, Deletion { owner, role, agent: agent.into() });
    }
}

/// Deletes the volumes of a former instance, with their data.
pub(crate) fn request(kept: KeptReservation, cx: &mut Context) {
    let KeptReservation { instance, role, agent, .. } = kept;
    let deletion = Deletion { owner: instance.app.clone(), role, agent: agent.id };
    if let Some(evicted) = cx.engine.delete(instance.clone(), deletion) {
        save(&evicted, cx);
    }
    save(&instance, cx);
}

/// Withdraws the request for an instance whose volumes have turned out to be in use.
pub(crate) fn withdraw(id: &InstanceId, cx: &mut Context) {
    if cx.engine.deletion(id).is_some() {
        cx.engine.end_deletion(id);
        save(id, cx);
    }
}

/// Stores the engine's request for an instance, or the end of that request.
pub(crate) fn save(id: &InstanceId, cx: &mut Context) {
    match cx.engine.deletion(id) {
        Some(Deletion { role, agent, .. }) => {
            let record =
                Record { instance: id.clone(), role: role.clone(), agent: agent.to_string() };
            cx.store.put(Table::VolumeDeletions, id, &record);
        }
        None => cx.store.delete(Table::VolumeDeletions, id),
    }
}
