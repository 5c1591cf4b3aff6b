//! The limits that a plan must keep before it is stored. A plan that only removes apps always
//! passes.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, Invalid, PathId};

use super::Scheduler;
use crate::encoding::encode;
use crate::gangs::trial::GangTrial;
use crate::trial::{PlannedApp, Trial};
use crate::{Claim, Error, Listing, Plan, Transition, tenant};

/// Estimated size of a record, without the definition that it may contain.
const RECORD_BYTES: usize = 1024;

impl Scheduler {
    /// Returns whether [`try_out`](Self::try_out) has instances to place.
    pub fn needs_trial(&self, plan: &Plan) -> bool {
        PlannedApp::all(plan, &self.catalog, &self.workloads, &self.cluster.engine)
            .iter()
            .any(PlannedApp::is_tried)
    }

    /// Places the instances that a plan lacks on the agents of `listing`. Adds a warning for each
    /// obstacle that does not refuse the plan.
    ///
    /// # Errors
    /// A changed app cannot start on any agent, or would wait and `accepts_wait` is false.
    pub fn try_out(
        &self,
        plan: &mut Plan,
        listing: &Listing,
        accepts_wait: bool,
        may_view_role: &dyn Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let services = PlannedApp::all(plan, &self.catalog, &self.workloads, &self.cluster.engine);
        let findings = Trial::run(
            &services,
            &plan.carry_over,
            listing,
            &self.round,
            &self.cluster,
            &self.volumes,
            self.images.view(),
        );

        plan.warnings.extend(findings.judge(accepts_wait, may_view_role)?);
        Ok(())
    }

    /// Checks that all tasks of a gang would fit into the agents and quota limits of `listing`, if
    /// no other task ran. Any other app passes.
    ///
    /// # Errors
    /// The gang can never start.
    pub fn try_gang(
        &self,
        app: &App,
        listing: &Listing,
        may_view_role: &dyn Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let Some(trial) =
            GangTrial::new(app, listing, &self.round, &self.cluster, self.images.view())
        else {
            return Ok(());
        };
        let Err(misfit) = trial.check_empty_cluster() else { return Ok(()) };

        let cause = misfit.describe(may_view_role);
        let message =
            format!("cannot start even on the empty cluster: {cause}; {}", misfit.remedy());
        let mut invalid = Invalid::default();
        invalid.add_for_app(&app.id, "/mezzo/job/gang/size", message);
        Err(invalid.into())
    }

    /// Checks the master's limits, the networks and the shares of service ports. This includes the
    /// definitions that a rollback or a restart brings back, which may be older than the limits.
    pub(super) fn check_definitions(&self, plan: &Plan) -> Result<(), Error> {
        for (id, transition) in &plan.apps {
            if let Some(app) = &transition.new
                && !only_reduces(transition)
            {
                app.check_launch().map_err(|error| Error::TooLarge(id.clone(), error))?;
            }
        }
        self.check_network(plan)?;
        self.catalog.usage().check_ports(plan, &self.catalog)?;
        self.catalog.usage().check_roles(plan)
    }

    pub(super) fn check_deployments(&self, plan: &Plan) -> Result<(), Error> {
        if self.deployments.has_room_for(plan) || plan.apps.values().all(only_reduces) {
            return Ok(());
        }
        Err(Error::TooManyDeployments(self.round.config.deployments_max))
    }

    /// Refuses a plan that could fill the store, because a scheduler that cannot write cannot
    /// replace failed instances.
    pub(super) fn check_storage(&self, plan: &Plan) -> Result<(), Error> {
        let mut growths: BTreeMap<PathId, usize> = BTreeMap::new();
        for (id, group) in plan.groups.iter().filter(|(_, group)| group.new.is_some()) {
            *growths.entry(tenant::of_group(id)).or_default() +=
                encode(&(id, group)).len() + RECORD_BYTES;
        }

        let mut only_shrinks = growths.is_empty();
        for (id, Transition { old, new, after, .. }) in &plan.apps {
            let Some(new) = new.as_deref() else { continue };
            let old = old.as_deref();
            let added =
                new.max_instances().saturating_sub(old.map_or(0, App::max_instances)) as usize;
            let labeled = self.catalog.label_routes(new).routes;
            let claims = new.mezzo.routes.iter().chain(&labeled).map(Claim::of);
            let new_claims = claims.filter(|claim| !self.catalog.is_claimed(claim)).count();

            // An app has records for its version, its workload, its release, each instance and each
            // claim.
            *growths.entry(tenant::of_app(id)).or_default() +=
                encode(&(new, after)).len() + (3 + added + new_claims) * RECORD_BYTES;
            only_shrinks &= old.is_some_and(|old| is_smaller(new, old));
        }

        let is_remedy = only_shrinks || plan.apps.values().any(|app| app.restores.is_some());
        let shares = self.round.store.shares();
        let total = growths.values().sum();
        for (group, growth) in growths {
            let outcome = if is_remedy {
                self.round.check_ceilings(&group, growth, total)
            } else {
                shares.check(&group, growth).and(shares.check_total(total))
            };
            outcome.map_err(|excess| Error::StoreFull { group, excess })?;
        }
        Ok(())
    }

    /// Applies the same limits to the variables of a job's run.
    pub(super) fn check_run_storage(
        &self,
        job: &PathId,
        variables: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        if variables.is_empty() {
            return Ok(());
        }

        let group = tenant::of_app(job);
        let growth = encode(variables).len();
        let shares = self.round.store.shares();
        let outcome = shares.check(&group, growth).and(shares.check_total(growth));
        outcome.map_err(|excess| Error::StoreFull { group, excess })
    }
}

/// Returns whether an app is removed, or keeps fewer of its instances.
fn only_reduces(transition: &Transition) -> bool {
    match (&transition.old, &transition.new) {
        (Some(old), Some(new)) => new.only_scales_down(old),
        (_, new) => new.is_none(),
    }
}

fn is_smaller(new: &App, old: &App) -> bool {
    new.only_scales_down(old)
        || (new.max_instances() <= old.max_instances() && encode(new).len() < encode(old).len())
}
