//! Tells the built images which apps need them, and wakes the apps that wait for them.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_instances::Recovery;

use super::Scheduler;
use crate::built_images::{Doubt as ImageDoubt, PROTECTED_RELEASES, Use};
use crate::deployments::Deployments;
use crate::projects::Projects;
use crate::workloads::Workloads;
use crate::{ImageAgents, Pull};

impl Scheduler {
    /// Notes the built images that an app needs: those of all its stored versions, unless the app
    /// is removed for good.
    pub(super) fn review_images(&mut self, id: &PathId) {
        let Scheduler { catalog, deployments, projects, workloads, images, .. } = self;
        let newest = catalog.app(id);
        let is_needed = catalog.built_images(id).next().is_some()
            && (newest.is_some() || may_return(id, workloads, deployments, projects));

        let mut uses = BTreeMap::new();
        if is_needed {
            let launchable =
                workloads.get(id).into_iter().flat_map(|app| app.releases().launchable());
            let current = Vec::from_iter(launchable.chain(newest).map(|app| app.version));

            // The first working release is the stable release, which is launchable.
            let earlier = workloads.get(id).into_iter().flat_map(|app| app.releases().earlier());
            let mut recent = projects.recent_versions(id, PROTECTED_RELEASES);
            recent.extend(earlier.take(PROTECTED_RELEASES - 1));
            // A removed app returns with its last definition.
            recent.extend(catalog.last_definition(id).map(|app| app.version));

            for (version, image) in catalog.built_images(id) {
                let reason = if current.contains(version) {
                    Use::Current
                } else if recent.contains(version) {
                    Use::Rollback
                } else {
                    Use::History
                };
                let strongest = uses.entry(image).or_insert(reason);
                *strongest = reason.min(*strongest);
            }
        }
        images.set_uses(id, uses);
    }

    pub(super) fn review_images_within(&mut self, group: &PathId) {
        for id in Vec::from_iter(self.images.view().apps_within(group).cloned()) {
            self.review_images(&id);
        }
    }

    pub(super) fn set_image_agents(&mut self, agents: ImageAgents) {
        // An instance from before the upgrade of its agent has waited for the agent's architecture.
        if self.image_agents().is_none() {
            self.round
                .wakeups
                .apps
                .extend(self.images.view().apps_within(&PathId::root()).cloned());
        }

        self.images.set_agents(self.round.now, agents, &mut self.round.store);
        // Demands exclude the agents that cannot run a built image.
        self.review_demands();
    }

    pub(super) fn pulled(&mut self, pull: &Pull, result: Result<(), String>) {
        if result.is_err() {
            self.images.note_failed_pull(self.round.now, &pull.app);
        }
        for inspection in &mut self.inspections {
            inspection.pulled(pull, result.is_ok(), &mut self.round);
        }
        self.workloads
            .change(&pull.app.id, |workload| workload.pulled(pull, result, &mut self.round));
    }

    /// Copies and removes built images. Returns whether an app must be examined again.
    pub(super) fn review_built_images(&mut self) -> bool {
        let doubt = self.image_doubt();
        let Scheduler { round, images, .. } = self;
        images.review(round.now, doubt, &mut round.store);

        // The failures and the time without the image say nothing about the app.
        let Some(id) = images.pop_rescued() else { return false };
        self.workloads.change(&id, |workload| {
            workload.reset_failures(round);
            workload.restart_deadline(round);
        });
        true
    }

    /// Returns the extent to which the records of built images and their apps may be incomplete.
    fn image_doubt(&self) -> ImageDoubt {
        // A scheduler without launches may be unable to store a removal.
        if self.round.config.no_launches
            || !self.cluster.engine.holds.is_empty()
            || self.cluster.engine.search.recovery(self.round.now) != Recovery::Over
        {
            ImageDoubt::Apps
        } else if self.cluster.last_restore.lacks_agents() {
            ImageDoubt::Agents
        } else {
            ImageDoubt::None
        }
    }
}

/// Returns whether a removed app still has tasks, or a rollback can bring it back.
pub(super) fn may_return(
    id: &PathId,
    workloads: &Workloads,
    deployments: &Deployments,
    projects: &Projects,
) -> bool {
    workloads.get(id).is_some() || deployments.of(id).is_some() || !projects.versions(id).is_empty()
}
