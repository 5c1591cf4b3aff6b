//! The resources for which a gang would wait in vain.

use std::collections::BTreeMap;

use mezzo_toolkit::Demand;
use mezzo_types::{AgentId, Quantities, role_and_ancestors};

use crate::workload::Workload;
use crate::workloads::Workloads;

/// The resources of the apps' tasks. Unlike the tasks of jobs, they do not end by themselves.
#[derive(Default)]
pub(crate) struct AppUsage {
    /// The demands of the tasks, without the parts that their own reservations hold.
    pub(super) by_agent: BTreeMap<AgentId, Vec<Demand>>,
    /// The sum for each role, including its sub-roles.
    pub(super) by_role: BTreeMap<String, Quantities>,
}

impl AppUsage {
    /// Visits all instances.
    pub fn of(workloads: &Workloads) -> AppUsage {
        let apps = workloads.iter().filter(|workload| workload.app().mezzo.job.is_none());
        let instances = apps.flat_map(Workload::instances);

        let mut usage = AppUsage::default();
        for instance in instances.filter(|instance| !instance.is_idle()) {
            let quantities = instance.demand().quantities();
            for role in role_and_ancestors(&instance.app.role) {
                usage.by_role.entry(role.to_owned()).or_default().add_all(&quantities);
            }

            if !instance.is_resident() {
                let demands = usage.by_agent.entry(instance.agent.id.clone()).or_default();
                demands.push(instance.demand_outside_room());
            }
        }
        usage
    }
}
