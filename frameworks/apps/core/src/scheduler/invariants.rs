//! The rules that the scheduler's state always keeps. Only tests and simulations check them.

use mezzo_apps_model::PathId;

use super::Scheduler;
use crate::reservation_id::ReservationId;
use crate::{Goal, Violation};

impl Scheduler {
    /// Checks the consistency of the whole state.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        for workload in self.workloads.iter() {
            workload.check_invariants()?;
            let app = workload.id();
            let is_stored = |version| self.catalog.app_version(app, version).is_some();
            require(workload.versions().all(is_stored), app, "each version in use must be stored")?;
        }

        self.volumes.check_invariants().map_err(|(app, rule)| Violation { app, rule })?;
        self.check_volumes()
    }

    /// Compares the records of volumes with the instances, and with the engine.
    fn check_volumes(&self) -> Result<(), Violation> {
        for volume in self.volumes.within(&PathId::root()) {
            let owner = &volume.key().project;
            let is_safe = self.cluster.engine.deletion(&ReservationId::of_volume(volume)).is_none();
            require(is_safe, owner, "a volume must lose its record before its data")?;

            let instance = volume.reservation().and_then(|id| self.workloads.instance(&id));
            let is_attached = volume.has_instance() == instance.is_some();
            require(is_attached, owner, "a volume must know whether its instance exists")?;
            let follows =
                instance.is_none_or(|own| volume.is_current() == (own.goal <= Goal::Stopped));
            require(follows, owner, "exactly the members of an app must have current volumes")?;
        }

        for instance in self.workloads.iter().flat_map(|workload| workload.instances()) {
            let mut ids = instance.volumes.iter().map(|id| id.parse());
            let is_recorded = ids.all(|id| id.is_ok_and(|id| self.volumes.get(&id).is_some()));
            require(is_recorded, &instance.id.app, "each volume must have a record")?;
        }
        Ok(())
    }
}

fn require(holds: bool, app: &PathId, rule: &'static str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { app: app.clone(), rule }) }
}
