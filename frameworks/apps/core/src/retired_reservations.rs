//! The reservations of the instances whose data a restore or a move has superseded.
//!
//! Such a reservation keeps its volumes until a user deletes them, but gives up its CPUs, memory
//! and ports. After a restore on the same agent, the new instance needs exactly these resources.

use std::collections::BTreeMap;

use crate::InstanceId;
use crate::reservation_id::InstanceEngine;
use crate::store::{Snapshot, Store, Table};

/// The role of each reservation that may still have more than its volumes.
#[derive(Default)]
pub(crate) struct RetiredReservations {
    roles: BTreeMap<InstanceId, String>,
}

impl RetiredReservations {
    pub fn restore(&mut self, snapshot: &mut Snapshot, engine: &mut InstanceEngine) {
        for (id, role) in snapshot.read(Table::RetiredReservations) {
            self.track(id, role, engine);
        }
    }

    /// Asks for the offers that have the reservation of a former instance.
    pub fn add(
        &mut self,
        id: InstanceId,
        role: String,
        store: &mut Store,
        engine: &mut InstanceEngine,
    ) {
        store.put(Table::RetiredReservations, &id, &(&id, &role));
        self.track(id, role, engine);
    }

    /// Needs no demand, because the master offers each agent that has unused reservations of the
    /// role.
    fn track(&mut self, id: InstanceId, role: String, engine: &mut InstanceEngine) {
        engine.demands.add_waiter(&role);
        self.roles.insert(id, role);
    }

    pub fn of_role(&self, role: &str) -> Vec<InstanceId> {
        self.roles.iter().filter(|(_, own)| *own == role).map(|(id, _)| id.clone()).collect()
    }

    pub fn remove(&mut self, id: &InstanceId, store: &mut Store, engine: &mut InstanceEngine) {
        if let Some(role) = self.roles.remove(id) {
            store.delete(Table::RetiredReservations, id);
            engine.demands.remove_waiter(&role);
        }
    }
}
