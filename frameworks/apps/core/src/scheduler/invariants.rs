//! The rules that the scheduler's state always keeps. Only tests and simulations check them.

use mezzo_apps_model::PathId;

use super::Scheduler;
use crate::{Violation, VolumeStanding};

impl Scheduler {
    /// Checks the consistency of the whole state.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        for workload in self.workloads.iter() {
            workload.check_invariants()?;
            let app = workload.id();
            let is_stored = |version| self.catalog.app_version(app, version).is_some();
            require(workload.versions().all(is_stored), app, "each version in use must be stored")?;
        }

        self.check_project_volumes()?;
        self.check_instance_volumes()
    }

    fn check_project_volumes(&self) -> Result<(), Violation> {
        let volumes = &self.cx.volumes;
        require(volumes.is_indexed(), &PathId::root(), "the indexes must match the volumes")?;

        for volume in volumes.within(&PathId::root()) {
            let project = &volume.key.project;
            let claimants = volumes.named(&volume.key).filter(|other| other.claims_name());
            let is_alone = volume.standing != VolumeStanding::Current || claimants.count() == 1;
            require(is_alone, project, "a current volume must be the only volume with its name")?;

            let is_safe = self.cx.engine.deletion(&(&volume.id).into()).is_none();
            require(is_safe, project, "a volume must lose its record before its data")?;
        }
        Ok(())
    }

    fn check_instance_volumes(&self) -> Result<(), Violation> {
        for kept in self.cx.kept.within(&PathId::root()) {
            let is_former = self.workloads.instance(&kept.instance).is_none();
            require(is_former, &kept.instance.app, "a kept volume must have no instance")?;
        }

        let instances = self.workloads.iter().flat_map(|workload| workload.instances());
        let claiming = instances.filter(|instance| instance.claims_volumes());
        let kept = self.cx.kept.within(&PathId::root()).map(|kept| &kept.instance);
        for id in claiming.map(|instance| &instance.id).chain(kept) {
            let is_safe = self.cx.engine.deletion(&id.into()).is_none();
            require(is_safe, &id.app, "a volume must lose its record before its data")?;
        }
        Ok(())
    }
}

fn require(holds: bool, app: &PathId, rule: &'static str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { app: app.clone(), rule }) }
}
