//! The workload's part of the migrations from release 0.2: of its [records](crate::migrations), and
//! of the volumes of its Compose services.

use std::sync::Arc;

use mezzo_apps_model::App;
use mezzo_apps_volumes::Volumes;

use super::Workload;
use crate::Goal;
use crate::cluster::Cluster;
use crate::peerings::Peerings;
use crate::plan::CarriedService;
use crate::round::Round;

impl Workload {
    /// Adds what release 0.2 did not store: that a job must run, and that a release has used the
    /// data.
    pub fn complete_record(&mut self, round: &mut Round, peerings: &mut Peerings) {
        self.releases.conditions.needs_run |= self.releases.is_untried_migration();

        let target = self.instances.target();
        let started = self.instances().filter(|instance| instance.task.started_at.is_some());
        let current = started.filter(|instance| target.is_current(instance));
        for app in Vec::from_iter(current.map(|instance| instance.app.clone())) {
            self.releases.note_launch(&app);
        }
        self.update_target(round, peerings);
        self.save(&mut round.store);
    }

    /// Lets the releases and instances of a service from Mezzo 0.2 mount the volumes of the
    /// project. The tasks keep running.
    pub fn carry_over(
        &mut self,
        service: &CarriedService,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        for app in self.releases.launchable_mut() {
            *app = Arc::new(app.carried_over(&service.successors));
        }

        let mut instances = Vec::from_iter(self.instances().cloned());
        for instance in &mut instances {
            self.instances.forget(&instance.id, round, cluster);
            if instance.app.predates_mounts() {
                instance.app = Arc::new(instance.app.carried_over(&service.successors));
                instance.task.lacks_mounts = instance.app.has_mounts();
            }
            if let Some(index) = service.indexes.get(&instance.id) {
                instance.give_up_volumes(*index);
            }
        }

        self.update_target(round, &mut cluster.peerings);
        instances.retain(|instance| instance.goal == Goal::Running || !instance.is_idle());
        for instance in instances {
            self.instances.launch(instance, round, cluster, volumes);
        }
    }
}

/// Returns whether a stray's volumes have passed to the project since the backup that has `app`.
pub(super) fn is_migrated_since(app: &App, holds_volumes: bool) -> bool {
    app.predates_mounts() && app.is_resident() && !holds_volumes
}
