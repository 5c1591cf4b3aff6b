//! The stored form of a plan.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, PathId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::catalog::VersionCache;
use crate::{Action, DeploymentId, GroupTransition, Plan, Transition};

/// The stored form of a [`Plan`]. Removals begin with the plan, so the instances store the fate of
/// their volumes.
#[derive(Serialize, Deserialize)]
pub(crate) struct PlanRecord {
    id: DeploymentId,
    version: Timestamp,
    apps: Vec<(PathId, [Option<Timestamp>; 3])>,
    groups: BTreeMap<PathId, GroupTransition>,
    steps: Vec<Vec<Action>>,
    reverts: Option<DeploymentId>,
    #[serde(default)]
    restores: BTreeMap<PathId, Timestamp>,
}

impl PlanRecord {
    pub fn of(plan: &Plan) -> PlanRecord {
        let Plan { id, version, apps, groups, steps, reverts, .. } = plan.clone();
        let restores =
            apps.iter().filter_map(|(id, app)| Some((id.clone(), app.restores?))).collect();
        let apps = apps.into_iter().map(|(id, transition)| (id, transition.versions())).collect();
        PlanRecord { id, version, apps, groups, steps, reverts, restores }
    }

    /// Leaves out the apps whose versions are unreadable. They are held, and the other apps
    /// continue.
    pub fn restore(self, cache: &mut VersionCache) -> Plan {
        let PlanRecord { id, version, apps, groups, steps, reverts, restores } = self;
        let mut plan = Plan { id, version, groups, steps, reverts, ..Plan::default() };
        for (id, versions) in apps {
            let apps =
                versions.map(|version| version.map(|version| cache.get(&id, version)).transpose());
            // The record of a rollback may lack `restores`, which has a default.
            let restores = match restores.get(&id) {
                None if reverts.is_some() => Some(version),
                named => named.copied(),
            };

            // A version that could not read this plan may have changed the app since.
            if let [Ok(old), Ok(new), Ok(stable)] = apps
                && new.as_deref().map(App::config_version) == cache.current_release(&id)
            {
                plan.apps
                    .insert(id, Transition { old, new, stable, restores, ..Transition::default() });
            }
        }

        plan.only(|id| plan.apps.contains_key(id))
    }
}
