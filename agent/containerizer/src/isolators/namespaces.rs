//! `namespaces`: private pid, mount, IPC and UTS namespaces.

use mezzo_agent_container::Namespaces;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};

/// Requests namespaces from the launcher. A pid namespace implies a mount namespace, for its `/proc`.
#[derive(Debug)]
pub struct NamespacesIsolator {
    set: Namespaces,
}

impl NamespacesIsolator {
    pub fn new(set: Namespaces) -> Self {
        NamespacesIsolator { set: Namespaces { mount: set.mount || set.pid, ..set } }
    }
}

impl Isolator for NamespacesIsolator {
    fn name(&self) -> &'static str {
        "namespaces"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        plan.process.set_namespaces(self.set);
        Ok(())
    }
}
