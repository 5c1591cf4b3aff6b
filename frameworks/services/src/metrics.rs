//! The metrics of one copy; `catalog.tsv` describes them.

use std::collections::BTreeSet;

use mezzo_access::Caller;
use mezzo_authorization::{Action, Object};
use mezzo_journal::Kind;
use mezzo_services_core::Scheduler;
use mezzo_services_core::api::{NodeState, PlanState, ServiceStatus};
use mezzo_telemetry::{Families, Labels, Metrics};

/// The exported kinds of the journal's problems, with their labels.
const PROBLEMS: [(Kind, &str); 4] = [
    (Kind::Down, "down"),
    (Kind::CrashLoop, "crash_loop"),
    (Kind::PlanFailed, "plan_failed"),
    (Kind::PlanMissed, "plan_missed"),
];

/// Updates `registry`, and returns the series of all services. Only the leader has a core.
pub(crate) fn observe(registry: &Metrics, core: Option<&Scheduler>) -> Families {
    registry.gauge("services/elected").set(core.is_some().into());
    let mut families = Families::default();
    let Some(core) = core else { return families };

    let open = core.journal().open_problems().map(|entry| (&*entry.subject.name, entry.kind));
    let open = BTreeSet::from_iter(open);
    for service in core.services() {
        let has_problem = |kind| open.contains(&(service.name(), kind));
        add_service(&mut families, &core.status(service), has_problem);
    }
    families
}

pub(crate) fn may_view_series(caller: &Caller, labels: &Labels) -> bool {
    let service = labels.get("service").zip(labels.get("role"));
    service.is_some_and(|(name, role)| caller.may_on(Action::ViewServices, Object::new(name, role)))
}

fn add_service(
    families: &mut Families,
    status: &ServiceStatus,
    has_problem: impl Fn(Kind) -> bool,
) {
    let labels = |name, value: &str| {
        Labels::new([("service", &*status.name), ("role", &*status.role), (name, value)])
    };

    for state in NodeState::ALL {
        let count = status.nodes.iter().filter(|node| node.state == state).count();
        families.gauge("services_nodes", &labels("state", &state.to_string()), count as f64);
    }
    for state in [PlanState::Waiting, PlanState::Running, PlanState::Paused, PlanState::Failed] {
        let count = status.plans.iter().filter(|plan| plan.state == state).count();
        families.gauge("services_plans", &labels("state", &state.to_string()), count as f64);
    }

    for (plan, unix_seconds) in &status.last_success {
        let seconds = *unix_seconds as f64;
        families.gauge("services_plan_success_timestamp_seconds", &labels("plan", plan), seconds);
    }
    for (kind, name) in PROBLEMS {
        families.gauge("services_problem", &labels("kind", name), has_problem(kind).into());
    }
}
