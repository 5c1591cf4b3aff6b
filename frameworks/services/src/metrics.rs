//! The metrics of one copy; `catalog.tsv` describes them.

use mezzo_services_core::Scheduler;
use mezzo_services_core::api::{NodeState, PlanState, ServiceStatus};
use mezzo_telemetry::{Families, Labels, Metrics};
use tokio::sync::watch;

pub(crate) struct Instruments {
    pub(crate) registry: Metrics,
    statuses: watch::Sender<Vec<ServiceStatus>>,
}

impl Instruments {
    pub(crate) fn new() -> Self {
        let registry = Metrics::new();
        let (statuses, latest) = watch::channel(Vec::new());
        registry.family_source(move |families| {
            for status in latest.borrow().iter() {
                export(status, families);
            }
        });
        Self { registry, statuses }
    }

    pub(crate) fn observe(&self, core: Option<&Scheduler>) {
        self.registry.gauge("services/elected").set(core.is_some().into());
        let statuses =
            core.iter().flat_map(|core| core.services().map(|service| core.status(service)));
        self.statuses.send_replace(statuses.collect());
    }
}

fn export(status: &ServiceStatus, families: &mut Families) {
    let labels = |name, value: &str| Labels::new([("service", &*status.name), (name, value)]);
    for state in NodeState::ALL {
        let count = status.nodes.iter().filter(|node| node.state == state).count();
        families.gauge("mezzo_services_nodes", &labels("state", &state.to_string()), count as f64);
    }
    for state in [PlanState::Waiting, PlanState::Running, PlanState::Paused, PlanState::Failed] {
        let count = status.plans.iter().filter(|plan| plan.state == state).count();
        families.gauge("mezzo_services_plans", &labels("state", &state.to_string()), count as f64);
    }
    for (plan, unix_seconds) in &status.last_success {
        families.gauge(
            "mezzo_services_plan_success_timestamp_seconds",
            &labels("plan", plan),
            *unix_seconds as f64,
        );
    }
}
