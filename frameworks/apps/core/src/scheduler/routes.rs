//! Routes from the labels of marathon-lb, and the warnings about routes.

use std::collections::BTreeMap;

use super::Scheduler;
use crate::Plan;
use crate::catalog::RouteVerdict;

impl Scheduler {
    /// Gives routes to the apps that were stored before the scheduler had its `haproxy_group`. Call
    /// [`set_master_hosts`](Self::set_master_hosts) first.
    pub fn decide_labels(&mut self) {
        self.catalog.decide_labels(&mut self.round);
    }

    /// Returns sentences about the ignored labels of a plan, and about the routes that routers will
    /// not serve.
    pub(super) fn route_warnings(&self, plan: &Plan) -> Vec<String> {
        let apps = plan.new_apps();
        let mut warnings = Vec::new();
        for app in apps.values().flatten() {
            let mut by_reason: BTreeMap<_, Vec<String>> = BTreeMap::new();
            for (label, reason) in self.catalog.label_routes(app).ignored {
                by_reason.entry(reason).or_default().push(label);
            }
            for (reason, labels) in by_reason {
                warnings.push(format!("{} ignores {}: {reason}", app.id, labels.join(", ")));
            }
        }

        for RouteVerdict { app, route, refusal, .. } in self.catalog.review_routes(&apps) {
            if let Some(error) = refusal.or_else(|| self.catalog.routes.check_port(&route).err()) {
                warnings.push(format!("{} is not published at {route}, which {error}", app.id));
            }
        }
        warnings
    }
}
