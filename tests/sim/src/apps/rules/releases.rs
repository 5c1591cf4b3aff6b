//! The parts of an app that only a user may change.
//!
//! - `scale-stays`, `strategy-stays`: the number of instances, its bounds and the upgrade strategy
//!   change only by a request that sets them. A rollback is no such request.
//! - `conditions-hold`: a release that awaits its promotion gets no instances beyond its canaries,
//!   and its deployment does not succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_core::{DeploymentId, InstanceId, Scheduler};
use mezzo_apps_model::api::DeploymentState;
use mezzo_apps_model::{App, PathId};

use super::Decision;
use crate::invariants::Failure;

#[derive(Default)]
pub(crate) struct Releases {
    /// The definitions after the previous round.
    definitions: BTreeMap<PathId, Arc<App>>,
    /// The deployments that have asked for a promotion.
    unpromoted: BTreeMap<PathId, DeploymentId>,
}

impl Releases {
    /// Notes a request that may set an app's settings, or end its wait.
    pub(crate) fn forget(&mut self, app: &PathId) {
        self.definitions.remove(app);
        self.unpromoted.remove(app);
    }

    /// Notes the start of a scheduler, whose records may lack the latest requests.
    pub(crate) fn forget_all(&mut self) {
        *self = Releases::default();
    }

    pub(super) fn check(&mut self, core: &Scheduler) -> Vec<Failure> {
        let mut failures = Vec::new();
        for app in core.catalog().apps(&PathId::root()) {
            if self.definitions.get(&app.id).is_none_or(|old| old.version != app.version)
                && let Some(old) = self.definitions.insert(app.id.clone(), app.clone())
            {
                failures.extend(changed_settings(&old, app));
            }
            if app.mezzo.canary.is_some() {
                failures.extend(self.check_promotion(&app.id, core).err());
            }
        }
        failures
    }

    pub(super) fn check_launch(
        &self,
        decision: &Decision,
        core: &Scheduler,
    ) -> Result<(), Failure> {
        let Decision::Launch { task, .. } = decision else { return Ok(()) };
        let Some(launched) = InstanceId::parse(task).and_then(|id| core.instance(&id)) else {
            return Ok(());
        };
        let id = &launched.id.app;
        let release = launched.app.config_version();
        let is_canary = self.unpromoted.get(id).is_some_and(|id| core.deployment(*id).is_some())
            && core.catalog().app(id).is_some_and(|app| app.config_version() == release);
        if !is_canary {
            return Ok(());
        }

        let active = core.instances(id).filter(|other| !other.task.stopping && !other.is_suspect());
        let canaries = active.filter(|other| other.app.config_version() == release);
        let count = BTreeSet::from_iter(canaries.map(|canary| canary.index)).len();
        if Some(count as u32) > launched.app.mezzo.canary {
            let detail = format!("{id} gets {count} new instances without a promotion");
            return Err(Failure::new("conditions-hold", detail));
        }
        Ok(())
    }

    fn check_promotion(&mut self, app: &PathId, core: &Scheduler) -> Result<(), Failure> {
        let state_of = |id| core.deployment_status(id).map(|status| status.state);
        if let Some(id) = core.deployment_of(app).map(|running| running.plan().id) {
            if state_of(id) == Some(DeploymentState::AwaitingPromotion) {
                self.unpromoted.insert(app.clone(), id);
            }
        } else if self.unpromoted.remove(app).and_then(state_of) == Some(DeploymentState::Succeeded)
        {
            let detail = format!("the deployment of {app} succeeds without a promotion");
            return Err(Failure::new("conditions-hold", detail));
        }
        Ok(())
    }
}

fn changed_settings(old: &App, new: &App) -> Vec<Failure> {
    let scale = |app: &App| format!("{} instances and {:?}", app.instances, app.mezzo.autoscale);
    let strategy = |app: &App| format!("{:?}", app.upgrade_strategy);

    let mut failures = Vec::new();
    for (name, before, after) in
        [("scale-stays", scale(old), scale(new)), ("strategy-stays", strategy(old), strategy(new))]
    {
        if before != after {
            let detail = format!("{} changes unasked from {before} to {after}", new.id);
            failures.push(Failure::new(name, detail));
        }
    }
    failures
}
